//! Private data, privacy budgets, the audit, and what a joiner requires. Validation of private tables.

mod budget;
mod consortium;
mod creating;
mod joining;
mod records;
mod validation;

use std::path::PathBuf;

use driftless_tests::peers::program::{Outcome, Running, await_unlocked, run, text};
use serde_json::Value;
use tempfile::TempDir;

use crate::sites::patients;

const NODE: [&str; 4] = ["--listen", "127.0.0.1:0", "--threads", "1"];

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
        let mut creator =
            self.start(&format!("new ward --data TABLE --private --model linear --seed 1 {flags}"));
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
