//! Every flag of `new` is honoured or refused, whatever the session starts from.  `--seed` does what it says.

use std::path::Path;
use std::process::Command;

use driftless_compute::TINY_SHAKESPEARE;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_tests::peers::program::{Outcome, path};
use serde_json::json;
use tempfile::TempDir;

use crate::adapters::write_model;

const NODE: &str = "--no-upnp --listen 127.0.0.1:0 --device cpu --threads 1";
const TEXT: &str = "--model gpt:1-1-8-8 --data a.txt";
const TABLE: &str = "--model mlp:4 --data a.csv --missing fill";

/// A folder with inputs for every source, in which commands run.
struct Inputs(TempDir);

impl Inputs {
    fn new() -> Inputs {
        let inputs = Inputs(tempfile::tempdir().unwrap());
        inputs.write("a.txt", &TINY_SHAKESPEARE[..6000]);
        inputs.write("b.txt", &TINY_SHAKESPEARE[6000..12_000]);
        let row = |at: usize| {
            let (site, outcome) = (["x", "z"][at % 2], ["well", "ill", "gone"][at % 7 % 3]);
            format!("{}.5,{},{},{site},{},{outcome}\n", at * 37 % 101, at % 5, 1000 + at, at / 2)
        };
        for (name, rows) in [("a.csv", 0..120), ("b.csv", 50..200)] {
            inputs.write(
                name,
                format!("dose,stage,id,site,family,outcome\n{}", rows.map(row).collect::<String>()),
            );
        }
        inputs
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), content).unwrap();
    }

    fn run(&self, dir: &str, line: &str) -> Outcome {
        Outcome::of(
            Command::new(path())
                .current_dir(self.0.path())
                .args(["--dir", dir])
                .args(line.split_whitespace()),
        )
    }

    fn print(&self, flags: &str) -> Outcome {
        self.run("D", &format!("new x --print-manifest {flags}"))
    }

    /// Writes a printed manifest without these fields and tables.
    fn save_manifest(&self, name: &str, flags: &str, without: &[&str]) {
        let mut manifest: toml::Table = self.print(flags).done().parse().unwrap();
        manifest.retain(|key, _| !without.contains(&key));
        self.write(name, manifest.to_string());
    }

    /// The flags of every kind of source, and of its private form where that is built differently.
    fn sources(&self) -> Vec<String> {
        let model = self.0.path().join("model");
        std::fs::create_dir(&model).unwrap();
        write_model(&model);
        let tokenizer = std::fs::read_to_string(model.join("tokenizer.json")).unwrap();
        self.write("other.json", tokenizer.replace("\"w7\"", "\"the\""));
        let header = json!({ "w": { "dtype": "F32", "shape": [64], "data_offsets": [0, 256] } }).to_string();
        self.write(
            "w.safetensors",
            [&(header.len() as u64).to_le_bytes(), header.as_bytes(), &[0; 256]].concat(),
        );
        let schema = self.print(&format!("{TABLE} --ignore dose")).done().parse::<toml::Table>().unwrap();
        self.write("schema.toml", toml::to_string(&schema["data"]["table"]["schema"]).unwrap());
        self.save_manifest("whole.toml", TEXT, &[]);
        self.save_manifest("text.toml", TEXT, &["rules", "seed", "data"]);
        self.save_manifest("table.toml", TABLE, &["rules", "seed", "data"]);
        self.save_manifest("sites.toml", &format!("{TABLE} --private"), &[]);
        for (name, flags) in [("texts", TEXT), ("sites", &format!("{TABLE} --private --min-sites 1"))] {
            self.run("D", &format!("new {name} {flags} --period 2 --stop-at 200 {NODE}")).done();
        }
        let script = "--tensors w.safetensors --dataset-size 100000 --batch 4";
        [
            TEXT,
            &format!("{TEXT} --private"),
            TABLE,
            &format!("{TABLE} --private"),
            "--model linear --data a.csv --private",
            "--from model --data a.txt",
            "--from texts --stop-at 90000",
            "--from sites --stop-at 90000 --private",
            script,
            &format!("{script} --private"),
            "--manifest whole.toml --data a.txt",
            "--manifest text.toml --data a.txt",
            "--manifest table.toml --data a.csv",
            "--manifest sites.toml --data a.csv --private",
        ]
        .map(String::from)
        .into()
    }
}

