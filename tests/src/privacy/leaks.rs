//! Nothing about fewer than ten records reaches another site.

use std::path::Path;

use serde_json::{Value, json};

use super::{BUDGET, Site, await_phrase, labs};
use crate::adapters::write_model;

const NUMBER: f64 = 739_154.0;
const WORD: &str = "zellweger";

/// One patient has this `number` as an outlier, as the only dose and as the only titre, and a name and a diagnosis of their own.
fn planted(first: u64, number: f64) -> String {
    let row = |(at, row): (usize, &str)| match at {
        0 => format!("level,dose,titre,diagnosis,{row}\n"),
        1 | 2 => format!("{number},{number},{number},{WORD},{WORD}{row}\n"),
        _ => format!("{}.5,0,,{},{row}\n", at % 40, ["flu", "cold"][at % 2]),
    };
    labs(first..first + 200, 2, false).lines().enumerate().map(row).collect()
}

/// Fails if a file at or below this path has the word or the number, as text or as a float.
fn assert_clean(path: &Path) {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().for_each(|entry| assert_clean(&entry.unwrap().path()));
    }
    let bytes = if path.is_file() { std::fs::read(path).unwrap() } else { Vec::new() };
    // Four bytes, or six digits, would also occur by chance in signatures and hashes.
    let is_manifest = path.file_name().unwrap().to_string_lossy().starts_with("manifest");
    let short = is_manifest.then(|| (NUMBER as f32).to_le_bytes().to_vec());
    for secret in
        [WORD.into(), format!("{NUMBER}.").into_bytes(), NUMBER.to_le_bytes().into()].into_iter().chain(short)
    {
        assert!(
            !bytes.windows(secret.len()).any(|window| window == secret),
            "{} has {secret:?}",
            path.display()
        );
    }
}

#[test]
fn a_summary_and_a_manifest_do_not_depend_on_a_planted_value() {
    let site = Site::new();
    let shared = [NUMBER, 437.0].map(|number| {
        std::fs::write(&site.table, planted(0, number)).unwrap();
        site.run(&format!("summarize TABLE --group patient --out {}", site.file("a.toml"))).done();
        let manifest = site.run("new ward --data TABLE --private --group patient --missing fill --print-manifest --seed 1 --model mlp");
        std::fs::read_to_string(site.file("a.toml")).unwrap() + &manifest.done()
    });
    assert_eq!(shared[0], shared[1]);
    assert!(shared[0].contains("flu") && !shared[0].contains(WORD));
    std::fs::write(&site.table, planted(0, NUMBER)).unwrap();
    site.run(&format!("summarize TABLE --group patient --privacy-budget 8 --out {}", site.file("a.toml")))
        .done();
    assert_clean(Path::new(&site.file("a.toml")));
}

#[test]
fn no_kind_of_session_on_tables_stores_a_planted_value_at_another_site() {
    for (settings, flags) in [
        ("", ""),
        ("--method fedcompass", ""),
        ("--secure-aggregation", ""),
        ("", BUDGET),
        ("", "--privacy-budget 8 --privacy-unit site"),
    ] {
        let [creator, joiner] = [0, 200].map(|first| Site::with(&planted(first, NUMBER)));
        let other = Site::with(&planted(400, 0.0).replace(WORD, "flu"));
        let settings = format!("--group patient --missing fill --stop-at 2000 {settings}");
        creator.train_with(&[&joiner, &other], &settings, &format!("--keep-history {flags}"));
        assert_clean(&other.dir);
    }
}

#[test]
fn a_follower_gets_no_unused_column_of_a_shared_table() {
    let row = |(at, row): (usize, &str)| match at {
        0 => format!("surname,hiv,{row}\n"),
        _ => format!("{WORD}{at},{NUMBER}.{at},{WORD}{row}\n"),
    };
    let ward = Site::with(&labs(0..200, 2, false).lines().enumerate().map(row).collect::<String>());
    let mut creator = ward.start("new ward --data TABLE --ignore hiv --model linear --stop-at 1000M");
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    let follower = Site::new();
    let mut following = follower.start(&format!("join {invitation} --follow"));
    following.event("block");
    follower.stop(following);
    assert_clean(&follower.dir);

    // Its node has stopped before the end.
    let export = format!("export ward --out {}", follower.file("model"));
    follower.run(&export).refused(1, &["driftless run", "--height"]);
    follower.run(&format!("{export} --height {}", follower.last_line("verify ward")["height"])).done();
    assert!(std::fs::read_to_string(follower.file("model/README.md")).unwrap().contains("had not finished"));

    // Whoever has the whole table can still join with it.
    Site::new().start(&format!("join {invitation} --data {}", ward.table.display())).event("joined");
}

#[test]
fn a_follower_gets_no_unused_field_of_shared_texts_or_conversations() {
    let text = |at: usize| format!("The patient in bed {at} is well.");
    let records: [&dyn Fn(usize) -> Value; 3] = [
        &|at| json!({ "author": WORD, "text": text(at), "meta": { "ward": WORD } }),
        &|at| json!({ "prompt": text(at), "completion": "Good.", "reviewer": WORD }),
        &|at| {
            let answer = json!({ "role": "assistant", "content": "Good.", "reviewer": WORD });
            json!({ "user": WORD, "messages": [{ "role": "user", "content": text(at), "ip": WORD }, answer] })
        },
    ];
    for record in records {
        let (ward, follower) = (Site::new(), Site::new());
        std::fs::write(
            ward.file("notes.jsonl"),
            (0..400).map(|at| format!("{}\n", record(at))).collect::<String>(),
        )
        .unwrap();
        write_model(ward.file("base").as_ref());
        let (data, base) = (ward.file("notes.jsonl"), ward.file("base"));
        let mut creator = ward.start(&format!("new ward --data {data} --from {base} --period 2 --forever"));
        let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
        let mut following = follower.start(&format!("join {invitation} --follow"));
        following.event("block");
        follower.stop(following);
        assert_clean(&follower.dir);
    }
}

