//! A budget that a site has stated holds for all that it sends later.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use driftless_tests::peers::program;

use super::{BUDGET, Site, assert_refused, labs};

#[test]
fn a_stated_budget_is_in_the_printed_commands_and_is_dropped_only_on_request() {
    let [north, south] = [0..300, 300..600].map(|patients| Site::with(&labs(patients, 1, false)));
    for site in [&north, &south] {
        site.run(&format!("summarize TABLE --privacy-budget 8 --out {}", site.file("a.toml"))).done();
    }
    let merged = north.run(&format!(
        "schema {} {} --out {}",
        north.file("a.toml"),
        south.file("a.toml"),
        north.file("schema.toml")
    ));
    assert!(merged.done().contains(BUDGET));
    assert_refused(north.run("new ward --data TABLE --private"), 1, BUDGET);
    assert_refused(north.run("new ward --data TABLE"), 1, "would send it to every peer");
    assert_refused(
        north.run(&format!("summarize TABLE --out {}", north.file("b.toml"))),
        1,
        "--no-privacy-budget",
    );

    let new = format!(
        "new ward --data TABLE --private --stop-at 1000 --schema {} {BUDGET}",
        north.file("schema.toml")
    );
    let mut creator = Command::new(program::path())
        .args(north.arguments(&new))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(creator.stdout.take().unwrap()).lines().map(Result::unwrap);
    let printed = lines
        .find_map(|line| Some(line.trim().strip_prefix("driftless ")?.replace("FILE", "TABLE")))
        .unwrap();
    let [plain, asked] = ["", "--no-privacy-budget"].map(|flags| south.run(&printed.replace(BUDGET, flags)));
    creator.kill().and_then(|()| creator.wait()).unwrap();
    assert!(printed.ends_with(&format!("--data TABLE {BUDGET}")), "{printed}");
    assert_refused(plain, 1, BUDGET);
    asked.done();
}

#[test]
fn summaries_stop_at_half_of_the_budget_under_any_label_and_a_preview_is_free() {
    let site = Site::with(&labs(0..600, 1, false));
    let summarize = |flags: &str| {
        site.run(&format!("summarize TABLE --privacy-budget 8 --out {} {flags}", site.file("a.toml")))
    };
    summarize("--preview").done();
    assert!(!std::fs::exists(site.file("a.toml")).unwrap());
    // Each takes a tenth of delta.
    for label in ["v", "w", "x", "y", "z"] {
        summarize(&format!("--rename outcome={label} --label {label}")).done();
    }
    assert_refused(summarize(""), 1, "has written 5 summaries");
    summarize("--preview").done();
    site.stop(site.create(BUDGET).0);
    assert_eq!(site.last_line("audit ward")["summaries"].as_array().unwrap().len(), 5);
}

#[test]
fn a_summary_with_noise_needs_the_patient_of_every_row() {
    let site = Site::with(&labs(0..100, 2, false).replace("P7,", ","));
    let refused = site
        .run(&format!("summarize TABLE --group patient --privacy-budget 8 --out {}", site.file("a.toml")));
    assert_refused(refused, 1, "patient is missing in 2 rows");
}