/// A value for each flag that differs from its default. Some follow other flags that they need, after a `|`.
const SAMPLES: &[&str] = &[
    "--data b.txt",
    "--model linear",
    "--from model",
    "--best",
    "--latest",
    "--height 1",
    "--lora 2",
    "--epochs 7",
    "--open",
    "--method co2",
    "--period 17",
    "--codec int5",
    "--aggregation radial-directional",
    "--pacing decoupled",
    "--tokens 77777",
    "--stop-at 88888",
    "--forever",
    "--learning-rate 0.0123",
    "--batch 3",
    "--method ef21 | --gamma 0.125",
    "--method fedavg | --proximal 0.125",
    "--seed 2",
    "--context 16",
    "--lora | --base-bits 8",
    "--tokenizer other.json",
    "--column nothing",
    "--validation 30%",
    "--private",
    "--label site",
    "--classes other",
    "--schema schema.toml",
    "--missing drop",
    "--balance",
    "--ignore dose",
    "--categorical stage",
    "--numeric id",
    "--group family",
    "--one-vs-rest ill",
    "--time none",
    "--time dose | --event outcome=ill",
    "--reference outcome=well",
    "--sheet other",
    "--private | --rename dose=amount",
    "--private | --map outcome:ill=sick",
    "--equal-weights",
    "--min-sites 5",
    "--secure-aggregation",
    "--private --min-sites 3 | --no-secure-aggregation",
    "--encoding utf-16le",
    "--accept-values",
    "--peers 9",
    "--peer-up 3Mbit",
    "--peer-down 3Mbit",
    "--voter-up 3Mbit",
    "--voter-down 3Mbit",
    "--steps-per-second 3",
    "--tokens-per-second 3000",
    "--latency 300",
    "--spread 3",
    "--committee sole-voter",
    "--max-voters 5",
    "--manifest whole.toml",
    "--dataset-size 100000 --batch 4 | --tensors w.safetensors",
    "--dataset-size 77",
    "--group-size 2",
    "--outer-learning-rate 0.5",
    "--outer-momentum 0.25",
    "--no-drift-correction",
    "--no-rate-scaling",
    "--maximize dice",
    "--minimize error",
    "--patience 3",
];

/// These set up the node or the command, and no source sees them.
fn is_about_the_node(flag: &clap::Arg) -> bool {
    let heading = flag.get_help_heading().unwrap_or_default();
    ["Network", "Compute and storage", "PyTorch", "Differential privacy"].contains(&heading)
        || flag.is_hide_set()
        || ["name", "print_manifest", "force"].contains(&flag.get_id().as_str())
}

/// A sample's other flags, its own flag, and that with its value.
fn parts(sample: &str) -> (&str, &str, &str) {
    let (needed, own) = sample.split_once(" | ").unwrap_or(("", sample));
    (needed, own.split(' ').next().unwrap(), own)
}

#[test]
fn every_flag_has_a_sample() {
    let program = driftless::command();
    for flag in
        program.find_subcommand("new").unwrap().get_arguments().filter(|flag| !is_about_the_node(flag))
    {
        let name = format!("--{}", flag.get_long().unwrap());
        assert!(SAMPLES.iter().any(|sample| parts(sample).1 == name), "add {name} to the samples");
    }
}

/// The manifest and the notes, without the lines that are random in a successor session.
fn stable(outcome: &Outcome) -> Vec<&str> {
    let is_random = |line: &&str| line.starts_with("nonce") || line.starts_with("genesis");
    outcome.stdout.lines().chain(outcome.stderr.lines()).filter(|line| !is_random(line)).collect()
}

