//! Tests of what `driftless-sim run` makes of people's files: natural splits and their record, the final model, and warnings.

use std::fs;

use driftless_compute::{Corpus, CpuEngine, EngineOptions, Optimizer, Trainer, huggingface};
use serde_json::Value;
use tempfile::TempDir;

use crate::command_line::{said, sim};

/// A voter and a contributor, whose group may get more fields.
const PEERS: &str = r#"
[[peers]]
role = "voter"
region = "a"
step = "100ms"
[[peers]]
role = "contributor"
region = "b"
step = "100ms"
"#;
const TABLE: &str = "label = 'ill'\nmethod = 'fedavg'\nperiod = 5\nduration = '3s'";

struct Study(TempDir);

impl Study {
    fn new(files: &[(&str, &str)]) -> Study {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("in")).unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        Study(folder)
    }

    /// Runs a scenario with fields before and after its peers, checks the exit code, and returns the standard error.
    fn run(&self, before: &str, after: &str, code: i32) -> String {
        fs::write(self.0.path().join("s.toml"), format!("name = 's'\n{before}{PEERS}{after}")).unwrap();
        let (found, _, err) = said(&sim(self.0.path(), &["run", "s.toml", "--out", "out"]));
        assert_eq!(found, Some(code), "{before} {after}: {err}");
        err
    }

    fn result(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join("out").join(name)).unwrap()
    }

    fn summary(&self) -> Value {
        serde_json::from_str(&self.result("summary.json")).unwrap()
    }

    /// The training rows, each with its peer.
    fn owners(&self) -> Vec<(usize, usize)> {
        let parse = |(row, peer): (&str, &str)| Some((row.parse().ok()?, peer.parse().ok()?));
        self.result("split-rows.csv").lines().filter_map(|line| parse(line.split_once(',')?)).collect()
    }
}

/// Every third patient is from the first site, and only those are ill.
fn patients(count: usize) -> String {
    let row =
        |at: usize| format!("{},{}\n", 20 + at * 7 % 13, ["yes,=North", "no,South", "no,south"][at % 3]);
    format!("age,ill,site\n{}", (0..count).map(row).collect::<String>())
}

#[test]
fn a_column_decides_each_rows_peer_and_is_no_input() {
    let study = Study::new(&[("t.csv", &patients(60)), ("gap.csv", &(patients(60) + "30,no,\n"))]);
    let by = |file: &str, column: &str| format!("{TABLE}\ndata = '{file}'\nsplit.column = '{column}'");
    study.run(&by("t.csv", "Site"), "", 0);
    let owners = study.owners();
    assert!(owners.len() == 48 && owners.iter().all(|(row, peer)| *peer == (row % 3).min(1)), "{owners:?}");
    let [north, south] = [0, 1].map(|site| owners.iter().filter(|(_, peer)| *peer == site).count());
    assert_eq!(
        study.result("split-peers.csv"),
        format!(
            "peer,part,samples,class.no,class.yes\n0,'=North,{north},0,{north}\n1,South,{south},{south},0\n"
        )
    );
    let description = study.result("final-model/model.json");
    assert!(description.contains("\"age\"") && !description.contains("site"), "{description}");

    assert!(study.run(&by("t.csv", "age"), "", 0).contains("13 values in \"age\" for 2 peers"));
    assert!(study.run(&by("t.csv", "site"), "count = 2", 1).contains("is only 2"));
    assert!(study.run(&by("t.csv", "ward"), "", 1).contains("has no column \"ward\""));
    assert!(study.run(&by("gap.csv", "site"), "", 1).contains("gap.csv, line 62"));
}

#[test]
fn the_default_for_sites_with_one_outcome_each_learns_the_pooled_rule() {
    let table = |ages: std::ops::Range<usize>, ill: &str| {
        format!(
            "age,ill\n{}",
            (0..300).map(|at| format!("{}.5,{ill}\n", ages.start + at % ages.len())).collect::<String>()
        )
    };
    let study = Study::new(&[("in/a.csv", &table(20..50, "no")), ("in/b.csv", &table(50..80, "yes"))]);
    study.run("label = 'ill'\nmethod = 'auto'\ndata = 'in'\nsplit = 'files'\ntokens = 4000", "", 0);
    // Guessing gives ln 2, which is 0.69.
    assert!(study.summary()["validation_loss"].as_f64().unwrap() < 0.2, "{}", study.summary());
}

#[test]
fn each_file_of_a_folder_is_one_peers_and_no_result_outlives_its_run() {
    let study = Study::new(&[("in/b.csv", &patients(40)), ("in/a.csv", &patients(20)), ("in/.hidden", "")]);
    study.run(&format!("{TABLE}\ndata = 'in'\nsplit = 'files'"), "", 0);
    let owners = study.owners();
    assert!(
        owners.len() == 48 && owners.iter().all(|(row, peer)| *peer == usize::from(*row >= 20)),
        "{owners:?}"
    );
    let has = |name: &str| study.0.path().join("out").join(name).exists();
    assert!(has("final-model/model.onnx") && has("final-model/model.safetensors"));
    study.run("data = 'in/a.csv'\nlabel = 'ill'\nduration = '1s'\nsave-model = false", "", 0);
    assert!(!has("final-model") && !has("split-peers.csv") && !has("split-rows.csv"));
}

