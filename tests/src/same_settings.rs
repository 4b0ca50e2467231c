//! `plan`, `new` and the simulator describe the same session, and a flag pins only its own value.

use std::process::Command;

use driftless_compute::TINY_SHAKESPEARE;
use driftless_protocol::agreed::manifest::{Manifest, Optimizer, SignedManifest};
use driftless_protocol::method::MethodName;
use driftless_protocol::method::fedcompass::LeastSteps;
use driftless_sim::random::Random;
use driftless_sim::scenario::Scenario;
use driftless_tests::peers::program::{Outcome, path};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::adapters::write_model;

fn inputs() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("a.txt"), &TINY_SHAKESPEARE[..100_000]).unwrap();
    // The larger table gets bins. With both, the L2 penalty is at its cap, whether a site has all rows or a part of them.
    for (name, rows) in [("a.csv", 700), ("few.csv", 30)] {
        let row = |at: usize| format!("{}.5,{}.25,{}\n", at * 37 % 101, at * 11 % 53, ["yes", "no"][at % 2]);
        std::fs::write(
            folder.path().join(name),
            format!("x,z,label\n{}", (0..rows).map(row).collect::<String>()),
        )
        .unwrap();
    }
    std::fs::create_dir(folder.path().join("model")).unwrap();
    write_model(&folder.path().join("model"));
    folder
}

fn run(folder: &TempDir, line: &str) -> Outcome {
    Outcome::of(
        Command::new(path()).current_dir(folder.path()).args(["--dir", "node"]).args(line.split_whitespace()),
    )
}

/// The manifest that `new` creates for the text, and its notes.
fn created(folder: &TempDir, flags: &str) -> (Manifest, String) {
    printed(folder, &format!("--data a.txt {flags}"))
}

fn printed(folder: &TempDir, flags: &str) -> (Manifest, String) {
    let outcome = run(folder, &format!("new x --print-manifest {flags}"));
    let notes = outcome.stderr.clone();
    (Manifest::from_toml(&outcome.done()).unwrap(), notes)
}

/// All settings that do not depend on a key, a seed or a file.
fn settings(manifest: &Manifest) -> Value {
    let mut fields = json!(manifest);
    for name in ["name", "seed", "genesis", "origin", "tokenizer", "committee"] {
        fields[name] = Value::Null;
    }
    fields["admission"] = json!(fields["admission"] == "open");
    fields["extensions"]["owner"] = json!(manifest.owner.is_some());
    // The node enforces this, and the simulator has no uninvited peers.
    fields["extensions"]["invited_readers"] = Value::Null;
    fields["extensions"]["revocable_readers"] = Value::Null;
    // Only the node knows whether its paths are direct.
    fields["extensions"]["voters_resign"] = Value::Null;
    // The simulator reads a table as rules 5 do, and splits one table into all sites.
    fields["extensions"]["strict_reading"] = Value::Null;
    fields["extensions"]["names_best"] = Value::Null;
    if let Some(rows) = fields.pointer_mut("/method/fedadam/rows") {
        *rows = Value::Null;
    }
    fields["data"] = json!((manifest.data.is_private(), manifest.data.site_settings()));
    fields
}

/// Each kind of source: its flags, its fields in a scenario, its dataset, whether that is private, and its default method.
const SOURCES: [(&str, &str, &str, bool, &str); 9] = [
    ("--model gpt:4-2-32-32", "model = 'gpt:4-2-32-32'", "a.txt", false, "tern-loco"),
    ("--model llama:tiny --period 9", "model = 'llama:tiny'\nperiod = 9", "a.txt", false, "tern-loco"),
    ("--from ./model --context 16", "from = 'model'\ncontext = 16", "a.txt", false, "tern-loco"),
    (
        "--from ./model --context 16 --lora 4",
        "from = 'model'\ncontext = 16\nlora = 4",
        "a.txt",
        false,
        "tern-loco",
    ),
    ("--model gpt:2-2-32-32", "model = 'gpt:2-2-32-32'", "a.txt", true, "muloco"),
    (
        "--from ./model --context 16 --lora 4",
        "from = 'model'\ncontext = 16\nlora = 4",
        "a.txt",
        true,
        "streaming-diloco",
    ),
    ("--model mlp", "model = 'mlp'", "a.csv", false, "muloco"),
    ("--model mlp", "model = 'mlp'", "a.csv", true, "fedadam"),
    ("--model linear", "model = 'linear'", "few.csv", true, "fedavg"),
];

