//! Tests that a run's figures mean what they say, mostly on the scenarios in `tests/cases`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use driftless_protocol::method::MethodName;
use driftless_protocol::session::event::Event;
use driftless_sim::scenario::Scenario;
use driftless_sim::{Lie, Setup, ValueLie, World};
use serde_json::Value;

use crate::support::{at, complete, until};

fn file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// A case's text, with other values for some fields.
fn case(name: &str, changes: &[(&str, &str)]) -> String {
    let text = Scenario::text(&file(&format!("tests/cases/{name}.toml"))).unwrap();
    changes.iter().fold(text, |text, (field, value)| Scenario::vary(&text, field, value).unwrap())
}

fn world(text: &str) -> World {
    Scenario::parse(text).unwrap().plan().unwrap().world().unwrap()
}

fn error(text: &str) -> String {
    Scenario::parse(text).and_then(|scenario| scenario.plan()).unwrap_err().to_string()
}

/// A finished `driftless-sim run`.
struct Run {
    code: Option<i32>,
    summary: Value,
    folder: tempfile::TempDir,
}

impl Run {
    fn of(text: &str) -> Run {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("case.toml"), text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_driftless-sim"));
        let output =
            command.args(["run", "case.toml", "--json", "--out", "out"]).current_dir(&folder).output();
        let output = output.unwrap();
        let summary = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        Run { code: output.status.code(), summary, folder }
    }

    fn number(&self, pointer: &str) -> f64 {
        self.summary.pointer(pointer).and_then(Value::as_f64).unwrap_or_else(|| panic!("{}", self.summary))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join("out").join(name)).unwrap()
    }
}

#[test]
fn a_run_ends_normally_at_its_duration_with_all_figures() {
    let run = Run::of(&case("equal-time", &[("target-loss", "3.0")]));
    assert_eq!((run.code, &run.summary["ended_by"]), (Some(0), &"duration".into()), "{}", run.summary);
    assert_eq!(run.number("/seconds"), 1800.0);
    // Twelve peers could take a step of eight tokens each second.
    let tokens = run.number("/tokens");
    assert!((run.number("/counted_share") - tokens / (12.0 * 1800.0 * 8.0)).abs() < 1e-12);
    let counted = |line: &str| line.split(',').nth(3).unwrap().parse::<f64>().unwrap();
    let contributions: f64 = run.read("heights.csv").lines().skip(1).map(counted).sum();
    // The tokens of an unusually long contribution are capped.
    let trained = run.number("/steps_per_contribution") * contributions * 8.0;
    assert!((1.0..1.05).contains(&(trained / tokens)), "{trained} {tokens}");
    assert_eq!([run.number("/roles/voter/peers"), run.number("/roles/contributor/peers")], [4.0, 8.0]);
    let sent = run.number("/roles/voter/bytes_sent") + run.number("/roles/contributor/bytes_sent");
    assert_eq!(sent, run.number("/bytes_sent"));

    // The curve passes 3.0 at 10,000 tokens.
    let curve = run.summary["validation"].as_array().unwrap();
    let times: Vec<f64> = curve.iter().map(|point| point["seconds"].as_f64().unwrap()).collect();
    assert_eq!(times, (0..=10).map(|tenth| f64::from(180 * tenth)).collect::<Vec<_>>());
    let reached = curve.iter().find(|point| point["tokens"].as_u64() >= Some(10_000)).unwrap();
    for (key, column) in [("seconds", "seconds"), ("tokens", "tokens"), ("bytes", "bytes_sent")] {
        assert_eq!(run.summary[format!("{key}_to_target")], reached[column]);
    }
    assert_eq!(run.summary["validation_loss"], curve[10]["loss"]);
    assert_eq!(run.read("validation.csv").lines().nth(1), Some("0.0,0,0,0,5.5,,assumed"));
    let page = run.read("report.html");
    assert!(page.contains("assumed loss, not measured") && !page.contains("training loss"));
}

#[test]
fn a_run_that_its_voters_leave_did_not_end_by_tokens() {
    let text = "name = 'x'\nduration = '5s'\n[[peers]]\ncount = 2\nrole = 'voter'\nstep = '100ms'\n";
    assert_eq!(Run::of(&format!("{text}leave = '2s'")).summary["ended_by"], "stopped");
    assert_eq!(Run::of(&format!("tokens = 100\n{text}")).summary["ended_by"], "tokens");
}

