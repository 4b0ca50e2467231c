//! Tests that the default methods learn as well as the data allows. The bounds are computed from the data alone.

use std::collections::BTreeMap;
use std::path::Path;

use driftless_compute::TINY_SHAKESPEARE;
use driftless_sim::World;
use driftless_sim::random::Random;
use driftless_sim::scenario::Scenario;

use crate::support::complete;

/// Four voters train with the method that `new` would choose.
fn train(folder: &Path, fields: &str) -> World {
    let peers = "[[peers]]\ncount = 4\nrole = 'voter'\nstep = '100ms'";
    let scenario =
        Scenario::parse(&format!("name = 'x'\nseed = 1\nmethod = 'auto'\n{fields}\n{peers}")).unwrap();
    let mut world = scenario.located_at(&folder.join("scenario.toml")).plan().unwrap().world().unwrap();
    complete(&mut world, 3600);
    world
}

/// The entropy of a byte of the text given the `n - 1` bytes before it, in nats. No n-gram model has a lower loss on the text.
fn n_gram_entropy(n: usize) -> f64 {
    let entropy = |length: usize| {
        let mut counts = BTreeMap::new();
        TINY_SHAKESPEARE.windows(length).for_each(|window| *counts.entry(window).or_insert(0.0) += 1.0);
        let total: f64 = counts.values().sum();
        counts.values().map(|count| count / total * (total / count).ln()).sum::<f64>()
    };
    entropy(n) - entropy(n - 1)
}

#[test]
fn a_small_gpt_gets_closer_to_the_best_trigram_model_than_to_the_best_bigram_model() {
    let world = train(Path::new(""), "model = 'gpt:1-2-32-32'\nbatch = 4\ntokens = 512_000");
    let loss = world.peers()[0].validation_loss().unwrap();
    let [bigram, trigram] = [2, 3].map(n_gram_entropy);
    println!("loss {loss:.3}, bigram entropy {bigram:.3}, trigram entropy {trigram:.3}");
    // So small a model could beat the trigram model only if its targets leaked into its inputs.
    assert!((trigram..(bigram + trigram) / 2.0).contains(&loss));
}

/// The label is the XOR of two signs, which no linear model can learn, and a tenth of the labels are flipped.
#[test]
fn sites_with_skewed_classes_reach_the_bayes_error_of_a_table() {
    const ROWS: usize = 40_000;
    const FLIPPED: f64 = 0.1;
    let mut random = Random::new(1, "table");
    let mut row = || {
        let [x, y] =
            [(); 2].map(|()| (100 + random.below(200) as i64) * if random.chance(500) { 1 } else { -1 });
        let label = (x * y > 0) != random.chance((1000.0 * FLIPPED) as u32);
        format!("{x},{y},{}\n", if label { "yes" } else { "no" })
    };
    let rows: String = (0..ROWS).map(|_| row()).collect();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("rows.csv"), format!("x,y,label\n{rows}")).unwrap();
    let world =
        train(folder.path(), "data = 'rows.csv'\nlabel = 'label'\nsplit.dirichlet = 1.0\ntokens = 40_000");
    let (accuracy, loss) =
        (world.peers()[0].accuracy().unwrap(), world.peers()[0].validation_loss().unwrap());

    // Three standard errors of the share of flipped labels in a validation set of at least a tenth of the rows.
    let error = 3.0 * (FLIPPED * (1.0 - FLIPPED) / (ROWS / 10) as f64).sqrt();
    let entropy = -FLIPPED * FLIPPED.ln() - (1.0 - FLIPPED) * (1.0 - FLIPPED).ln();
    let loss_of_a_flip = ((1.0 - FLIPPED) / FLIPPED).ln();
    println!("accuracy {accuracy:.3}, loss {loss:.3}, entropy {entropy:.3}");
    assert!((accuracy - (1.0 - FLIPPED)).abs() < error);
    assert!((loss - entropy).abs() < error * loss_of_a_flip);
}