/// Checks that `plan` with these flags reports the settings of a manifest.
fn assert_planned(folder: &TempDir, flags: &str, new: &Manifest) {
    let plan: Value =
        run(folder, &format!("--json plan {flags}")).stdout.lines().next().unwrap().parse().unwrap();
    let (method, aggregation) = (&new.method, new.combine.to_string());
    let created =
        json!([new.training.batch, method.period(), method.fragments(), method.encoding(), aggregation]);
    let planned = ["batch", "period", "streams", "codec", "aggregation"].map(|name| &plan[name]);
    assert_eq!(json!(planned), created, "{flags}");
}

#[test]
fn all_three_give_the_same_settings_for_every_method_and_source() {
    let (folder, mut random) = (inputs(), Random::new(1, "forecasts"));
    for (index, (source, fields, data, is_private, default)) in SOURCES.into_iter().enumerate() {
        // A named method has a forecast with every second source. The largest model would only take time.
        let named =
            MethodName::ALL.into_iter().zip(index..).filter(|(name, _)| is_private || !name.is_for_sites());
        let named =
            named.filter(|_| !source.contains(":tiny")).map(|(name, turn)| (name.as_str(), turn % 2 == 0));
        for (method, has_forecast) in named.chain([("auto", false), ("auto", true)]) {
            let peers = if has_forecast { 2 + random.below(19) } else { 4 };
            let (tokens, speed, up) =
                (1_000_000 << random.below(4), 2000 << random.below(4), 2 + random.below(30));
            let only = |applies: bool, text: &str| if applies { text.to_owned() } else { String::new() };
            let forecast = only(
                has_forecast,
                &format!("--peers {peers} --tokens-per-second {speed} --peer-up {up}Mbit"),
            );
            let flags = format!(
                "{source} {} {forecast} {}",
                only(method != "auto", &format!("--method {method}")),
                only(is_private, "--private --min-sites 1")
            );
            let (new, _) = printed(&folder, &format!("{flags} --data {data} --stop-at {tokens}"));

            // In a scenario, the name of the default method means its bare preset.
            let method = if method == default { "auto" } else { method };
            let peer = format!("tokens-per-second = {speed}.0\nup = '{up}Mbit'\ndown = '100Mbit'");
            let scenario = format!(
                "name = 'x'\n{fields}\ndata = '{data}'\nmethod = '{method}'\ntokens = {tokens}\nreal-costs = true\n\
                 forecast = {has_forecast}\n{}\n{}\n[network]\nlatency = '25ms'\n\
                 [[peers]]\nrole = 'voter'\n{peer}\n[[peers]]\ncount = {}\nrole = 'candidate'\n{peer}",
                only(is_private, "split = 'iid'"),
                only(method != "fedcompass", "committee = 'elected'"),
                peers - 1,
            );
            let simulated =
                Scenario::parse(&scenario).unwrap().located_at(&folder.path().join("x.toml")).plan().unwrap();
            assert_eq!(settings(&simulated.setup.manifest), settings(&new), "{flags}");

            if data == "a.txt" && !is_private {
                assert_planned(&folder, &format!("{flags} --tokens {tokens}"), &new);
            } else if method == "auto" {
                assert_planned(&folder, &format!("{flags} --data {data} --stop-at {tokens}"), &new);
            }
        }
    }
}

