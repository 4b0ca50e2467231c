#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a benchmark measures time")]

use std::time::Instant;

use super::*;
use crate::agreed::state::Array;
use crate::method::aggregate::{Rules, aggregate};
use crate::method::{Contribution, EncodedMean, OuterOptimizer, chunk_clip, outer_gain};

fn threads(count: usize) -> Threads {
    let run = |tasks: Vec<Task<'_>>| {
        std::thread::scope(|scope| tasks.into_iter().for_each(|task| drop(scope.spawn(task))));
    };
    Threads { count, run }
}

fn random(values: usize, seed: u8) -> Vec<f32> {
    let mut bytes = vec![0; 4 * values];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes.chunks(4).map(|four| four.iter().map(|byte| f32::from(*byte) - 127.5).sum()).collect()
}

fn update(codec: Codec, values: usize, seed: u8) -> Contribution {
    let mut bytes = Vec::new();
    codec.encode(&random(values, seed), seed.into(), &mut bytes).unwrap();
    Contribution { bytes, tokens: 1, missed: 0 }
}

const CODECS: [&str; 9] = [
    "f32",
    "e3m0",
    "int3",
    "stat2",
    "sign",
    "ternary-64",
    "ternary-768",
    "top-64/4096-stat2",
    "rand-64/4096",
];
/// Three sections, of which the last ends in a short chunk.
const VALUES: usize = 2 * SECTION + 5000;

#[test]
fn any_number_of_threads_adds_whole_updates_in_their_order() {
    for codec in CODECS.map(|name| name.parse::<Codec>().unwrap()) {
        let updates = [1, 2, 3].map(|seed| update(codec, VALUES, seed));
        let mut expected = vec![0.0; VALUES];
        updates.iter().for_each(|update| codec.decode_add(&update.bytes, 1.0 / 3.0, &mut expected).unwrap());
        for count in [1, 2, 7] {
            let mut mean = vec![9.0; VALUES];
            aggregate(threads(count), Rules::plain(codec), &updates, &mut mean).unwrap();
            assert!(mean == expected, "{codec} on {count} threads");
            // Updates that are alike are not clipped.
            let (clipped, _) = chunk_clip::mean(threads(count), codec, 9.0, &updates, VALUES).unwrap();
            assert!(clipped == expected, "{codec} on {count} threads, with clipping");
        }
    }
}

#[test]
fn a_payload_that_is_encoded_in_sections_is_that_of_the_whole() {
    let values = random(VALUES, 1);
    for codec in CODECS.map(|name| name.parse::<Codec>().unwrap()) {
        let mut whole = Vec::new();
        codec.encode(&values, 5, &mut whole).unwrap();
        assert!(threads(2).encode(codec, &values, 5).unwrap() == whole, "{codec}");
    }
}

#[test]
fn the_first_unusable_update_is_named_whichever_thread_finds_it() {
    let mut updates = [1, 2, 3, 4].map(|seed| update(Codec::E3M0, 512, seed));
    updates[1].bytes.pop();
    updates[3].bytes.pop();
    let (index, _) = aggregate(threads(4), Rules::plain(Codec::E3M0), &updates, &mut [0.0; 512]).unwrap_err();
    assert_eq!(index, 1);
}

/// Prints the times that `planner/averaging.rs` assumes.
#[test]
#[ignore = "a benchmark"]
fn speed_of_averaging() {
    const UPDATES: usize = 32;
    let values = 1 << 24;
    let nanoseconds = |job: &mut dyn FnMut()| {
        let begun = Instant::now();
        job();
        begun.elapsed().as_secs_f64() * 1e9 / values as f64
    };
    let mut mean = vec![0.0; values];
    for name in ["ternary-64", "ternary-336", "ternary-768", "top-64/4096-stat2", "stat2", "e3m0"] {
        let codec: Codec = name.parse().unwrap();
        let updates = vec![update(codec, values, 1); UPDATES];
        for threads in [1, 2].map(threads) {
            let plain =
                nanoseconds(&mut || drop(aggregate(threads, Rules::plain(codec), &updates, &mut mean)));
            let clipped = nanoseconds(&mut || drop(chunk_clip::mean(threads, codec, 2.0, &updates, values)));
            let [plain, clipped] = [plain, clipped].map(|time| time / UPDATES as f64);
            println!(
                "{name} on {} threads, ns per value: {plain:.2} to add an update, {clipped:.2} with chunk clipping",
                threads.count
            );
        }
    }
    let (state, encoding) =
        (Array::new(&mean), EncodedMean { codec: "ternary-336".parse().unwrap(), pieces: 16 });
    let pieces = encoding.encode(Threads::ONE, mean.clone(), 0).unwrap();
    for threads in [1, 2].map(threads) {
        let step = nanoseconds(&mut || {
            assert_eq!(state.damaged_page(threads), None);
            let mut arrays = [state.to_vec_on(threads, &Default::default())];
            let mean = encoding.decode(threads, &pieces, values).unwrap();
            OuterOptimizer::Descent { eta: 1.0 }.step(&mut arrays, &mean);
            assert!(Array::finite(threads, &arrays[0], &Default::default()).is_some());
        });
        let mut dense = random(values, 2);
        let result = nanoseconds(&mut || {
            outer_gain::lengthen(&mut dense, f32::MAX, None);
            encoding.encode(threads, std::mem::take(&mut dense), 0).unwrap();
        });
        println!(
            "{} threads, ns per value: {result:.1} to make a result, {step:.1} to apply it",
            threads.count
        );
    }
}
