//! The data folders that each release wrote are verified, read, exported and continued. `tests/data/README.md` describes them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use driftless_compute::huggingface;
use driftless_tests::peers::program::{self, Outcome, Running};
use serde_json::Value;
use tempfile::TempDir;

/// The models are so small that they would train thousands of steps in a round without `--least-step`.
const NODE: &str = "--listen 127.0.0.1:0 --least-step 2000";

/// The fields that have a path, or text for people.
const MAY_CHANGE: [&str; 4] = ["dir", "out", "text", "not_covered"];

/// An unpacked archive of `tests/data/releases`.
struct Release {
    commit: String,
    folder: TempDir,
}

impl Release {
    fn unpack(commit: &str) -> Release {
        eprintln!("the folders of {commit}:");
        let (archive, folder) = (archives().join(format!("{commit}.tar.gz")), tempfile::tempdir().unwrap());
        Outcome::of(Command::new("tar").arg("-xzf").arg(archive).current_dir(&folder)).done();
        Release { commit: commit.into(), folder }
    }

    fn all() -> impl Iterator<Item = Release> {
        let names = archives().read_dir().unwrap().map(|entry| entry.unwrap().file_name());
        names.filter_map(|name| Some(Release::unpack(name.to_str()?.strip_suffix(".tar.gz")?)))
    }

    /// All but the first release, which has neither secure aggregation nor privacy budgets.
    fn with_sites() -> impl Iterator<Item = Release> {
        Release::all().filter(|release| release.commit != "d3bd721")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(name)).unwrap()).unwrap()
    }

    fn command(&self, peer: &str, words: &str) -> Command {
        let mut command = Command::new(program::path());
        command.current_dir(&self.folder).args(["--json", "--dir", peer]).args(words.split_whitespace());
        command.stdin(Stdio::null());
        command
    }

    /// The lines that a command prints.
    fn run(&self, peer: &str, words: &str) -> Vec<Value> {
        lines(&Outcome::of(&mut self.command(peer, words)).done())
    }

    fn last_line(&self, peer: &str, words: &str) -> Value {
        self.run(peer, words).pop().unwrap()
    }

    /// Repeats the commands whose output the release has recorded. Returns the height of the peer's chain.
    fn read(&self, peer: &str) -> u64 {
        let recorded = self.json(&format!("{peer}.json"));
        let height = recorded["verify --replay"][0]["height"].as_u64().unwrap();
        for (words, printed) in recorded.as_object().unwrap() {
            // These sessions are unfinished, so an export must name its height.
            let now = self.run(peer, &words.replace("-model", &format!("-export --height {height}")));
            assert_kept(printed, &now.into(), &format!("{} {peer} {words}", self.commit));
        }
        height
    }

    /// Starts the creator with `first`. The others join, since its port is a new one.
    fn start(&self, peers: &[&str], first: &str, join: impl Fn(usize) -> String) -> Vec<Running> {
        let mut nodes = vec![Running::of(&mut self.command(peers[0], &format!("{first} {NODE}")))];
        nodes[0].until("an open session", |line| line["session"].is_string());
        let invitation = self.last_line(peers[0], "invite")["invitation"].as_str().unwrap().to_owned();
        for (number, peer) in peers.iter().enumerate().skip(1) {
            let words = format!("join {invitation} {} {NODE}", join(number));
            nodes.push(Running::of(&mut self.command(peer, &words)));
        }
        nodes
    }

    /// Stops the nodes of a session that has continued, and replays its old and new blocks.
    fn stop(&self, peers: &[&str], nodes: &mut [Running]) {
        for (peer, node) in peers.iter().zip(&mut *nodes) {
            let notes = node.interrupt();
            let warnings: String = node.events("warning").map(Value::to_string).collect();
            assert!(!notes.contains("checkpoint") && !warnings.contains("checkpoint"), "{notes}{warnings}");
            self.run(peer, "verify --replay");
        }
        // Without its checkpoint, a peer counts its steps from zero.
        let first = nodes[0].events("trained").next().unwrap()["step"].as_u64().unwrap();
        let last = self.json(&peers[0].replace("peer-0", "last-step.json")).as_u64().unwrap();
        assert!(first >= last, "step {first} followed step {last}");
    }
}

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/releases")
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Asserts that `now` has everything that a release has `printed`. It may have more fields.
fn assert_kept(printed: &Value, now: &Value, place: &str) {
    match (printed, now) {
        (Value::Object(fields), Value::Object(_)) => {
            for (name, value) in fields.iter().filter(|(name, _)| !MAY_CHANGE.contains(&name.as_str())) {
                assert_kept(value, &now[name], &format!("{place}.{name}"));
            }
        }
        (Value::Array(printed), Value::Array(now)) if printed.len() == now.len() => {
            printed.iter().zip(now).for_each(|(printed, now)| assert_kept(printed, now, place));
        }
        // Losses depend on the type of CPU.
        (Value::Number(printed), Value::Number(now)) if printed.is_f64() => {
            let difference = printed.as_f64().unwrap() - now.as_f64().unwrap();
            assert!(difference.abs() < 1e-5, "{place}: {printed} has become {now}");
        }
        _ => assert_eq!(printed, now, "{place}"),
    }
}