#[test]
fn a_demo_runs_the_session_of_new() {
    let (folder, flags) = (inputs(), "--model gpt:2-2-16-16 --peers 1 --seed 1");
    run(&folder, &format!("demo --data a.txt {flags} --tokens 2000")).done();
    let demo =
        SignedManifest::from_bytes(&std::fs::read(folder.path().join("node/manifest")).unwrap()).unwrap();
    let voter = demo.manifest().committee.initial_seats()[0];
    let (new, _) = created(&folder, &format!("{flags} --stop-at 2000 --committee named:{voter}"));
    assert_eq!(settings(demo.manifest()), settings(&Manifest { nonce: demo.manifest().nonce, ..new }));
}

#[test]
fn the_outer_step_can_be_given_for_every_model() {
    let (folder, outer) = (inputs(), "--outer-learning-rate 0.5 --outer-momentum 0.25");
    for task in ["a.txt", "a.txt --from model --private", "a.txt --method diloco", "a.csv --private"] {
        let (mut manifest, _) = printed(&folder, &format!("--data {task} {outer}"));
        assert_eq!(manifest.method.nesterov_mut(), Some((&mut 0.5, &mut 0.25)), "{task}");
    }
    run(&folder, &format!("new x --data a.txt --method tern-loco {outer}")).refused(2, &["apply only to"]);
}

/// Checks that the learning rate, batch size, codec and aggregation that `new` chooses change nothing as flags.
fn assert_repeatable(folder: &TempDir, flags: &str) {
    let (usual, _) = printed(folder, flags);
    for repeated in [
        format!("--learning-rate {}", usual.training.learning_rate),
        format!("--batch {}", usual.training.batch),
        format!("--codec {}", usual.method.encoding()),
        format!("--aggregation {}", usual.combine),
    ] {
        let (pinned, notes) = printed(folder, &format!("{flags} {repeated}"));
        assert_eq!(settings(&pinned), settings(&usual), "{flags} {repeated}");
        assert!(!notes.contains("may learn little"), "{notes}");
    }
}

#[test]
fn a_method_that_does_not_suit_the_task_gets_a_note() {
    let folder = inputs();
    for (method, suited, unsuited) in [
        ("ef21", "a.csv --model linear", "a.txt --from model"),
        ("spsa", "a.txt --from model", "a.txt --model gpt:1-2-16-16"),
        ("co2", "a.txt --model gpt:1-2-16-16", "a.csv --model linear"),
        ("fedcompass --private", "a.csv --model linear", "a.txt --model gpt:1-2-16-16"),
    ] {
        for task in [suited, unsuited] {
            let (_, notes) = printed(&folder, &format!("--method {method} --data {task}"));
            assert_eq!(notes.contains("Leave out --method"), task == unsuited, "{method}, {task}: {notes}");
        }
    }
}

#[test]
fn co2_and_fedcompass_are_adapted_to_late_updates() {
    let folder = inputs();
    for (flags, expected) in [
        ("co2", (0.008, 0.16, Some(0.5), None)),
        ("co2 --learning-rate 0.00123", (0.00123, 0.16, Some(0.5), None)),
        ("fedcompass --private --period 20", (0.008, 0.16, Some(0.5), Some((1.0, LeastSteps::Steps(4))))),
    ] {
        let (new, _) = created(&folder, &format!("--model gpt:1-2-16-16 --method {flags}"));
        let scheduler = new.method.fedcompass().map(|method| (method.alpha, method.least_steps));
        assert_eq!((new.training.learning_rate, new.init_scale, new.beta1, scheduler), expected, "{flags}");
    }
}

#[test]
fn repeating_a_setting_of_a_table_changes_nothing() {
    let folder = inputs();
    for flags in [
        "",
        "--private",
        "--private --model mlp",
        "--private --model linear --method fedavg",
        "--private --model mlp --method fedavg",
    ] {
        assert_repeatable(&folder, &format!("--data a.csv --seed 1 {flags}"));
    }
}

#[test]
fn sites_keep_sgd_at_a_rate_that_suits_adamw_and_are_warned() {
    let (manifest, notes) =
        printed(&inputs(), "--data a.csv --private --method fedavg --learning-rate 0.001");
    assert_eq!((manifest.training.optimizer, manifest.training.learning_rate), (Optimizer::Sgd, 0.001));
    assert!(notes.contains("warning: the model may learn little at a learning rate of 0.001"), "{notes}");
}

