//! Tests of the defaults for several peers, and of the table that measures their speedup.

use std::collections::BTreeMap;
use std::path::Path;

use driftless_sim::scenario::Scenario;
use serde_json::Value;

use crate::command_line::{said, sim};

#[test]
fn a_scenario_that_names_the_planners_batch_size_gets_the_same_session() {
    let manifest = |batch: &str| {
        let text = format!(
            "name = 'crowd'\nmodel = 'gpt:2-3-48-32'\nmethod = 'auto'\ntokens = 1_400_000\n{batch}\n\
             [[peers]]\ncount = 8\nrole = 'voter'\ntokens-per-second = 3.0\nup = '14kbit'\ndown = '70kbit'\n"
        );
        Scenario::parse(&text).unwrap().plan().unwrap().setup.manifest
    };
    let chosen = manifest("");
    assert_ne!(chosen.training.batch, 12, "the model's usual batch size would show nothing");
    assert_eq!(manifest(&format!("batch = {}", chosen.training.batch)), chosen);
}

#[test]
fn the_speedup_table_tunes_only_short_runs_if_asked_to_and_repeats_only_the_runs_of_other_code() {
    let folder = tempfile::tempdir().unwrap();
    let text = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compute/data/tinyshakespeare.txt");
    std::fs::copy(text, folder.path().join("text")).unwrap();
    let table = || {
        let words = "table worth --data text --model gpt:1-1-4-32 --peers 4 --seeds 1 --set batch=4 --set period=4 \
                     --tuning-halvings 5 --results runs --json";
        let (code, out, err) = said(&sim(folder.path(), &words.split(' ').collect::<Vec<_>>()));
        assert_eq!(code, Some(0), "{err}");
        (
            serde_json::from_str::<Value>(&out).unwrap(),
            std::fs::read_to_string(folder.path().join("runs")).unwrap(),
        )
    };
    let (first, runs) = table();
    let mut by_tokens = BTreeMap::<u64, usize>::new();
    for run in runs.lines().skip(1).map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        *by_tokens.entry(run["tokens"].as_u64().unwrap()).or_default() += 1;
    }
    let counts: Vec<usize> = by_tokens.into_values().collect();
    assert!(counts[0] > 4 && counts.ends_with(&[1]), "{runs}");

    // One run is from a release without fingerprints, and one from another engine. Both stay in the file.
    // Lines 1 to 3 would not do, since they all have a batch size of 1 and so are the same run.
    let lines: Vec<&str> = runs.lines().collect();
    let without = |line: usize| lines[line].split_once(r#","fingerprint""#).unwrap().0;
    let stale = runs.replacen(lines[4], &format!("{}}}", without(4)), 1).replacen(
        lines[5],
        &format!(r#"{},"fingerprint":"{}"}}"#, without(5), "0".repeat(64)),
        1,
    );
    std::fs::write(folder.path().join("runs"), &stale).unwrap();
    let (second, more_runs) = table();
    assert_eq!(more_runs, format!("{stale}{}\n{}\n", lines[4], lines[5]));
    let speedup = |line: &Value| line["worth"].as_f64().unwrap();
    assert!(
        (speedup(&second) - speedup(&first)).abs() < 1e-9 && second["estimate"] == first["estimate"],
        "{second}"
    );
}

/// A step has 8,192 real tokens and 32 simulated ones, so a million tokens are 122 steps.
#[test]
fn a_lone_peer_fine_tunes_a_scale_model_about_as_well_as_one_machine() {
    let words = "table worth --from models/dictionary --data ../compute/data/tinyshakespeare.txt --job full-0.6b \
                 --million-tokens 1 --tokens-per-second 100 --batch 1 --validation-windows 50 --peers 1 --seeds 1 --json";
    let (code, out, err) =
        said(&sim(Path::new(env!("CARGO_MANIFEST_DIR")), &words.split(' ').collect::<Vec<_>>()));
    assert_eq!(code, Some(0), "{err}");
    assert!(err.contains(&format!("with {} tokens", 122 * 32)), "{err}");
    let alone: f64 = err.split_once("one machine reaches ").unwrap().1[..6].parse().unwrap();
    let peer = serde_json::from_str::<Value>(&out).unwrap()["losses"][0].as_f64().unwrap();
    // The frequencies of the text's bytes alone give a loss of 3.3.
    assert!(alone < 2.8 && (peer - alone).abs() < 0.05, "{err}");
}
