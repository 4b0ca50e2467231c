//! A large dataset is fetched shard by shard, and a large model's checkpoint is streamed.

use std::fs;
use std::path::{Path, PathBuf};

use driftless_compute::TINY_SHAKESPEARE;
use driftless_tests::peers::program::{Running, eventually, folder_with_text, run, text};
use serde_json::Value;
use tempfile::TempDir;

const NODE: &str = "--threads 1 --device cpu --no-upnp --listen 127.0.0.1:0";
/// A sample has 64 bytes, so a shard has 2,048 of them. Nine tenths of the text give 494,089 samples.
const MODEL: &str = "--model gpt:1-1-16-63 --period 20 --batch 2";
const SHARDS: usize = 242;

fn start(dir: &Path, command: &[&str], flags: &str) -> Running {
    Running::start(
        [command, &["--dir", text(dir)]]
            .concat()
            .into_iter()
            .chain(flags.split_whitespace())
            .chain(NODE.split(' ')),
    )
}

/// The files in a subfolder of the only session's folder.
fn files(dir: &Path, folder: &str) -> Vec<PathBuf> {
    let session = fs::read_dir(dir.join("sessions")).into_iter().flatten().flatten().next();
    let entries = session.into_iter().flat_map(|session| fs::read_dir(session.path().join(folder))).flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// A folder with 35 MB of text.
fn large_text() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("plays.txt");
    fs::write(&path, TINY_SHAKESPEARE.repeat(31)).unwrap();
    (folder, path)
}

/// A creator that does not train, and its invitation.
fn paused_creator(dir: &Path, data: &Path) -> (Running, String) {
    let mut creator = start(dir, &["new", "large", "--data", text(data), "--least-step", "50000"], MODEL);
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    run(["pause", "--dir", text(dir)]).done();
    creator.until("the pause", |line| line["wait"]["matter"] == "paused");
    assert_eq!(files(dir, "shards").len(), SHARDS);
    (creator, invitation)
}

#[test]
fn a_member_fetches_the_shards_of_its_leases_from_any_peer() {
    let (folder, data) = large_text();
    let [first, second, third] = ["creator", "keeper", "member"].map(|name| folder.path().join(name));
    let (_creator, invitation) = paused_creator(&first, &data);
    // Neither the text nor a scratch folder is left beside the shards.
    assert!(
        files(&first, "blobs")
            .iter()
            .all(|path| fs::metadata(path).map_or(true, |file| file.len() < 1 << 20))
    );
    assert!(fs::read_dir(&first).unwrap().all(|entry| !text(&entry.unwrap().path()).contains("texts-")));

    let _keeper = start(&second, &["join", &invitation, "--keep-dataset", "--least-step", "50000"], "");
    eventually("a whole copy", || (files(&second, "shards").len() == SHARDS).then_some(()));
    files(&first, "shards").iter().for_each(|path| fs::write(path, "damaged").unwrap());

    let mut member = start(&third, &["join", &invitation, "--least-step", "50000"], "");
    member.until("a period of steps", |line| line["event"] == "trained" && line["step"].as_u64() > Some(20));
    member.interrupt();
    assert!((1..=3).contains(&files(&third, "shards").len()), "{:?}", files(&third, "shards"));
    // The validation samples come with the index.
    assert_eq!(run(["eval", "--json", "--dir", text(&third)]).object()["windows"], 4096);
}

#[test]
fn a_member_says_when_nobody_has_its_shard_and_can_use_its_own_copy() {
    let (folder, data) = large_text();
    let [first, second] = ["creator", "member"].map(|name| folder.path().join(name));
    let (_creator, invitation) = paused_creator(&first, &data);
    files(&first, "shards").iter().for_each(|path| fs::remove_file(path).unwrap());

    let mut member = start(&second, &["join", &invitation], "");
    member.until("the warning", |line| {
        line["text"].as_str().is_some_and(|text| text.contains("waiting for a shard"))
    });
    member.interrupt();
    assert_eq!(member.events("trained").count(), 0);
    let successor = ["new", "next", "--from", "large", "--print-manifest", "--dir", text(&second)];
    run(successor).refused(1, &["--data", "only some of the shards"]);

    start(&second, &["join", &invitation, "--data", text(&data)], "").event("trained");
    assert_eq!(files(&second, "shards").len(), SHARDS);
}

#[test]
fn a_printed_manifest_with_shards_creates_its_session() {
    let (folder, data) = large_text();
    let (dir, file) = (folder.path().join("creator"), folder.path().join("manifest.toml"));
    let new = ["new", "large", "--data", text(&data), "--print-manifest", "--dir", text(&dir)];
    let printed = run(new.into_iter().chain(MODEL.split(' '))).done();
    assert!(printed.contains("name = \"plays.shards\""), "{printed}");
    fs::write(&file, printed).unwrap();
    start(&dir, &["new", "large", "--data", text(&data), "--manifest", text(&file)], "").event("trained");
}

/// The model has 19 million parameters, and its method has a residual.
#[test]
fn a_large_checkpoint_is_one_engine_file_and_keeps_the_uncounted_work() {
    let (folder, data) = folder_with_text();
    let dir = folder.path().join("creator");
    let flags = "--model gpt:6-8-512-4 --method sparse-loco --batch 16 --period 1000 --learning-rate 1e-4 --tokens 6400 --seed 1";
    let (new, file) = (["new", "large", "--data", text(&data)], folder.path().join("manifest.toml"));
    let print = ["--print-manifest", "--dir", text(&dir)];
    let printed = run(new.into_iter().chain(print).chain(flags.split(' '))).done();
    // At this size, a step of Muon takes seconds.
    let muon = "\n[training.optimizer.muon]\nlearning_rate = 0.017\n";
    assert!(printed.contains(muon), "{printed}");
    fs::write(&file, printed.replace(muon, "")).unwrap();
    let step = |line: &Value| line["step"].as_u64().filter(|_| line["event"] == "trained");
    let mut creator = start(&dir, &[&new[..], &["--manifest", text(&file)]].concat(), "");
    creator.until("some steps", |line| step(line) >= Some(20));
    creator.interrupt();
    let losses = |node: &Running| {
        node.events("trained").map(|line| line["loss"].as_f64().unwrap()).collect::<Vec<_>>()
    };
    let saved = files(&dir, "checkpoints");
    let size = |suffix: &str| {
        fs::metadata(saved.iter().find(|path| text(path).ends_with(suffix)).unwrap()).unwrap().len()
    };
    // Parameters, two moments and the residual.
    assert!(size("checkpoint") < 1000 && size("engine") > 16 * 19_000_000, "{saved:?}");

    let mut again = start(&dir, &["run"], "");
    again.until("more steps", |line| {
        step(line) >= Some(1 + creator.said.iter().filter_map(step).max().unwrap() + 8)
    });
    let (before, after) = (losses(&creator), losses(&again));
    // The outer parameters are still the initial ones, with a loss of about ln 256.
    assert!(before[0] > 5.0 && after.iter().all(|loss| *loss < 4.8), "{before:?} and {after:?}");
    assert!(!again.interrupt().contains("checkpoint"));
}
