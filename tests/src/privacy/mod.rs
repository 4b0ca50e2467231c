//! Private data, privacy budgets, the audit, and what a joiner requires. Validation of private tables.

mod budget;
mod consortium;
mod creating;
mod exact;
mod joining;
mod leaks;
mod pooled;
mod predictions;
mod records;
mod summaries;
mod unequal_sites;
mod validation;

use std::path::PathBuf;

use driftless_tests::peers::program::{Outcome, Running, await_unlocked, run, text};
use serde_json::Value;
use tempfile::TempDir;

use crate::sites::patients;

const NODE: [&str; 4] = ["--listen", "127.0.0.1:0", "--threads", "1"];

const BUDGET: &str = "--privacy-budget 8 --privacy-unit record";

/// Numbers that are uniform in 0 to 1.
fn drawn(seed: u64) -> [f64; 16] {
    let bytes = driftless_protocol::Hash::of(&seed.to_le_bytes()).0;
    std::array::from_fn(|at| f64::from(u16::from_le_bytes([bytes[2 * at], bytes[2 * at + 1]])) / 65536.0)
}

/// A data folder and a small table.
struct Site {
    folder: TempDir,
    dir: PathBuf,
    table: PathBuf,
}

impl Site {
    fn new() -> Site {
        Site::with(&patients(["age", "dose", "risk"], 0..100, 40))
    }

    fn with(rows: &str) -> Site {
        let folder = tempfile::tempdir().unwrap();
        let [dir, table] = ["data", "ward.csv"].map(|name| folder.path().join(name));
        std::fs::write(&table, rows).unwrap();
        Site { folder, dir, table }
    }

    /// The arguments of a command, in which `TABLE` stands for the site's table.
    fn arguments<'a>(&'a self, command: &'a str) -> Vec<&'a str> {
        let words =
            command.split_whitespace().map(|word| if word == "TABLE" { text(&self.table) } else { word });
        let is_node = ["new", "join", "run"].iter().any(|name| command.starts_with(name));
        words.chain(["--dir", text(&self.dir)]).chain(NODE.into_iter().filter(|_| is_node)).collect()
    }

    fn run(&self, command: &str) -> Outcome {
        run(self.arguments(command))
    }

    fn start(&self, command: &str) -> Running {
        Running::start(self.arguments(command))
    }

    /// Creates the private session `ward`, and returns its invitation too.
    fn create(&self, flags: &str) -> (Running, String) {
        // A setting of gradient descent declines the exact fit.
        let batch = if flags.contains("--batch") { "" } else { "--batch 16" };
        let mut creator =
            self.start(&format!("new ward --data TABLE --private --model linear --seed 1 {batch} {flags}"));
        let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
        (creator, invitation)
    }

    fn stop(&self, mut node: Running) {
        node.signal(libc::SIGINT);
        assert_eq!(node.wait(), Some(0));
        await_unlocked(&self.dir);
    }

    /// The last line that a command prints with `--json`.
    fn last_line(&self, command: &str) -> Value {
        let printed = self.run(&format!("{command} --json")).done();
        serde_json::from_str(printed.lines().last().unwrap()).unwrap()
    }

    fn file(&self, name: &str) -> String {
        text(&self.folder.path().join(name)).to_owned()
    }

    /// Trains the session `ward` to its end, with these sites. All get the `flags`.
    fn train_with(&self, others: &[&Site], settings: &str, flags: &str) {
        let (creator, invitation) =
            self.create(&format!("--min-sites {} {settings} {flags}", others.len() + 1));
        let joiners: Vec<Running> = others
            .iter()
            .map(|site| site.start(&format!("join {invitation} --data TABLE {flags}")))
            .collect();
        joiners.into_iter().chain([creator]).for_each(|mut node| assert_eq!(node.wait(), Some(0)));
    }

    /// The counted updates of each round of `ward`.
    fn rounds(&self) -> Vec<Vec<Value>> {
        let history = self.run("history ward --json").done();
        let blocks = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        blocks.filter_map(|block| block["closed"][0]["counted"].as_array().cloned()).collect()
    }

    fn key(&self) -> String {
        self.last_line("identity")["key"].as_str().unwrap().to_owned()
    }
}

/// Patients with six lab values that are uniform in 0 to 100. They are ill if the first two exceed the third by 50, or by lot if
/// `is_random`. Each has `visits` nearly equal rows.
fn labs(patients: std::ops::Range<u64>, visits: u64, is_random: bool) -> String {
    let rows = patients.flat_map(|patient| {
        let drawn = driftless_protocol::Hash::of(&patient.to_le_bytes()).0.map(|byte| f64::from(byte) / 2.56);
        let is_ill = if is_random { drawn[9] > 50.0 } else { drawn[0] + drawn[1] > drawn[2] + 50.0 };
        (0..visits).map(move |visit| {
            let values: Vec<String> =
                drawn[..6].iter().map(|value| format!("{:.1}", value + 0.1 * visit as f64)).collect();
            format!("P{patient},{},{}\n", values.join(","), if is_ill { "ill" } else { "well" })
        })
    });
    std::iter::once("patient,a,b,c,d,e,f,outcome\n".to_owned()).chain(rows).collect()
}

fn accuracy(evaluated: &Value) -> f64 {
    evaluated["quality"]["accuracy"].as_f64().unwrap()
}

#[track_caller]
fn await_phrase(node: &mut Running, phrase: &str) {
    node.until(phrase, |line| line.to_string().contains(phrase));
}

#[track_caller]
fn assert_refused(outcome: Outcome, code: i32, phrase: &str) {
    assert!(outcome.code == Some(code) && outcome.stderr.contains(phrase), "{outcome:?}");
}
