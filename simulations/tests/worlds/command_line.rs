//! Tests of the `driftless-sim` command line.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

pub(crate) fn sim(folder: &Path, arguments: &[&str]) -> Output {
    let program = env!("CARGO_BIN_EXE_driftless-sim");
    Command::new(program).args(arguments).current_dir(folder).output().expect("the program starts")
}

pub(crate) fn said(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

fn scenario(name: &str) -> String {
    let path: PathBuf = [env!("CARGO_MANIFEST_DIR"), "scenarios", name].iter().collect();
    path.to_str().expect("a path in UTF-8").to_owned()
}

fn last_line(text: &str) -> Value {
    serde_json::from_str(text.lines().last().expect("a line")).expect("JSON")
}

#[test]
fn a_scenario_runs_into_a_folder_of_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let partition = scenario("partition.toml");
    let run = |more: &[&str]| {
        let arguments = [&["run", &partition, "--tokens", "1000", "--json"], more].concat();
        let (code, out, err) = said(&sim(folder.path(), &arguments));
        assert_eq!(code, Some(0), "{err}");
        last_line(&out)
    };
    let summary = run(&[]);
    assert_eq!((&summary["event"], &summary["replicas_identical"]), (&"summary".into(), &true.into()));
    for file in [
        "report.html",
        "events.jsonl",
        "heights.csv",
        "peers.csv",
        "scenario.toml",
        "manifest.toml",
        "summary.json",
    ] {
        assert!(folder.path().join("partition-4").join(file).is_file(), "{file}");
    }
    // A seed replays, also from the output folder's scenario, and another seed gives another run.
    let shown = folder.path().join("partition-4/scenario.toml");
    let (code, out, _) = said(&sim(folder.path(), &["run", shown.to_str().unwrap(), "--json"]));
    assert_eq!((code, &last_line(&out)["trace"]), (Some(0), &summary["trace"]));
    assert_eq!(run(&["--out", "again"])["trace"], summary["trace"]);
    assert_ne!(run(&["--seed", "5"])["trace"], summary["trace"]);
    assert!(folder.path().join("partition-5").is_dir());
}

#[test]
fn wrong_use_is_exit_code_2_with_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let partition = scenario("partition.toml");
    let cases: [(&[&str], &str); 8] = [
        (&["run", "missing.toml"], "missing.toml"),
        (&["run", &partition, "--peers", "3"], "cannot be used with"),
        (&["record", "."], "is not a session folder"),
        (&["replay", "missing"], "is not a session folder"),
        (&["record", ".", "--json"], "--out"),
        (&["sweep", &partition], "--vary"),
        (&["sweep", &partition, "--vary", "sed=1,2"], "`seed`?"),
        (&["sweep", &partition, "--vary", "seed"], "FIELD=VALUE"),
    ];
    for (arguments, phrase) in cases {
        let (code, _, err) = said(&sim(folder.path(), arguments));
        assert!(code == Some(2) && err.contains(phrase), "{arguments:?}: {code:?} {err}");
    }
    // A failed write is not a usage error.
    std::fs::write(folder.path().join("taken"), "").unwrap();
    let (code, _, err) = said(&sim(folder.path(), &["run", &partition, "--tokens", "100", "--out", "taken"]));
    assert!(code == Some(1) && err.contains("taken"), "{code:?} {err}");
}

#[test]
fn no_command_overwrites_its_input() {
    let folder = tempfile::tempdir().unwrap();
    let text = std::fs::read_to_string(scenario("partition.toml")).unwrap();
    let input = "s/0000/scenario.toml";
    std::fs::create_dir_all(folder.path().join("s/0000")).unwrap();
    std::fs::write(folder.path().join(input), &text).unwrap();
    let cases: [&[&str]; 5] = [
        &["run", input, "--tokens", "100", "--out", "s/0000"],
        &["sweep", input, "--vary", "tokens=100", "--out", "./s"],
        &["table", "methods", "--data", input, "--figure", input],
        &["table", "methods", "--data", input, "--results", input],
        &["table", "methods", "--results", "new", "--figure", "./new"],
    ];
    for arguments in cases {
        let (code, _, err) = said(&sim(folder.path(), arguments));
        assert!(code == Some(1) && err.contains("is an input"), "{arguments:?}: {code:?} {err}");
        assert_eq!(std::fs::read_to_string(folder.path().join(input)).unwrap(), text);
    }
}