#[test]
fn every_flag_is_honoured_or_refused_with_every_source() {
    let (inputs, mut ignored, mut honoured) = (Inputs::new(), Vec::new(), Vec::new());
    for mut source in inputs.sources() {
        if inputs.print(&format!("{source} --seed 1")).code == Some(0) {
            source += " --seed 1";
        }
        let usual = inputs.print(&source);
        assert_eq!(usual.code, Some(0), "{source}: {usual:?}");
        assert_eq!(stable(&usual), stable(&inputs.print(&source)), "{source} is not repeatable");
        for (needed, flag, own) in SAMPLES.iter().map(|sample| parts(sample)) {
            if source.contains(own) {
                continue;
            }
            // The flag replaces the source's own value for it.
            let mut words: Vec<&str> = source.split(' ').collect();
            if let Some(at) = words.iter().position(|word| *word == flag) {
                words.drain(at..at + 2);
            }
            let with_needed = (!needed.is_empty()).then(|| inputs.print(&format!("{source} {needed}")));
            let (before, after) = (
                with_needed.as_ref().unwrap_or(&usual),
                inputs.print(&format!("{} {needed} {own}", words.join(" "))),
            );
            assert!(!after.stderr.contains("panicked"), "{source} {own}: {after:?}");
            // A site's own files, and the sheet that it reads of them, are not part of the manifest.
            let is_local =
                ["--data", "--sheet", "--encoding"].contains(&flag) && source.contains("--private");
            // These samples are what the source gets anyway. Other tests show their effects.
            let is_usual =
                ["--latest", "--accept-values", "--no-secure-aggregation", "--time"].contains(&flag);
            match after.code {
                Some(0) if stable(before) == stable(&after) && !is_local && !is_usual => {
                    ignored.push(format!("{own} with {source}"));
                }
                Some(0) => honoured.push(flag),
                code => assert!(
                    matches!(code, Some(1 | 2)) && after.stdout.is_empty(),
                    "{source} {own}: {after:?}"
                ),
            }
        }
    }
    assert!(ignored.is_empty(), "ignored:\n{}", ignored.join("\n"));
    // These samples choose another source, or name something that the files lack.
    let always_refused = ["--column", "--encoding", "--sheet", "--tensors", "--manifest", "--from"];
    for (_, flag, _) in SAMPLES.iter().map(|sample| parts(sample)) {
        assert!(honoured.contains(&flag) || always_refused.contains(&flag), "no source honours {flag}");
    }
}

#[test]
fn a_refusal_names_the_flag() {
    let inputs = Inputs::new();
    inputs.save_manifest("whole.toml", TEXT, &[]);
    for (source, flag) in [
        ("--data a.csv", "--tokenizer missing.json"),
        (TEXT, "--label outcome"),
        ("--manifest whole.toml --data a.txt", "--min-sites 3"),
        ("--manifest whole.toml --data a.txt", "--seed 1"),
        ("--manifest whole.toml --data a.txt", "--balance"),
        ("--manifest whole.toml --data a.txt", "--committee elected"),
    ] {
        let expected = format!("{} cannot be used here", parts(flag).1);
        inputs.print(&format!("{source} {flag}")).refused(2, &[&expected]);
    }
}

#[test]
fn table_flags_may_repeat_a_manifest_or_a_parent_but_not_contradict_it() {
    let inputs = Inputs::new();
    let flags = "--label outcome --missing fill --balance --ignore id --categorical stage --numeric dose --group family \
                 --one-vs-rest ill --equal-weights --min-sites 1";
    inputs.save_manifest("sites.toml", &format!("--data a.csv --private {flags}"), &[]);
    inputs
        .run("D", &format!("new sites --data a.csv --private {flags} --period 2 --stop-at 200 {NODE}"))
        .done();
    for source in ["--manifest sites.toml --data a.csv --private", "--from sites --stop-at 90000 --private"] {
        let [plain, repeated] = ["", flags]
            .map(|flags| Manifest::from_toml(&inputs.print(&format!("{source} {flags}")).done()).unwrap());
        assert_eq!((repeated.required_members(), &repeated.data), (plain.required_members(), &plain.data));
        inputs.write("schema.toml", toml::to_string(plain.data.schema().unwrap()).unwrap());
        inputs.print(&format!("{source} --schema schema.toml")).done();
        for other in [
            "--label site",
            "--missing drop",
            "--ignore Dose",
            "--categorical dose",
            "--numeric stage",
            "--group id",
            "--one-vs-rest well",
            "--classes other",
            "--min-sites 3",
        ] {
            inputs.print(&format!("{source} {other}")).refused(2, &[parts(other).1, "another value"]);
        }
    }
}