#[test]
fn a_session_on_texts_stores_no_planted_word_at_another_site_and_weighs_sites_by_their_samples() {
    let [north, south] = [Site::new(), Site::new()];
    std::fs::write(
        north.file("notes.txt"),
        format!("{WORD} {NUMBER}. ") + &"The patient is well. ".repeat(600),
    )
    .unwrap();
    std::fs::write(south.file("notes.txt"), "The patient is ill.. ".repeat(200)).unwrap();
    let new = format!(
        "new ward --private --model gpt:1-1-16-8 --min-sites 2 --stop-at 9000 --data {}",
        north.file("notes.txt")
    );
    let mut creator = north.start(&new);
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    south
        .run(&format!(
            "join {invitation} --keep-history --least-step 20000 --data {}",
            south.file("notes.txt")
        ))
        .done();
    assert_eq!(creator.wait(), Some(0));
    assert_clean(&south.dir);
    let rounds = south.rounds();
    assert!(!rounds.is_empty());
    for counted in rounds {
        let of = |site: &Site, field: &str| {
            counted.iter().find(|one| one["member"] == site.key()).unwrap()[field].as_f64().unwrap()
        };
        assert!(
            (of(&north, "applied_weight") / of(&south, "applied_weight") - 3.0).abs() < 0.05,
            "{counted:?}"
        );
        assert_eq!(of(&north, "tokens"), of(&south, "tokens"));
    }
}

/// Asserts that the audit of a `site` with 300 rows lists what the `other` site knows of it, and that this shows no small count.
fn assert_audited(site: &Site, other: &Site) {
    let lines = |site: &Site, command: &str| -> Vec<Value> {
        site.run(command).done().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let (audit, members, key) =
        (lines(site, "audit ward --json"), lines(other, "members ward --json"), site.key());
    let (known, sent) = (
        members.iter().find(|one| one["member"] == key).unwrap(),
        audit.last().unwrap()["metrics"].as_array().unwrap(),
    );
    let number = |value: &Value| value.as_f64().map(|value| value as f32);
    let held: Vec<_> = ["validation", "held_out"].iter().filter_map(|kind| known[kind].as_object()).collect();
    assert!(!held.is_empty(), "{known}");
    for metrics in held {
        let is_same = |logged: &Value| {
            metrics
                .iter()
                .all(|(name, value)| number(value) == number(&logged[name.replace("height", "model_height")]))
        };
        assert!(sent.iter().any(is_same), "{metrics:?} is not in {sent:?}");
    }
    let rows = number(&sent[0]["rows"]).unwrap();
    for metrics in sent {
        let accuracy = number(&metrics["accuracy"]).unwrap();
        let is_reduced =
            accuracy == (100.0 * accuracy).round() / 100.0 && metrics["balanced_accuracy"].is_null();
        assert!(is_reduced || !(0.5..9.5).contains(&(rows * (1.0 - accuracy))), "{metrics}");
    }
    let counted = audit.iter().find(|update| update["block"].is_string()).unwrap();
    assert_eq!(number(&counted["announced"]["samples"]), Some(300.0 - rows));
    assert!(site.run("audit ward").done().contains(&format!("on {rows} rows")));
}

#[test]
fn a_site_with_few_patients_sends_no_metrics_and_one_with_fewer_than_ten_no_updates() {
    // The second has about 30 validation rows, but of three patients.
    let [large, small, tiny] = [(0..300, 1), (300..330, 10), (330..338, 10)]
        .map(|(patients, visits)| Site::with(&labs(patients, visits, false)));
    let (creator, invitation) =
        large.create("--group patient --min-sites 3 --stop-at 3000 --no-secure-aggregation");
    let [joiner, mut refused] =
        [&small, &tiny].map(|site| site.start(&format!("join {invitation} --data TABLE")));
    await_phrase(&mut refused, "an update from fewer than 10 needs --privacy-budget");
    large.run("change ward --min-sites 2").done();
    [creator, joiner, refused].iter_mut().for_each(|node| assert_eq!(node.wait(), Some(0)));
    let sent = |site: &Site| {
        let audit = site.last_line("audit ward");
        (audit["updates"] != 0, !audit["metrics"].as_array().unwrap().is_empty())
    };
    assert_eq!([&large, &small, &tiny].map(sent), [(true, true), (true, false), (false, false)]);
    assert_audited(&large, &small);

    // With about 30 validation rows, the large site's confusion matrix is likely to have a small count.
    large.run(&format!("export ward --out {}", large.file("model"))).done();
    let read = |name: &str| std::fs::read_to_string(large.file(name)).unwrap();
    let model: Value = serde_json::from_str(&read("model/model.json")).unwrap();
    let counts: Vec<Vec<u64>> = serde_json::from_value(model["held_out"]["confusion"].clone()).unwrap();
    assert!(counts.iter().flatten().all(|rows| !(1..10).contains(rows)), "{counts:?}");
    assert_eq!(read("model/README.md").contains("recall"), !counts.is_empty());
    // Only one site has sent metrics, and one has sent no update.
    assert!(model["pooled"].is_null() && read("model/README.md").contains("| Sites | 2 |"), "{model}");
}
