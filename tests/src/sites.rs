//! Three sites train one model on private tables.

use std::path::{Path, PathBuf};

use driftless_tests::peers::program::{Running, await_unlocked, run, text};
use serde_json::Value;
use tempfile::TempDir;

const NODE: [&str; 4] = ["--listen", "127.0.0.1:0", "--threads", "1"];

/// Patients whose risk follows from age and dose; the names of the columns in this order.
pub fn patients(columns: [&str; 3], rows: std::ops::Range<u32>, youngest: u32) -> String {
    let row = |at: u32| {
        let (age, dose) = (youngest + at * 37 % 50, at * 7 % 11);
        let cell = |name: &&str| match *name {
            "age" => age.to_string(),
            "dose" => dose.to_string(),
            _ => if age + 4 * dose >= 75 { "high" } else { "low" }.to_owned(),
        };
        columns.iter().map(cell).collect::<Vec<_>>().join(";") + "\r\n"
    };
    columns.join(";") + "\r\n" + &rows.map(row).collect::<String>()
}

struct Site {
    _folder: TempDir,
    dir: PathBuf,
    table: PathBuf,
}

impl Site {
    fn new(table: &str) -> Site {
        let folder = tempfile::tempdir().unwrap();
        let [dir, file] = ["data", "patients.csv"].map(|name| folder.path().join(name));
        std::fs::write(&file, table).unwrap();
        Site { _folder: folder, dir, table: file }
    }

    fn joins(&self, invitation: &str, table: &Path) -> Running {
        let join = ["join", invitation, "--dir", text(&self.dir), "--data", text(table)];
        Running::start(join.iter().chain(&NODE))
    }

    fn asks(&self, argv: &[&str]) -> Value {
        run(["--json"].iter().chain(argv).chain(&["--dir", text(&self.dir)])).object()
    }
}

#[test]
fn sites_train_together_and_each_keeps_its_rows() {
    // scikit-learn's logistic regression gets 0.99 to 1 from these rows, depending on which are held out. With a tenth of them
    // its L2 penalty matters, and it gets as little as 0.935.
    let creator = Site::new(&patients(["age", "dose", "risk"], 0..2000, 40));
    let reordered = Site::new(&patients(["risk", "dose", "age"], 200..1000, 40));
    let younger = Site::new(&patients(["age", "dose", "risk"], 280..680, 20));
    let others = creator.dir.with_file_name("others.csv");
    std::fs::write(&others, patients(["dose", "age", "risk"], 320..520, 30)).unwrap();

    let found =
        ["new", "ward", "--data", text(&creator.table), "--dir", text(&creator.dir), "--private", "--seed=1"];
    let terms = ["--model", "linear", "--min-sites", "3", "--tokens", "40000", "--stop-at", "40000"];
    let mut first = Running::start(found.iter().chain(&terms).chain(&NODE));
    let created = first.event("founded");
    let [session, invitation] = ["session", "invitation"].map(|name| created[name].as_str().unwrap());
    let wrong = creator.dir.with_file_name("wrong.csv");
    std::fs::write(&wrong, "age;weight;risk\r\n50;80;low\r\n60;70;high\r\n").unwrap();
    let join = ["join", invitation, "--dir", text(&reordered.dir), "--data", text(&wrong)];
    let refused = run(join.iter().chain(&NODE));
    assert!(
        refused.stderr.contains("wrong.csv: it has no column dose; it has age, weight, risk"),
        "{refused:?}"
    );

    let mut second = reordered.joins(invitation, &reordered.table);
    let mut third = younger.joins(invitation, &younger.table);
    assert_eq!((first.wait(), second.wait(), third.wait()), (Some(0), Some(0), Some(0)));
    let joined = third.events("joined").next().unwrap()["height"].as_u64();
    let counts = |block: &&Value| block["counted"] != 0;
    let begun = first.events("block").find(counts).unwrap()["height"].as_u64();
    assert!(begun > joined, "height {begun:?} counted before the third site joined at {joined:?}");
    assert!(first.events("block").any(|block| block["counted"] == 3));

    for site in [&creator, &reordered, &younger] {
        let judged = site.asks(&["eval", "ward", "--data", text(&others)]);
        assert_eq!(judged["rows"], 200);
        assert!(judged["quality"]["accuracy"].as_f64().unwrap() > 0.95, "{judged}");
        let blobs = site.dir.join("sessions").join(session).join("blobs");
        let files =
            std::fs::read_dir(blobs).unwrap().map(|file| std::fs::read(file.unwrap().path()).unwrap());
        assert!(
            files.into_iter().all(|blob| !blob.windows(4).any(|part| part == b"high")),
            "rows left a site"
        );
    }
    let predictions = creator.dir.with_file_name("told.csv");
    let predict =
        ["predict", "ward", text(&others), "--out", text(&predictions), "--dir", text(&creator.dir)];
    run(predict).done();
    let predictions = std::fs::read_to_string(predictions).unwrap();
    let header = "dose,age,risk,predicted risk,probability of high,probability of low";
    assert_eq!((predictions.lines().next(), predictions.lines().count()), (Some(header), 201));
}

#[test]
fn a_late_joiner_is_warned_and_a_table_that_moved_is_found() {
    let creator = Site::new(&patients(["age", "dose", "risk"], 0..100, 40));
    let other = Site::new(&patients(["age", "dose", "risk"], 100..200, 40));
    let found =
        ["new", "ward", "--data", text(&creator.table), "--dir", text(&creator.dir), "--private", "--seed=1"];
    // The learning rate schedule ends after the first round.
    let mut first = Running::start(
        found.iter().chain(&["--tokens", "100", "--stop-at", "1G", "--min-sites", "1"]).chain(&NODE),
    );
    let invitation = first.event("founded")["invitation"].as_str().unwrap().to_owned();
    first.event("block");
    let mut second = other.joins(&invitation, &other.table);
    second.until("a word on that", |line| {
        line.to_string().contains("learning rate has fully decayed: 3% is left")
    });
    second.signal(libc::SIGINT);
    assert_eq!(second.wait(), Some(0));
    await_unlocked(&other.dir);
    let moved = other.table.with_file_name("moved.csv");
    std::fs::rename(&other.table, &moved).unwrap();
    let gone = run(["run", "--dir", text(&other.dir)].iter().chain(&NODE));
    assert!(gone.stderr.contains("patients.csv: no such file") && gone.stderr.contains("--data"), "{gone:?}");
    let mut again = other.joins(&invitation, &moved);
    again.until("own contribution", |line| line["event"] == "announced");
}

#[test]
fn a_manifest_of_another_creator_is_refused() {
    let site = Site::new(&patients(["age", "dose", "risk"], 0..100, 40));
    let elsewhere = tempfile::tempdir().unwrap();
    let new = ["new", "ward", "--data", text(&site.table), "--model", "mlp:4"];
    let printed = run(new.iter().chain(&["--print-manifest", "--dir", text(elsewhere.path())])).done();
    let file = site.table.with_file_name("ward.toml");
    std::fs::write(&file, printed).unwrap();
    let manifest =
        ["new", "ward", "--manifest", text(&file), "--data", text(&site.table), "--dir", text(&site.dir)];
    run(manifest.iter().chain(&NODE)).refused(1, &["ward.toml: the manifest names", "this folder's key is"]);
}
