//! Output files never replace an input, and are never left half written. What others chose stays data.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use driftless_tests::peers::program::{Outcome, run};
use tempfile::TempDir;

use crate::sites::patients;

/// A data folder with a finished session, trained on `train.csv` beside it.
struct Site(TempDir);

impl Site {
    fn trained_on(table: &str) -> Site {
        Site(tempfile::tempdir().unwrap()).train(table)
    }

    fn train(self, table: &str) -> Site {
        fs::write(self.path("train.csv"), table).unwrap();
        let options = "--model linear --min-sites 1 --stop-at 2000 --listen 127.0.0.1:0 --threads 1";
        self.run(&format!("new ward --private --data @train.csv {options}")).done();
        self
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a command, in which `@NAME` stands for a file of this site.
    fn run(&self, command: &str) -> Outcome {
        let word = |word: &str| word.strip_prefix('@').map_or(word.into(), |name| self.path(name));
        run(command.split(' ').chain(["--dir", "@data"]).map(word))
    }
}

#[test]
fn inputs_and_earlier_outputs_survive() {
    let rows = patients(["age", "dose", "risk"], 0..600, 40);
    let site = Site::trained_on(&rows);
    fs::write(site.path("new.csv"), &rows).unwrap();
    fs::hard_link(site.path("new.csv"), site.path("hard.csv")).unwrap();
    std::os::unix::fs::symlink("new.csv", site.path("soft.csv")).unwrap();
    let content = || ["new.csv", "train.csv", "data/identity"].map(|name| fs::read(site.path(name)).unwrap());
    let before = content();
    for command in [
        "predict ward @new.csv --out @new.csv",
        "predict ward @new.csv --out @hard.csv",
        "predict ward @soft.csv --out @data/../new.csv",
        "predict ward @new.csv --out @train.csv",
        "eval ward --data @new.csv --page @soft.csv",
        "members ward --page @data/identity",
        "audit ward --page @train.csv",
    ] {
        let outcome = site.run(command);
        assert!(outcome.code == Some(1) && outcome.stderr.contains("is an input"), "{outcome:?}");
        assert_eq!(content(), before, "{command}");
    }

    // The bad row comes after several batches of predictions.
    fs::write(site.path("bad.csv"), format!("{rows}old;1;low\r\n")).unwrap();
    fs::write(site.path("out.csv"), "earlier").unwrap();
    site.run("predict ward @bad.csv --out @out.csv").refused(1, &["bad.csv"]);
    assert_eq!(fs::read_to_string(site.path("out.csv")).unwrap(), "earlier");
    site.run("predict ward @new.csv --out @out.csv").done();
    assert_eq!(fs::read_to_string(site.path("out.csv")).unwrap().lines().count(), 601);
}

#[test]
fn predictions_contain_no_formulas() {
    let site = Site::trained_on(&patients(["age", "dose", "risk"], 0..200, 40).replace("high", "=1+1"));
    fs::write(site.path("new.csv"), "age,dose,@note\n89,10,=A1\n40,-1,fine\n").unwrap();
    let csv = site.run("predict ward @new.csv").done();
    let rows: Vec<Vec<&str>> = csv.lines().map(|line| line.split(',').take(4).collect()).collect();
    let expected = [
        ["age", "dose", "'@note", "predicted risk"],
        ["89", "10", "'=A1", "'=1+1"],
        ["40", "-1", "fine", "low"],
    ];
    assert_eq!(rows, expected);
}

#[test]
fn an_endless_schema_is_refused() {
    let site = Site(tempfile::tempdir().unwrap());
    fs::write(site.path("train.csv"), patients(["age", "dose", "risk"], 0..200, 40)).unwrap();
    site.run("new ward --data @train.csv --schema /dev/zero --print-manifest").refused(1, &["longer than"]);
}

#[test]
fn a_folder_name_may_be_long_and_in_any_encoding() {
    let name = ["Klinik Zürich 病院 ".repeat(6).as_bytes(), b"\xfc"].concat();
    let folder = tempfile::Builder::new().prefix(OsStr::from_bytes(&name)).tempdir().unwrap();
    let site = Site(folder).train(&patients(["age", "dose", "risk"], 0..200, 40));
    assert_eq!(site.run("eval ward --json").object()["event"], "evaluated");
    assert_eq!(site.run("export ward --out @model --json").object()["event"], "exported");
    assert!(site.path("model/model.onnx").is_file());
}