#[test]
fn a_successor_keeps_repeated_settings_and_takes_another_link() {
    let folder = inputs();
    let node = "--no-upnp --listen 127.0.0.1:0 --device cpu --threads 1";
    run(
        &folder,
        &format!(
            "new first --data a.txt --model gpt:1-1-8-8 --aggregation encoded-mean --stop-at 200 {node}"
        ),
    )
    .done();
    let next = "--from first --stop-at 1G";
    assert_repeatable(&folder, next);
    for (flags, expected) in [
        ("", Some((2_500_000, 12_500_000))),
        ("--peer-up 8Mbit", Some((1_000_000, 12_500_000))),
        ("--peer-down 16Mbit", Some((2_500_000, 2_000_000))),
        ("--peer-up unlimited", None),
    ] {
        let link = printed(&folder, &format!("{next} {flags}")).0.planned_link;
        assert_eq!(link.map(|link| (link.up, link.down)), expected, "{flags}");
    }
    // Links of half the planned bandwidth are admitted.
    assert_eq!(printed(&folder, &format!("{next} --peer-up 80kbit")).0.slowest_link, 5_000);
}

#[test]
fn the_default_run_makes_four_passes_over_a_small_text_and_a_longer_one_is_warned_of() {
    let folder = inputs();
    let (manifest, notes) = created(&folder, "--model gpt:tiny");
    // A tenth of the text is held out, and an epoch has whole windows of 64 tokens.
    assert!((4 * (90_000 - 128)..=4 * 90_000).contains(&manifest.stop_at.unwrap()), "{:?}", manifest.stop_at);
    assert!(
        notes.contains("4.000 passes") && notes.contains("times as soon as one tuned machine"),
        "{notes}"
    );
    let (_, notes) = created(&folder, "--model gpt:tiny --tokens 9M");
    assert!(notes.contains("warning: the run has 9000000 tokens") && notes.contains("memorize"), "{notes}");
}

#[test]
fn rounds_are_set_by_time_unless_the_data_is_private_or_their_steps_are_given() {
    let folder = inputs();
    for (flags, is_timed) in [
        ("", true),
        ("--from ./model --lora", true),
        ("--period 8", false),
        ("--pacing uniform", false),
        ("--private", false),
    ] {
        assert_eq!(created(&folder, flags).0.features().timed_rounds.is_some(), is_timed, "{flags}");
    }
    assert!(!created(&folder, "--open").0.features().full_weights);
    assert_eq!(created(&folder, "--min-members 3").0.required_members(), 3);
}

#[test]
fn the_baselines_have_names_for_every_model_and_an_edited_manifest_keeps_its_steps() {
    let folder = inputs();
    for task in
        ["--data a.txt", "--data a.txt --peers 64", "--data a.csv --private", "--data a.txt --from model"]
    {
        for (name, period, eta, mu) in [("diloco --period 20", 20, 0.7, 0.9), ("synchronous", 1, 1.0, 0.0)] {
            let (manifest, _) = printed(&folder, &format!("{task} --force --method {name}"));
            let expected = json!({
                "fragments": 1, "period": period, "tau": 0, "alpha": 0.0, "eta": eta, "mu": mu, "codec": "f32", "max_overrun": "strict",
            });
            let found: Value = serde_json::to_string(&manifest.method).unwrap().parse().unwrap();
            assert_eq!(found["streaming-diloco"], expected, "{task} {name}");
            assert!(manifest.combine.encoding().is_none() && !manifest.keeps_steps);
        }
    }
    assert!(
        run(&folder, "new x --data a.txt --method synchronous --period 2").stderr.contains("leave it out")
    );
    let text = created(&folder, "--method diloco").0.to_toml().unwrap();
    std::fs::write(folder.path().join("edited.toml"), text.replace("\"strict\"", "\"slot\"")).unwrap();
    assert!(created(&folder, "--manifest edited.toml").0.keeps_steps);
}