#[test]
fn a_sweep_resumes_with_the_runs_that_are_missing() {
    let folder = tempfile::tempdir().unwrap();
    let partition = scenario("partition.toml");
    let sweep = || {
        let arguments =
            ["sweep", &partition, "--vary", "tokens=500,1000", "--vary", "seed=1,2", "--out", "s"];
        let (code, out, err) = said(&sim(folder.path(), &arguments));
        assert_eq!(code, Some(0), "{err}");
        (out, err)
    };
    let (first, _) = sweep();
    let table = std::fs::read_to_string(folder.path().join("s/sweep.csv")).unwrap();
    assert_eq!(table.lines().count(), 5, "{table}");
    assert!(folder.path().join("s/0003/report.html").is_file());
    // An earlier release, which kept no record of its files, was cut off while it wrote the last one.
    std::fs::remove_file(folder.path().join("s/0002/.driftless-files")).unwrap();
    std::fs::write(folder.path().join("s/0002/summary.json"), "{\"event\": \"sum").unwrap();
    let (second, err) = sweep();
    assert!(err.contains("3 of 4 runs are already complete") && err.contains("1 of 1 runs"), "{err}");
    assert_eq!(first, second);
    assert_eq!(std::fs::read_to_string(folder.path().join("s/sweep.csv")).unwrap(), table);
}

#[test]
fn the_tables_that_take_no_time_end_in_a_line_of_json() {
    let folder = tempfile::tempdir().unwrap();
    let table = |arguments: &[&str]| {
        let (code, out, err) = said(&sim(folder.path(), arguments));
        assert_eq!(code, Some(0), "{err}");
        last_line(&out)
    };
    let four = table(&["table", "streaming-diloco-4"]);
    assert_eq!(
        (&four["cells"], &four["within_one"], &four["within_two"]),
        (&75.into(), &73.into(), &75.into())
    );
    let traffic = table(&["table", "streaming-diloco-traffic", "--json"]);
    assert_eq!((&traffic["cells"], &traffic["equal"]), (&6.into(), &6.into()));
}

#[test]
fn a_table_that_is_wrong_on_purpose_fails_its_check() {
    let folder = tempfile::tempdir().unwrap();
    let table = |words: &str| said(&sim(folder.path(), &words.split(' ').collect::<Vec<_>>()));
    for right in ["table streaming-diloco-4 --check", "table --check streaming-diloco-traffic"] {
        let (code, _, err) = table(right);
        assert_eq!((code, err.as_str()), (Some(0), ""));
    }
    // Twice the bits need twice the bandwidth, which is between three and four steps of the grid.
    let wrong = "table streaming-diloco-4 --bits 32 --few-bits 32";
    let (unchecked, (code, out, err)) = (table(wrong), table(&format!("{wrong} --check")));
    assert_eq!((code, unchecked), (Some(1), (Some(0), out, String::new())));
    assert!(err.contains("75 of 75 results missed") && err.contains("\n  100B DiLoCo at 95%: "), "{err}");

    let (code, _, err) = table("table chaos --peers 1 --minutes 7 --duration 1 --check");
    assert!(code == Some(1) && err.contains("no result has a bound"), "{err}");
}

#[test]
fn a_mistake_in_a_scenario_has_the_exit_code_of_one_in_a_manifest() {
    let folder = tempfile::tempdir().unwrap();
    let wrong = "name = \"x\"\ntokens = 100\n[[peers]]\nrole = \"voter\"\nstepp = \"1s\"\n";
    std::fs::write(folder.path().join("wrong.toml"), wrong).unwrap();
    for arguments in [&["run", "wrong.toml"][..], &["sweep", "wrong.toml", "--vary", "seed=1,2"]] {
        let (code, _, err) = said(&sim(folder.path(), arguments));
        assert!(code == Some(1) && err.contains("did you mean `step`?"), "{code:?} {err}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_full_disk_is_a_failure_and_a_reader_that_has_had_enough_is_none() {
    let table = |to: std::process::Stdio| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_driftless-sim"));
        said(&command.args(["table", "streaming-diloco-traffic"]).stdout(to).output().unwrap())
    };
    let (code, _, err) = table(std::fs::File::create("/dev/full").unwrap().into());
    assert!(code == Some(1) && err.contains("No space left"), "{code:?} {err}");
    let (_, unread) = std::io::pipe().unwrap();
    assert_eq!(table(unread.into()), (Some(0), String::new(), String::new()));
}