#[test]
fn an_unused_hint_is_a_warning() {
    let inputs = Inputs::new();
    let flags = format!("{TABLE} --private --method fedcompass --seed 1");
    let hinted = inputs.print(&format!("{flags} --peer-up 100kbit --steps-per-second 3"));
    assert!(hinted.stderr.contains("warning: --peer-up changes no setting"), "{hinted:?}");
    assert_eq!(
        stable(&Outcome { stderr: String::new(), ..hinted }),
        stable(&Outcome { stderr: String::new(), ..inputs.print(&flags) })
    );
}

#[test]
fn a_lone_peer_ends_with_the_same_parameters_from_the_same_seed() {
    let inputs = Inputs::new();
    for (kind, flags) in [
        ("text", "--model gpt:2-2-16-16 --data a.txt --period 4 --stop-at 30000"),
        ("table", &format!("{TABLE} --period 4 --stop-at 9000")),
    ] {
        // The second run is slowed down, so that its certificates arrive at other steps.
        let [first, second, other] = [(1, 0), (1, 3000), (2, 0)].map(|(seed, micros)| {
            let dir = format!("{kind}-{seed}-{micros}");
            inputs.run(&dir, &format!("new x {flags} --seed {seed} --least-step {micros} {NODE}")).done();
            inputs.run(&dir, &format!("export --out {dir}-model")).done();
            std::fs::read(inputs.0.path().join(dir + "-model").join("model.safetensors")).unwrap()
        });
        assert!(first == second && first != other, "{kind}");
    }
}

#[test]
fn a_repeated_seed_gives_another_session() {
    let inputs = Inputs::new();
    let ids = [(); 2].map(|()| {
        inputs.run("D", &format!("new x {TEXT} --seed 1 --period 2 --stop-at 1 {NODE}")).done();
        let session = inputs.0.path().join("D/sessions").read_dir().unwrap().next().unwrap().unwrap();
        std::fs::remove_dir_all(session.path()).unwrap();
        session.file_name()
    });
    assert_ne!(ids[0], ids[1]);
}

#[test]
fn a_manifest_file_with_older_rules_gets_the_current_ones() {
    let inputs = Inputs::new();
    inputs.save_manifest("text.toml", &format!("{TEXT} --method muloco"), &["extensions"]);
    inputs.save_manifest("table.toml", TABLE, &["extensions"]);
    for (name, data, rules, is_old_table) in [
        ("text", "a.txt", 4, false),
        ("text", "a.txt", 7, false),
        ("table", "a.csv", 5, true),
        ("table", "a.csv", 6, false),
    ] {
        let text = std::fs::read_to_string(inputs.0.path().join(format!("{name}.toml"))).unwrap();
        inputs.write("old.toml", text.replace("rules = 7", &format!("rules = {rules}")));
        let printed = inputs.print(&format!("--manifest old.toml --data {data}"));
        assert_eq!(printed.stderr.contains("every new session has rules 7"), rules < 7, "{printed:?}");
        let manifest = Manifest::from_toml(&printed.done()).unwrap();
        assert_eq!((manifest.rules, manifest.old_table_reading), (7, is_old_table));
        assert!(manifest.features().recovery && manifest.features().revokes_reading());
    }
}

