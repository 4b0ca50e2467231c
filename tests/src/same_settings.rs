//! `plan`, `new` and the simulator's `method = "auto"` describe the same session.

use std::process::Command;

use driftless_compute::TINY_SHAKESPEARE;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_sim::scenario::Scenario;
use driftless_tests::peers::program::{Outcome, path};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::adapters::write_model;

fn inputs() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("a.txt"), &TINY_SHAKESPEARE[..100_000]).unwrap();
    std::fs::create_dir(folder.path().join("model")).unwrap();
    write_model(&folder.path().join("model"));
    folder
}

fn run(folder: &TempDir, line: &str) -> Outcome {
    Outcome::of(
        Command::new(path()).current_dir(folder.path()).args(["--dir", "node"]).args(line.split_whitespace()),
    )
}

/// The manifest that `new` creates, and its notes.
fn created(folder: &TempDir, flags: &str) -> (Manifest, String) {
    let outcome = run(folder, &format!("new x --data a.txt --print-manifest {flags}"));
    let notes = outcome.stderr.clone();
    (Manifest::from_toml(&outcome.done()).unwrap(), notes)
}

/// All settings that do not depend on a key, a seed or a file's name.
fn settings(manifest: &Manifest) -> String {
    let Manifest {
        method,
        training,
        pacing,
        stop_at,
        deadline,
        max_lag,
        max_contributors,
        clip,
        combine,
        slowest_link,
        ..
    } = manifest;
    let mut extensions = manifest.extensions();
    (extensions.owner, extensions.recovery) = (None, false);
    format!(
        "{:#?}",
        (
            method,
            training,
            pacing,
            stop_at,
            deadline,
            max_lag,
            max_contributors,
            clip,
            combine,
            slowest_link,
            extensions
        )
    )
}

#[test]
fn all_three_give_the_same_settings_with_and_without_a_forecast() {
    let folder = inputs();
    let sources = [
        ("--model gpt:tiny", "model = 'gpt:tiny'"),
        ("--model llama:tiny --period 9", "model = 'llama:tiny'\nperiod = 9"),
        ("--from ./model --context 16", "from = 'model'\ncontext = 16"),
        ("--from ./model --context 16 --lora 4", "from = 'model'\ncontext = 16\nlora = 4"),
    ];
    for (source, fields) in sources {
        for forecast in ["", "--peers 16 --tokens-per-second 8000"] {
            let flags = format!("{source} {forecast} --tokens 3000000");
            let (new, _) = created(&folder, &flags);

            let peer = "tokens-per-second = 8000.0\nup = '20Mbit'\ndown = '100Mbit'";
            let scenario = format!(
                "name = 'x'\n{fields}\ndata = 'a.txt'\nmethod = 'auto'\ntokens = 3_000_000\ncommittee = 'elected'\nreal-costs = true\n\
                 forecast = {}\n[network]\nlatency = '25ms'\n[[peers]]\nrole = 'voter'\n{peer}\n[[peers]]\ncount = 15\nrole = 'candidate'\n{peer}",
                !forecast.is_empty()
            );
            let simulated =
                Scenario::parse(&scenario).unwrap().located_at(&folder.path().join("x.toml")).plan().unwrap();
            assert_eq!(settings(&simulated.setup.manifest), settings(&new), "{flags}");

            let lines = run(&folder, &format!("--json plan {flags}")).done();
            let planned = &serde_json::from_str::<Value>(lines.lines().last().unwrap()).unwrap()["default"];
            assert_eq!(
                json!(["batch", "period", "fragments", "codec", "aggregation"].map(|name| &planned[name])),
                json!([
                    new.training.batch,
                    new.method.period(),
                    new.method.fragments(),
                    new.method.encoding(),
                    new.combine.to_string()
                ]),
                "{flags}"
            );
        }
    }
}

#[test]
fn the_default_run_makes_four_passes_over_a_small_text_and_a_longer_one_is_warned_of() {
    let folder = inputs();
    let (manifest, notes) = created(&folder, "--model gpt:tiny");
    // A tenth of the text is held out, and an epoch has whole windows of 64 tokens.
    assert!((4 * (90_000 - 128)..=4 * 90_000).contains(&manifest.stop_at.unwrap()), "{:?}", manifest.stop_at);
    assert!(
        notes.contains("4.000 passes") && notes.contains("times as soon as one tuned machine"),
        "{notes}"
    );
    let (_, notes) = created(&folder, "--model gpt:tiny --tokens 9M");
    assert!(notes.contains("warning: the run has 9000000 tokens") && notes.contains("memorize"), "{notes}");
}

#[test]
fn rounds_are_set_by_time_unless_the_data_is_private_or_their_steps_are_given() {
    let folder = inputs();
    for (flags, is_timed) in [
        ("", true),
        ("--from ./model --lora", true),
        ("--period 8", false),
        ("--pacing uniform", false),
        ("--private", false),
    ] {
        assert_eq!(created(&folder, flags).0.features().timed_rounds.is_some(), is_timed, "{flags}");
    }
    assert!(!created(&folder, "--open").0.features().full_weights);
    assert_eq!(created(&folder, "--min-members 3").0.required_members(), 3);
}