#[test]
fn a_limit_is_an_error_that_keeps_the_figures() {
    let text = case("equal-time", &[("duration", "2min")]);
    let (ended, limited) = (Run::of(&text), Run::of(&text.replace("duration", "limit")));
    assert_eq!((limited.code, &limited.summary["ended_by"]), (Some(1), &"limit".into()));
    assert!(limited.summary["error"].as_str().unwrap().contains("use `duration`"));
    for key in ["/validation_loss", "/counted_share"] {
        assert_eq!(limited.number(key), ended.number(key));
    }
}

#[test]
fn validation_measures_the_certified_model_and_does_not_disturb_the_run() {
    let text = "name = 'x'\nmodel = 'gpt:1-1-8-8'\ntokens = 6_000\n[[peers]]\ncount = 2\nrole = 'voter'\nstep = '1s'";
    let mut unobserved = world(text);
    complete(&mut unobserved, 600);
    let run = Run::of(&format!("validate-every = '20s'\nvalidation-windows = 2_000\n{text}"));
    assert_eq!(run.summary["trace"], unobserved.trace().to_string());
    assert_eq!(run.summary["loss_source"], "measured");
    // An untrained model predicts all 256 bytes alike.
    assert!((run.number("/validation/0/loss") - 256_f64.ln()).abs() < 0.05);
    let (found, whole) = (run.number("/validation_loss"), unobserved.peers()[0].validation_loss().unwrap());
    assert!((found - whole).abs() < 0.02 && whole < 5.3, "{found} {whole}");
}

