use super::*;
use crate::data::Corpus;
use crate::data::sequences::{Encoder, Writer};
use tempfile::TempDir;

const CONTEXT: usize = 15;

/// A text of numbered lines of 15 bytes, so that each window is one line and the first byte of the next.
fn sharded(lines: usize) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let (text, index) = (folder.path().join("text"), folder.path().join("index/text.shards"));
    std::fs::write(&text, (0..lines).map(|line| format!("{line:014}\n")).collect::<String>()).unwrap();
    write(&Corpus::open(&[text], CONTEXT, [1; 32]).unwrap(), &index, |_, _| ()).unwrap();
    (folder, index)
}

fn line(fill: impl FnOnce(&mut [u32])) -> u64 {
    let mut tokens = [0; CONTEXT + 1];
    fill(&mut tokens);
    tokens[..14].iter().map(|token| char::from(*token as u8)).collect::<String>().parse().unwrap()
}

#[test]
fn every_epoch_has_each_sample_once_and_in_another_order() {
    let (_folder, index) = sharded(30_000);
    let corpus = Corpus::open(std::slice::from_ref(&index), CONTEXT, [2; 32]).unwrap();
    // Nine tenths of the lines, less one for the offset that the windows of a text may have.
    assert_eq!((corpus.samples(), Index::open(&index).unwrap().shards().len()), (26_999, 4));
    let [first, second] = [0, 26_999].map(|start| {
        (start..start + 26_999).map(|at| line(|into| corpus.fill(at, into))).collect::<Vec<_>>()
    });
    assert!(first.iter().zip(&second).filter(|(a, b)| a == b).count() < 10);
    // The first few batches already come from every tenth of the text.
    let tenths: std::collections::BTreeSet<u64> = first[..100].iter().map(|line| line / 2700).collect();
    assert_eq!(tenths.len(), 10);
    for mut lines in [first, second] {
        lines.sort_unstable();
        assert!(lines.into_iter().eq(0..26_999));
    }
    let held_out = (0..corpus.validation_windows()).map(|at| line(|into| corpus.fill_validation(at, into)));
    assert!(held_out.eq(27_000..29_999));
}

#[test]
fn a_lease_needs_only_its_own_shards_and_says_which_is_missing_or_damaged() {
    let (_folder, path) = sharded(30_000);
    let (index, corpus) = (Index::open(&path).unwrap(), Corpus::open(&[path], CONTEXT, [2; 32]).unwrap());
    let lease: Vec<u64> = (8000..9000).collect();
    let needed = index.shards_at([2; 32], &lease);
    assert_eq!((index.samples_each(), needed.len()), (8192, 2));
    (0..4)
        .filter(|number| !needed.contains(number))
        .for_each(|number| std::fs::remove_file(index.path_of(number)).unwrap());
    assert_eq!(index.missing().count(), 2);
    corpus.load(&lease).unwrap();
    assert!(lease.iter().all(|at| line(|into| corpus.fill(*at, into)) < 26_999));
    assert!(matches!(corpus.load(&[20_000]), Err(DataError::Missing { .. })));
    std::fs::write(index.path_of(needed[0]), vec![b'0'; 8192 * 16]).unwrap();
    assert!(corpus.load(&lease).unwrap_err().to_string().ends_with("is damaged"));
}

#[test]
fn packed_samples_keep_their_masks_and_padding() {
    let folder = tempfile::tempdir().unwrap();
    let (tokens, index) = (folder.path().join("tokens"), folder.path().join("index/tokens.shards"));
    let (encoder, mut writer) =
        (Encoder::new(None, vec![], vec![10]).unwrap(), Writer::create(&tokens, None).unwrap());
    for number in 0..200 {
        writer.add(&encoder.completion("q", &(number * number).to_string()).unwrap(), false).unwrap();
    }
    writer.finish().unwrap();
    let whole = Corpus::open(&[tokens], CONTEXT, [0; 32]).unwrap();
    write(&whole, &index, |_, _| ()).unwrap();
    let [expected, found] = [whole, Corpus::open(&[index], CONTEXT, [0; 32]).unwrap()].map(|corpus| {
        let mut samples = vec![[0; CONTEXT + 1]; corpus.samples() as usize];
        (0..).zip(&mut samples).for_each(|(at, into)| corpus.fill(at, into));
        samples.sort_unstable();
        samples
    });
    assert_eq!(found, expected);
}

#[test]
fn tokens_take_one_two_or_four_bytes() {
    assert_eq!(encode(&[1, 255]), [1, 255]);
    assert_eq!(encode(&[1, 256]), [1, 0, 0, 1]);
    assert_eq!(encode(&[1, 65_536]), [1, 0, 0, 0, 0, 0, 1, 0]);
    let mut second = [0];
    decode(&[1, 0, 2, 1], 2, 1, &mut second);
    assert_eq!(second, [258]);
}

#[test]
fn an_index_with_wrong_numbers_is_refused() {
    let (_folder, path) = sharded(2000);
    let bytes = std::fs::read(&path).unwrap();
    assert!(Corpus::open(std::slice::from_ref(&path), 16, [0; 32]).is_err());
    // The four numbers of the header, and the first shard's length.
    for at in [16, 24, 32, 40, 80] {
        for number in [0, 5, 1 << 40, u64::MAX] {
            std::fs::write(&path, [&bytes[..at], &number.to_le_bytes(), &bytes[at + 8..]].concat()).unwrap();
            assert!(Index::open(&path).is_err(), "{number} at {at}");
        }
    }
    for length in [16, 50, bytes.len() - 1] {
        std::fs::write(&path, &bytes[..length]).unwrap();
        assert!(Index::open(&path).is_err(), "{length} bytes");
    }
}