#[test]
fn the_final_model_knows_only_the_text_of_the_peer_that_was_online() {
    let study =
        Study::new(&[("a.txt", &"abc".repeat(200)), ("b.txt", &"xyz".repeat(400)), ("c.txt", "short")]);
    let fields = "model = 'gpt:1-1-16-8'\nmethod = 'fedavg'\nsplit = 'files'\nperiod = 5\nlearning-rate = 0.02\nduration = '10s'";
    study.run(&format!("{fields}\ndata = ['a.txt', 'b.txt']"), "start = '1h'", 0);
    let loss = |names: &[&str]| {
        let model = huggingface::import(&study.0.path().join("out/final-model")).unwrap();
        let options = EngineOptions { threads: 1, batch: 8, optimizer: Optimizer::default() };
        let mut engine = CpuEngine::new(model.shape, options).unwrap();
        engine.write(0..model.parameters.len(), &model.parameters);
        let files: Vec<_> = names.iter().map(|name| study.0.path().join(name)).collect();
        Trainer::new(engine, Corpus::open(&files, 8, [0; 32]).unwrap())
            .unwrap()
            .validation_loss(None)
            .unwrap()
    };
    // Guessing among three letters gives ln 3, and among all bytes ln 256.
    assert!(loss(&["a.txt"]) < 3.0_f64.ln() && loss(&["b.txt"]) > 256.0_f64.ln());
    assert!((loss(&["a.txt", "b.txt"]) - study.summary()["validation_loss"].as_f64().unwrap()).abs() < 1e-4);
    assert!(study.run(&format!("{fields}\ndata = ['a.txt', 'c.txt']"), "", 1).contains("at least 90 tokens"));
    let own_input = "from = 'out/final-model'\ndata = 'a.txt'\nduration = '1s'";
    assert!(study.run(own_input, "", 1).contains("which is an input"));
}

#[test]
fn a_trace_with_a_slow_start_zeros_and_gaps_is_planned_for_its_median() {
    let trace = "time,up\n0,2kbit\n1,0\n2,0.0kbit\n3,20Mbit\n4,NaN\n100,1Gbit\n";
    let study = Study::new(&[("t.csv", trace), ("unix.csv", "time,up\n1700000000,1Mbit\n")]);
    let fields =
        "method = 'auto'\nduration = '2min'\ncost-model = { parameters = 1_000_000, loss = [[0, 5.0]] }";
    assert!(study.run(fields, "up = '20Mbit'\ntrace = 'unix.csv'", 0).contains("all rows are after the end"));
    let steady = study.result("manifest.toml");
    assert!(study.run(fields, "trace = 't.csv'", 0).contains("t.csv: 2 of 6 rows have no usable bandwidth"));
    assert_eq!(study.result("manifest.toml"), steady);
    assert!(study.summary()["tokens"].as_u64() > Some(0) && study.summary()["warning"].is_null());
}

#[test]
fn gaps_and_zeros_in_a_latency_matrix_are_named_unless_the_scenario_fills_them() {
    let study = Study::new(&[("m.csv", ",a,b,c\na,0,N/A,\nb,0,,\nc,,,\n")]);
    let run =
        |more: &str| study.run("duration = '5s'", &format!("[network]\nlatency-matrix = 'm.csv'\n{more}"), 0);
    let err = run("");
    assert!(
        err.contains("no latency from \"a\" to \"b\";") && err.contains("of 0 from \"b\" to \"a\";"),
        "{err}"
    );
    assert!(!run("latency = '20ms'").contains("no latency"));
    assert!(!run("between = [{ regions = ['a', 'b'], latency = '9ms' }]").contains("m.csv"));
}

#[test]
fn a_run_that_counted_nothing_says_why() {
    let study = Study::new(&[]);
    let absent_voter = "[[peers]]\nrole = 'voter'\nstep = '1s'\nstart = '1h'";
    let slow_voter = "[[peers]]\nrole = 'voter'\nstep = '100ms'\nup = '1kbit'\ndown = '1kbit'";
    for (fields, more, reason) in [
        ("period = 100", "", "a period of 100 steps takes the fastest peer 10 s"),
        ("period = 5", absent_voter, "1 of 2 voters were online"),
        ("period = 5", slow_voter, "on the slowest link (1kbit at the end)"),
    ] {
        let err = study.run(&format!("method = 'fedavg'\nsplit = 'iid'\nduration = '3s'\n{fields}"), more, 0);
        assert!(err.contains("warning: no tokens were counted in 3 s") && err.contains(reason), "{err}");
        assert!(study.result("report.html").contains(reason));
    }
}
