//! Tests of scenarios with their own texts, tables and pretrained models, and with data that is split among the peers.

use std::path::Path;

use driftless_compute::{
    Corpus, CpuEngine, Data, EngineOptions, GptShape, Optimizer, Shape, TINY_SHAKESPEARE, Trainer,
    huggingface, rng,
};
use driftless_protocol::agreed::manifest::Weight;
use driftless_sim::World;
use driftless_sim::scenario::Scenario;

use crate::support::complete;

/// Runs a scenario in `folder` with a voter and two contributors to its end.
fn run(folder: &Path, fields: &str) -> World {
    let peers = "[[peers]]\nrole = \"voter\"\nstep = \"10ms\"\n[[peers]]\ncount = 2\nrole = \"contributor\"\nstep = \"10ms\"";
    let scenario = Scenario::parse(&format!("name = \"x\"\n{fields}\n{peers}")).unwrap();
    let mut world = scenario.located_at(&folder.join("scenario.toml")).plan().unwrap().world().unwrap();
    complete(&mut world, 600);
    world
}

fn loss(world: &World) -> f64 {
    world.peers()[0].validation_loss().unwrap()
}

#[test]
fn a_text_in_json_lines_is_what_the_peers_learn() {
    let folder = tempfile::tempdir().unwrap();
    let line = format!("{{\"text\": \"{}\"}}\n", "abcde".repeat(80));
    std::fs::write(folder.path().join("text.jsonl"), line.repeat(10)).unwrap();
    for split in ["", "split = \"iid\""] {
        let fields = "model = \"gpt:1-1-16-8\"\ndata = \"text.jsonl\"\nmethod = \"tern-loco\"\nbatch = 4\ntokens = 12_000";
        let world = run(folder.path(), &format!("{fields}\n{split}"));
        // Guessing among the five letters would give ln 5, and no model of English would get that far.
        assert!(loss(&world) < 5.0_f64.ln(), "{split}: {}", loss(&world));
    }
}

/// Each site has one of three classes, so only their common model can tell them apart.
#[test]
fn sites_with_one_class_each_learn_a_table_together() {
    let folder = tempfile::tempdir().unwrap();
    let row = |at: usize| {
        format!("{},{},{}\n", ["a", "b", "c"][at % 3], at % 3 * 10 + at % 4, at % 3 % 2 * 10 + at % 5)
    };
    let rows: String = (0..150).map(row).collect();
    std::fs::write(folder.path().join("rows.csv"), format!("kind,x,z\n{rows}")).unwrap();
    let common = "data = [\"rows.csv\"]\nlabel = \"kind\"\nlearning-rate = 0.01\nperiod = 10\ntokens = 9_000";
    for method in ["fedavg", "fedcompass"] {
        let world = run(folder.path(), &format!("{common}\nmethod = \"{method}\"\nsplit.classes = 1"));
        let sites = world.charter().manifest.data.site_settings().unwrap();
        assert_eq!(sites.weight, Weight::Rows { at_most: u32::MAX });
        assert!(world.peers()[0].accuracy().unwrap() > 0.9, "{method}: {:?}", world.peers()[0].accuracy());
    }
    assert!(run(folder.path(), common).peers()[0].accuracy().unwrap() > 0.9);
}

#[test]
fn fine_tuning_starts_from_the_pretrained_weights() {
    let folder = tempfile::tempdir().unwrap();
    let (model, text) = (folder.path().join("model"), folder.path().join("text.txt"));
    std::fs::write(&text, &TINY_SHAKESPEARE[..4_000]).unwrap();
    let shape = GptShape { layers: 1, heads: 1, width: 16, context: 8, vocabulary: 256 };
    let mut engine =
        CpuEngine::new(shape, EngineOptions { threads: 1, batch: 8, optimizer: Optimizer::default() })
            .unwrap();
    let mut weights = rng::initialise(shape, 1);
    engine.write(0..weights.len(), &weights);
    let mut trainer = Trainer::new(engine, Data::from(Corpus::open(&[text], 8, [0; 32]).unwrap())).unwrap();
    trainer.train(&(0..320).collect::<Vec<_>>(), &[0.02; 40]).unwrap();
    trainer.read(0..weights.len(), &mut weights).unwrap();
    let pretrained = trainer.validation_loss(None).unwrap();
    assert!(pretrained < 4.0, "an untrained model has ln 256 = 5.5, and this one {pretrained}");
    std::fs::create_dir(&model).unwrap();
    huggingface::export(&model, &Shape::Gpt(shape), &weights, &Default::default()).unwrap();
    for lora in ["", "lora = 2"] {
        let fields = "from = \"model\"\ndata = \"text.txt\"\nmethod = \"auto\"\ntokens = 1_000";
        let world = run(folder.path(), &format!("{fields}\n{lora}"));
        assert!((loss(&world) - pretrained).abs() < 0.05, "{lora}: {} against {pretrained}", loss(&world));
        assert_eq!(world.charter().manifest.origin.base().is_some(), !lora.is_empty());
    }
}