#[test]
fn the_end_of_a_run_is_checked_and_sets_the_learning_rate_schedule() {
    let peers =
        "name = 'x'\n[[peers]]\nrole = 'voter'\nstep = '2s'\n[[peers]]\nrole = 'follower'\nstep = '1s'";
    let manifest = world(&format!("duration = '5h'\n{peers}")).charter().manifest.clone();
    assert_eq!((manifest.stop_at, manifest.training.budget_tokens), (None, 9_000 * 8));
    for (fields, words) in [
        ("", "set `tokens` or `duration`"),
        ("duration = '0s'", "duration: must be above zero"),
        ("duration = '2h'\nlimit = '1h'", "limit: is shorter than `duration`"),
        ("duration = '2h'\nvalidate-every = '0s'", "validate-every: must be"),
        ("duration = '2h'\nvalidation-windows = 0", "validation-windows: must be"),
        ("tokens = 9\ntarget-loss = 2.0", "set `validate-every` or `duration`"),
    ] {
        let error = error(&format!("{fields}\n{peers}"));
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn every_contribution_of_a_cost_model_travels() {
    let mut world = world(&case("equal-blobs", &[]));
    until(&mut world, 3_600_000, |_| false);
    let root =
        |(_, event): &(_, Event)| if let Event::Announced { root, .. } = event { Some(*root) } else { None };
    let roots: Vec<_> = world.peers().iter().flat_map(|peer| peer.events()).filter_map(root).collect();
    assert_eq!(roots.iter().collect::<BTreeSet<_>>().len(), roots.len());
    // Each is half of a billion parameters at 116 bytes for 4,096, and goes to seven others.
    let expected = roots.len() as f64 * 7.0 * 0.5e9 * 116.0 / 4096.0;
    let sent: u64 = world.peers().iter().map(|peer| peer.traffic().blobs_sent).sum();
    assert!(roots.len() > 250 && (sent as f64 / expected - 1.0).abs() < 0.03, "{sent} {expected}");
}

#[test]
fn a_period_that_outlasts_the_deadline_is_refused_or_the_deadline_follows_it() {
    let text = case("long-period", &[]);
    // Three quarters of ten minutes are 225 steps of two seconds.
    let error = error(&text);
    assert!(
        error.contains("after 225 steps instead of 1000") && error.contains("at least 2667 s"),
        "{error}"
    );
    let steps = |text: &str| Run::of(text).number("/steps_per_contribution");
    let small = [
        ("session.model", "gpt:1-1-4-4"),
        ("session.method.tern-loco.fragments", "1"),
        ("duration", "70min"),
    ];
    let text = case("long-period", &small);
    assert!(steps(&format!("allow-short-periods = true\n{text}")) < 250.0);
    let followed = steps(&text.replace("maximum = \"10min\"", ""));
    assert!((1000.0..1020.0).contains(&followed), "{followed}");
}

#[test]
fn a_voter_accepts_as_many_connections_as_the_node() {
    let text = "name = 'x'\nduration = '1s'\n[[peers]]\nrole = 'voter'\nstep = '1s'\n\
                [[peers]]\ncount = 209\nrole = 'contributor'\nstep = '1s'\n[network]\n";
    // Its four to six neighbours in the mesh do not count.
    assert!((11.0..=13.0).contains(&Run::of(text).number("/refused_peers")));
    assert_eq!(Run::of(&format!("{text}connection-limit = 209")).number("/refused_peers"), 0.0);
    // Followers have a quarter as many places.
    let refused = Run::of(&text.replace("contributor", "follower")).number("/refused_peers");
    assert!((155.0..=157.0).contains(&refused), "{refused}");
}

#[test]
fn volunteers_are_counted_by_day_and_not_by_night() {
    let path = file("scenarios/day-and-night.toml");
    let scenario = Scenario::parse(&Scenario::text(&path).unwrap()).unwrap().located_at(&path);
    let mut world = scenario.plan().unwrap().world().unwrap();
    let hour = |hour: u64| hour * 3_600_000;
    until(&mut world, hour(14), |_| false);
    let counted = |from: u64| -> BTreeSet<usize> {
        let within =
            world.decided().iter().filter(|one| (at(hour(from))..at(hour(from + 1))).contains(&one.at));
        within
            .flat_map(|one| &one.closed)
            .flat_map(|(_, peers)| peers)
            .copied()
            .filter(|peer| *peer > 3)
            .collect()
    };
    // Peers 4 and 5 are in America, 6 and 7 in Asia, and 8 and 9 in Europe.
    assert_eq!(
        [counted(2), counted(9), counted(13)],
        [[4, 5, 6, 7].into(), [6, 7, 8, 9].into(), [4, 6, 7, 8, 9].into()]
    );
    assert_eq!(world.peers()[6].setup.access.up, Some(250_000));
}

#[test]
fn every_lie_about_values_is_counted_and_changes_the_model() {
    let text = case("lying-values", &[]);
    let plan = Scenario::parse(&text).unwrap().plan().unwrap();
    assert_eq!(plan.setup.peers[15].lie, Some(Lie::Values(ValueLie::Spikes)));
    let model = |lie: Option<ValueLie>| {
        let mut setup = Setup::small(1, 4);
        setup.set_method(MethodName::TernLoCo);
        (setup.manifest.clip, setup.peers[3].lie) = (plan.setup.manifest.clip, lie.map(Lie::Values));
        setup.manifest.stop_at = Some(500);
        let mut world = World::new(setup).unwrap();
        complete(&mut world, 240);
        let closed = world.decided().iter().flat_map(|one| &one.closed);
        assert!(closed.filter(|(_, peers)| peers.contains(&3)).count() > 4, "{lie:?}");
        world.certified().outer(0).digest()
    };
    use ValueLie::{Adaptive, Copies, Flipped, Noise, Spikes, Zeros};
    let lies = [Zeros, Noise, Flipped, Copies, Spikes, Adaptive].map(Some);
    assert_eq!(lies.into_iter().chain([None]).map(model).collect::<BTreeSet<_>>().len(), 7);
}

#[test]
fn the_sparse_loco_preset_has_the_settings_that_were_measured() {
    let measured =
        Scenario::parse(&case("sparse-loco-with-muon", &[])).unwrap().plan().unwrap().setup.manifest;
    let mut preset = Setup::real(1, 4, "gpt:tiny", 1_536_000).unwrap();
    preset.set_method(MethodName::SparseLoCo);
    assert_eq!((preset.manifest.method, preset.manifest.training), (measured.method, measured.training));
}
