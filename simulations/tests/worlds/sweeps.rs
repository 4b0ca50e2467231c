//! Tests of `driftless-sim sweep`: its tables and figures, its shards, and when it runs a combination again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use driftless_compute::TINY_SHAKESPEARE;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_sim::scenario::Scenario;

use crate::command_line::{said, sim};

const STUDY: &str = r#"
name = "A <small> study"
model = "gpt:1-1-8-4"
data = "text.txt"
batch = 2
duration = "4s"
validate-every = "1s"
[sweep]
method = ["tern-loco", "muloco"]
period = [4, 8]
seed = [1, 2]
[[peers]]
count = 2
role = "voter"
step = "100ms"
[[faults]]
kind = "slow"
at = "1s"
until = "2s"
peer = 1
factor = 2
"#;

/// A folder that has the study and its text in a subfolder.
fn study() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("in")).unwrap();
    std::fs::write(folder.path().join("in/study.toml"), STUDY).unwrap();
    std::fs::write(folder.path().join("in/text.txt"), &TINY_SHAKESPEARE[..1_000]).unwrap();
    folder
}

/// Runs the sweep, checks its exit code, and returns its standard error.
fn sweep(folder: &Path, options: &str, code: i32) -> String {
    let arguments: Vec<&str> = ["sweep", "in/study.toml"].into_iter().chain(options.split(' ')).collect();
    let (found, _, err) = said(&sim(folder, &arguments));
    assert_eq!(found, Some(code), "{options}: {err}");
    err
}

#[test]
fn two_merged_shards_give_the_files_of_the_whole_sweep() {
    let (here, there) = (study(), study());
    sweep(here.path(), "--out whole", 0);
    assert!(sweep(here.path(), "--out one --shard 1/2", 0).contains("4 of 4 runs"));
    assert!(
        sweep(here.path(), "--out merged --merge one", 1)
            .contains("4 of 8 runs, starting with 0001, are missing")
    );
    sweep(there.path(), "--out two --shard 2/2", 0);
    std::fs::rename(there.path().join("two"), here.path().join("two")).unwrap();
    sweep(here.path(), "--out merged --merge one two", 0);
    let read = |name: &str| std::fs::read_to_string(here.path().join(name)).unwrap();
    for file in ["sweep.csv", "curves.csv", "index.html", "loss-time.svg", "0003/report.html"] {
        assert_eq!(read(&format!("merged/{file}")), read(&format!("whole/{file}")), "{file}");
    }

    assert!(here.path().join("merged/0003/final-model/model.safetensors").is_file());

    let table = read("whole/sweep.csv");
    let lines: Vec<Vec<&str>> = table.lines().map(|line| line.split(',').collect()).collect();
    assert_eq!((lines.len(), BTreeSet::from_iter(&lines[0]).len()), (9, lines[8].len()), "{table}");
    let row: BTreeMap<&str, &str> = lines[0].iter().copied().zip(lines[3].iter().copied()).collect();
    let columns =
        ["method", "period", "seed", "effective.method.codec", "effective.rules", "version", "error"];
    let expected = ["tern-loco", "8", "1", "ternary-336", "7", env!("CARGO_PKG_VERSION"), ""];
    assert_eq!(columns.map(|column| row[column]), expected);
    assert_eq!(Manifest::from_toml(&read("merged/0003/manifest.toml")).unwrap().method.period(), 8);
    assert_eq!(read("whole/curves.csv").lines().count(), 1 + 8 * 5);
    let figure = read("whole/loss-time.svg");
    for label in ["tern-loco", "muloco", "period = 4", "period = 8", "time (s)", "(nats per byte)", "fault"] {
        assert!(figure.contains(label), "{label}");
    }
    let page = read("whole/index.html");
    assert!(page.contains("A &lt;small&gt; study") && page.contains("slowdown from 1 s to 2 s"));
}

#[test]
fn a_report_begins_with_the_best_setting_and_does_not_plot_a_diverged_one() {
    let folder = study();
    let options = "--vary method=diloco --vary period=4 --vary seed=1 --vary target-loss=0.1";
    // The first rate diverges, and the second leaves the model as it is.
    sweep(folder.path(), &format!("--out s {options} --vary learning-rate=3,1e-9,0.01"), 0);
    let read = |name: &str| std::fs::read_to_string(folder.path().join("s").join(name)).unwrap();
    let page = read("index.html");
    let (_, body) = page.split_once("</h1>\n<p>Best: ").unwrap();
    let (answer, rest) = body.split_once("<table>").unwrap();
    assert!(answer.contains("rate = 0.01, with the lowest validation loss"), "{answer}");
    assert!(answer.contains("No setting reached the target loss"), "{answer}");
    let (table, rest) = rest.split_once("</table>").unwrap();
    assert!(["= 0.01", "= 1e-9", "= 3"].map(|rate| table.find(rate).unwrap()).is_sorted(), "{table}");
    assert!(table.contains("\u{a0}kB") && rest.contains("learning-rate = 3</li></ul>"), "{page}");
    // Chance is 5.545.
    let figure = read("loss-time.svg");
    assert!(figure.lines().filter_map(|line| line.parse::<f64>().ok()).all(|tick| tick < 6.0), "{figure}");
    let run = read("0002/report.html");
    for phrase in ["learning-rate = 0.01</h1>", "compute counted", "which was not reached", "index.html"] {
        assert!(run.contains(phrase), "{phrase}");
    }
}