/// Waits until all nodes have the same state after two rounds above a `height` that count each of them. The first may have stored updates.
fn await_common_rounds(nodes: &mut [Running], height: u64) {
    let all = nodes.len();
    let is_common = |line: &Value| line["counted"] == all && line["height"].as_u64() > Some(height);
    let [_, block] = [(); 2].map(|()| nodes[0].until("a round of all", is_common));
    for node in &mut nodes[1..] {
        let same = node.until("it", |line| line["event"] == "block" && line["height"] == block["height"]);
        assert_eq!(same["digest"], block["digest"]);
    }
}

#[test]
fn two_voters_continue_on_a_text() {
    let peers = ["text/peer-0", "text/peer-1"];
    for release in Release::all() {
        let [height, _] = peers.map(|peer| release.read(peer));
        let [stored, exported] = ["text/peer-0-model", "text/peer-0-export"]
            .map(|name| huggingface::import(&release.path(name)).unwrap().parameters);
        assert!(stored == exported);
        let mut nodes = release.start(&peers, "run", |_| String::new());
        await_common_rounds(&mut nodes, height);
        release.stop(&peers, &mut nodes);
    }
}

const MASKED: [&str; 3] = ["masked/peer-0", "masked/peer-1", "masked/peer-2"];

#[test]
fn three_sites_continue_with_secure_aggregation() {
    for release in Release::with_sites() {
        let [height, ..] = MASKED.map(|peer| release.read(peer));
        let mut nodes = release.start(&MASKED, "run", |_| String::new());
        await_common_rounds(&mut nodes, height);
        release.stop(&MASKED, &mut nodes);
    }
}

/// The successor of a table under `rules` 5 kept those rules, and so their weaker masks.
#[test]
fn the_successor_of_a_masked_table_under_rules_5_has_the_current_rules_and_trains() {
    let release = Release::unpack("ba357b6");
    let new = "new next --from masked/peer-0 --data site-0.csv";
    let mut nodes = release.start(&MASKED, new, |site| format!("--data site-{site}.csv"));
    await_common_rounds(&mut nodes, 0);
    let invitation = release.last_line(MASKED[0], "invite")["invitation"].as_str().unwrap().to_owned();
    let terms = release.last_line("other", &format!("join {invitation} --show-terms {NODE}"));
    assert!(terms["rules"] == 7 && terms["secure_aggregation"] == true, "{terms}");
}

#[test]
fn sites_spend_only_the_rest_of_their_privacy_budgets() {
    // At noise 4, k updates have an epsilon of k/32 + sqrt(2 k ln 1e5)/4: 4.93 for 14 and 5.11 for 15. The budget is 5.
    const ALLOWED: u64 = 14;
    let peers = ["budget/peer-0", "budget/peer-1"];
    for release in Release::with_sites() {
        peers.iter().for_each(|peer| _ = release.read(peer));
        let before = peers.map(|peer| release.last_line(peer, "audit"));
        // An unpacked ledger is a copy. `join` has no flag to confirm that, so the second site is started once without peers.
        let mut second = Running::of(&mut release.command(peers[1], &format!("run --folder-moved {NODE}")));
        second.until("an open session", |line| line["session"].is_string());
        second.interrupt();
        let mut nodes = release.start(&peers, "run --folder-moved", |_| String::new());
        nodes[0].until("the budget's end", |line| line.to_string().contains("budget is used up"));
        release.stop(&peers, &mut nodes);
        let after = peers.map(|peer| release.last_line(peer, "audit"));
        let gain = |site: usize, field: &str| {
            after[site][field].as_f64().unwrap() - before[site][field].as_f64().unwrap()
        };
        assert_eq!(after[0]["released"], ALLOWED);
        for site in 0..2 {
            let (sent, charged) = (gain(site, "updates"), gain(site, "released"));
            assert!(0.0 < sent && sent <= charged && gain(site, "epsilon") > 0.0, "{before:?} {after:?}");
        }
    }
}

#[test]
fn a_study_gains_a_seed_and_keeps_the_runs_of_this_version() {
    for release in Release::all() {
        let settings = fs::read_to_string(release.path("study-sweep/0000/settings.json")).unwrap_or_default();
        let mut sweep = Command::new(program::path().with_file_name("driftless-sim"));
        sweep.current_dir(&release.folder).args("sweep study.toml --vary seed=1,2,3 --json".split(' '));
        let outcome = Outcome::of(&mut sweep);
        let is_reused = outcome.stderr.contains("2 of 3 runs are already complete");
        let runs = lines(&outcome.done());
        assert_eq!(runs.len(), 3);
        // A sweep repeats the runs of other versions.
        assert_eq!(is_reused, settings.contains(concat!('"', env!("CARGO_PKG_VERSION"), '"')));
        if is_reused {
            assert_kept(&release.json("study.json"), &runs[..2].into(), &release.commit);
        }
    }
}