#[test]
fn a_new_invited_session_is_public_only_if_its_manifest_file_says_so() {
    let inputs = Inputs::new();
    inputs.save_manifest("whole.toml", TABLE, &[]);
    inputs.save_manifest("old.toml", TABLE, &["extensions"]);
    let old = std::fs::read_to_string(inputs.0.path().join("old.toml")).unwrap();
    inputs.write("public.toml", format!("{old}\n[extensions.invited_readers]\nvalue = false"));
    for (flags, expected) in [
        (TEXT, (false, false)),
        ("--data a.csv --open", (true, false)),
        ("--data a.csv --manifest whole.toml", (false, false)),
        ("--data a.csv --manifest old.toml", (false, false)),
        ("--data a.csv --manifest public.toml", (true, true)),
    ] {
        let printed = inputs.print(flags);
        let warns = printed.stderr.contains("needed only to train");
        assert_eq!(
            (Manifest::from_toml(&printed.done()).unwrap().features().is_public(), warns),
            expected,
            "{flags}"
        );
    }
}

#[test]
fn a_successor_stays_closed_and_keeps_learning() {
    let inputs = Inputs::new();
    let successor =
        |flags: &str| Manifest::from_toml(&inputs.print(&format!("--from {flags}")).done()).unwrap();
    let key = inputs.run("D", "identity --json").object()["key"].as_str().unwrap().to_owned();
    for (name, committee, is_closed) in
        [("public", "elected", false), ("sole", "sole-voter", true), ("named", &format!("named:{key}"), true)]
    {
        inputs
            .run("D", &format!("new {name} {TEXT} --committee {committee} --period 2 --stop-at 200 {NODE}"))
            .done();
        let features = successor(&format!("{name} --stop-at 1M")).features();
        assert_eq!((features.closed, features.is_public()), (is_closed, false), "{name}");
    }
    assert!(successor("sole --stop-at 1M --committee elected").features().invited_readers);
    let last_rates = ["--stop-at 1M", "--stop-at 2M --tokens 1M", "--forever"]
        .map(|end| successor(&format!("public {end}")).training.final_share);
    assert_eq!(last_rates, [0.0, 0.25, 0.25]);
}

#[test]
fn folders_under_rules_6_and_7_are_verified_and_continued() {
    // The digest and the loss are as the release that created the folder printed them.
    for (name, end, digest, loss) in [
        (
            "rules-6-table",
            "--stop-at 4000",
            "83f28350574740e1f9ca450a4a50827975489c381ff7ff18b28ad64800ebb4f7",
            0.655_321_52,
        ),
        (
            "rules-7-text",
            "--stop-at 30000 --tokens 30000",
            "0f6262486981ee3738e331f46346e6d751b3f02eae3c9226b1d5bc826e6732ba",
            3.216_597_35,
        ),
        (
            "rules-7-rollback",
            "--stop-at 12000 --tokens 12000",
            "a429d90b4c176fe6be90d52292118a14bb577a67a5e2f4341627462658c3d38d",
            5.190_055_79,
        ),
        (
            "rules-7-planned-link",
            "--stop-at 12000 --tokens 12000",
            "8fe8e6089b22bed55aada589cae37e0339a13d329a2861276b9f71bdcd769369",
            3.131_814_16,
        ),
    ] {
        let (inputs, old) = (Inputs::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(name));
        assert!(
            Command::new("cp")
                .arg("-r")
                .args([&old, &inputs.0.path().join("old")])
                .status()
                .unwrap()
                .success()
        );
        inputs.run("D", "verify old --replay").done();
        let evaluated = inputs.run("D", "eval old --json").object();
        assert_eq!(evaluated["digest"], digest);
        assert!((evaluated["loss"].as_f64().unwrap() - loss).abs() < 1e-6, "{evaluated}");
        if name == "rules-7-rollback" {
            let best = "a622346d853bbb3471b74ad0b8ce176f50fefcd3363e71cb6b588558934e3d54";
            assert_eq!(inputs.run("D", "eval old --height 1 --json").object()["digest"], best);
            // The stored best state is that one, with a loss of 5.76.
            assert_eq!(inputs.run("D", "eval old --best --json").object()["digest"], digest);
        }
        let next = inputs.run("D", &format!("new next --from old {end} {NODE}"));
        next.done();
        assert!(inputs.run("D", "eval next --json").object()["loss"].as_f64().unwrap() < loss);
    }
}