#[test]
fn adding_a_seed_repeats_no_finished_run() {
    let folder = study();
    std::fs::write(folder.path().join("in/study.toml"), STUDY.replace("seed = [1, 2]", "")).unwrap();
    let trained = |options: &str| {
        sweep(folder.path(), &format!("--vary period=4 {options}"), 0).matches(": done;").count()
    };
    assert_eq!(trained("--out s"), 2);
    assert_eq!(trained("--out s --vary seed=1,2"), 2);
    assert_eq!(trained("--out s --vary seed=3"), 2);
    let all = "--vary seed=1,2,3,4";
    let shards = std::thread::scope(|scope| {
        let start = |shard| scope.spawn(move || trained(&format!("--out s {all} --shard {shard}/2")));
        [1, 2].map(start).map(|shard| shard.join().unwrap())
    });
    assert_eq!((shards, trained(&format!("--out s {all}"))), ([0, 2], 0));
    assert_eq!(trained(&format!("--out fresh {all}")), 8);
    let read = |name: &str| std::fs::read(folder.path().join(name)).unwrap();
    for file in ["sweep.csv", "curves.csv", "0004/final-model/model.safetensors"] {
        assert!(read(&format!("s/{file}")) == read(&format!("fresh/{file}")), "{file}");
    }
    assert_eq!(trained("--out merged --vary seed=4,2 --merge s"), 0);
}

#[test]
fn a_run_is_repeated_when_the_code_or_its_dataset_has_changed() {
    let folder = study();
    let options = "--out s --vary method=muloco --vary period=4 --vary seed=1";
    sweep(folder.path(), options, 0);
    std::fs::write(folder.path().join("s/0000/fingerprint.txt"), "that of other code").unwrap();
    assert!(sweep(folder.path(), options, 0).contains("done; 1 of 1 runs"));
    assert!(sweep(folder.path(), options, 0).contains("1 of 1 runs are already complete"));
    std::fs::write(folder.path().join("in/text.txt"), &TINY_SHAKESPEARE[1_000..2_000]).unwrap();
    assert!(!sweep(folder.path(), options, 0).contains("already complete"));
    assert!(sweep(folder.path(), "--shard 0/2", 2).contains("I from 1 to N"));
}

#[test]
fn a_sweep_warns_about_a_field_without_effect_and_about_results_older_than_the_program() {
    let folder = study();
    let options =
        "--out s --vary method=muloco --vary period=4 --vary seed=1,2 --vary session.method.co2.beta=0.1,0.2";
    let err = sweep(folder.path(), options, 0);
    assert!(err.contains("all values of session.method.co2.beta gave the same results"), "{err}");
    assert!(!err.contains("all values of seed") && !err.contains("older than"), "{err}");
    let settings = std::fs::File::options().write(true).open(folder.path().join("s/0000/settings.json"));
    settings.unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(sweep(folder.path(), options, 0).contains("older than this program"));
}

#[test]
fn the_loss_of_a_cost_model_is_not_plotted() {
    let folder = study();
    let cost = STUDY.replace(
        "model = \"gpt:1-1-8-4\"\ndata = \"text.txt\"",
        "cost-model = { parameters = 9000, loss = [[0, 5.0]] }",
    );
    let options = "--out s --vary period=4 --vary seed=1";
    sweep(folder.path(), options, 0);
    std::fs::write(folder.path().join("in/study.toml"), cost).unwrap();
    sweep(folder.path(), options, 0);
    let has = |name: &str| folder.path().join("s").join(name).exists();
    assert!(has("tokens-time.svg") && !has("loss-time.svg"));
    assert!(
        !std::fs::read_to_string(folder.path().join("s/index.html")).unwrap().contains("validation loss")
    );
}

#[test]
fn every_value_of_the_example_studies_is_valid() {
    let entries = Path::new(env!("CARGO_MANIFEST_DIR")).join("studies").read_dir().unwrap();
    for file in entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        let text = Scenario::text(&file).unwrap();
        let table: toml::Table = toml::from_str(&text).unwrap();
        for (field, values) in table["sweep"].as_table().unwrap() {
            for value in values.as_array().unwrap() {
                let text = Scenario::vary(&text, field, &value.to_string()).unwrap();
                Scenario::parse(&text)
                    .unwrap()
                    .plan()
                    .unwrap_or_else(|error| panic!("{field} = {value}: {error}"));
            }
        }
    }
}
