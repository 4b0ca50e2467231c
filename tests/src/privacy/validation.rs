//! Validation does not flatter, training stops when it no longer improves, and a site that comes later still counts.

use std::path::Path;

use driftless_tests::peers::program::{Running, eventually, run, text};
use serde_json::Value;

use super::{Site, accuracy, assert_refused, await_phrase, labs};

fn await_convergence(node: &mut Running) {
    node.until("convergence", |line| line["wait"]["matter"] == "converged");
}

#[test]
fn training_stops_by_itself_and_begins_again_for_a_late_site() {
    let [ward, second, late] =
        [0..60, 100..400, 400..700].map(|patients| Site::with(&labs(patients, 1, false)));
    let (mut creator, invitation) = ward.create("--tokens 8000 --min-sites 2");
    let join = format!("join {invitation} --data TABLE");
    let mut joiner = second.start(&join);
    await_convergence(&mut creator);
    await_convergence(&mut joiner);
    let tokens = |node: &Running| node.events("block").last().unwrap()["tokens"].as_u64().unwrap();
    let first = tokens(&creator);
    assert!(first >= 8000 && tokens(&joiner) == first);

    let mut third = late.start(&join);
    creator.until("a round of three", |line| line["counted"] == 3);
    await_convergence(&mut creator);
    await_convergence(&mut third);
    assert!(tokens(&creator) >= first + 8000);
    assert!(second.run("members ward").done().contains("balanced accuracy"));
    let status = || Some(second.run("status").done()).filter(|text| text.contains("state    finished"));
    assert!(eventually("the summary", status).contains("AUC"));
    second.run("resume ward").done();
    creator.until("another round", |line| line["counted"] == 3);

    // The best state changes no more once the node has stopped.
    creator.signal(libc::SIGINT);
    assert_eq!(creator.wait(), Some(0));
    let validated: Vec<&Value> = creator.events("validated").filter(|line| line["sites"] == 3).collect();
    assert!(validated.last().unwrap()["auc"].as_f64().unwrap() > 0.95);
    assert!(joiner.events("validated").any(|line| line["balanced_accuracy"].is_f64()));

    let best = ward.last_line("eval ward --best");
    let block = creator.events("block").find(|block| block["height"] == best["height"]).unwrap();
    let loss = |line: &&Value| line["loss"].as_f64().unwrap();
    let of_best = creator.events("validated").find(|line| line["height"] == best["height"]).unwrap();
    assert!(block["digest"] == best["digest"] && block["tokens"].as_u64().unwrap() > first, "{best}");
    assert!(of_best["sites"] != 3 || validated.iter().all(|line| loss(line) >= loss(&of_best) - 1e-6));
    assert!(best["alone"]["loss"].is_f64() && ward.run("eval ward").done().contains("this site alone"));
    let out = ward.folder.path().join("model");
    assert_eq!(
        ward.last_line(&format!("export ward --best --out {}", out.display()))["digest"],
        best["digest"]
    );
}

#[test]
fn the_model_card_counts_all_sites_and_pools_the_metrics_that_they_have_sent() {
    let [north, south, small] =
        [0..300, 300..800, 800..840].map(|patients| Site::with(&labs(patients, 1, false)));
    north.train_with(&[&south, &small], "--secure-aggregation --stop-at 2000", "");
    north.run(&format!("export ward --out {}", north.file("model"))).done();
    let read = |name: &str| std::fs::read_to_string(north.file(name)).unwrap();
    let (card, model) =
        (read("model/README.md"), serde_json::from_str::<Value>(&read("model/model.json")).unwrap());
    let [first, second, few] = [&north, &south, &small].map(|site| {
        let found = site.last_line(&format!("eval ward --height {}", model["pooled"]["height"]));
        let counts: Vec<Vec<f64>> = serde_json::from_value(found["quality"]["confusion"].clone()).unwrap();
        (counts.concat().iter().sum::<f64>(), counts[0][0] + counts[1][1])
    });
    // The small site validates on fewer than ten rows, and the others may round their accuracy.
    let rows = first.0 + second.0;
    assert!(few.0 < 10.0 && model["pooled"]["rows"].as_f64() == Some(rows), "{model}");
    assert!(
        (model["pooled"]["accuracy"].as_f64().unwrap() - (first.1 + second.1) / rows).abs() < 0.0051,
        "{model}"
    );
    let facts = format!(
        "| Sites | 3 |\n| Training rows of all sites | {} |\n| Secure aggregation | yes |",
        840.0 - rows - few.0
    );
    assert!(card.contains(&facts) && card.contains("AUC, as the mean of 2 sites"), "{card}");
}

#[test]
fn a_private_session_without_an_end_waits_for_a_second_site() {
    let ward = Site::new();
    let (mut creator, _) = ward.create("");
    await_phrase(&mut creator, "\"matter\":\"beginning\"");
}

#[test]
fn random_labels_validate_near_chance_when_subjects_are_grouped() {
    let ward = Site::with(&labs(0..500, 4, true));
    let flags =
        "--model mlp:512 --learning-rate 0.03 --batch 256 --period 100 --codec f32 --epochs 600 --seed 1";
    let validated = |name: &str, group: &str| {
        let trained = ward.run(&format!("new {name} --data TABLE {flags} {group}"));
        assert_eq!(trained.code, Some(0), "{trained:?}");
        accuracy(&ward.last_line(&format!("eval {name}")))
    };
    // 50 subjects with random labels: 0.5, with a standard deviation of 0.071.
    let (leaky, grouped) = (validated("rows", "--group none"), validated("subjects", ""));
    assert!(leaky > 0.8 && grouped < 0.76, "{leaky} {grouped}");
}

#[test]
fn a_joiner_must_accept_another_unit_and_decides_about_its_own_missing_values() {
    let table = labs(100..200, 1, false);
    let in_thousands: String =
        table.lines().skip(1).map(|line| line.replacen(',', ",1000", 1) + "\n").collect();
    let ward = Site::with(&labs(0..100, 1, false));
    let other = Site::with(&format!("{}\n{in_thousands}P9,,1,2,3,4,5,ill\n", table.lines().next().unwrap()));
    let (_creator, invitation) = ward.create("");
    let join = format!("join {invitation} --data TABLE");
    let refused = other.run(&join);
    assert!(refused.code == Some(1) && refused.stderr.contains("line 102: a is missing"), "{refused:?}");
    assert_refused(other.run(&format!("{join} --missing drop")), 1, "give --accept-values");
    let mut joiner = other.start(&format!("{join} --missing drop --accept-values"));
    joiner.event("announced");
    let said = joiner.interrupt();
    assert!(said.contains("warning: a has a mean of") && said.contains("dropped 1 row"), "{said}");
}

#[test]
fn a_table_is_recognized_by_its_content_by_new_and_demo() {
    let site = Site::with(&labs(0..100, 1, false));
    let renamed = site.table.with_extension("data");
    std::fs::rename(&site.table, &renamed).unwrap();
    let manifest = site.run(&format!("new ward --data {} --print-manifest", renamed.display())).done();
    assert!(manifest.contains("[data.table.schema.label]") && manifest.contains("rules = 7"), "{manifest}");
    let demo = site.folder.path().join("demo");
    run(["demo", "--peers", "2", "--tokens", "6000", "--data", text(&renamed), "--dir", text(&demo)]).done();
    assert!(run(["predict", text(&demo.join("peer-0")), text(&renamed)]).done().starts_with("patient,a,"));
}

#[test]
fn a_table_session_of_an_earlier_release_keeps_its_validation_rows() {
    let (site, old) = (Site::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("data/rules-5-table"));
    let copy = site.folder.path().join("old");
    assert!(std::process::Command::new("cp").arg("-r").args([&old, &copy]).status().unwrap().success());
    // As the release that created it printed them.
    let evaluated = site.last_line(&format!("eval {}", copy.display()));
    assert!(
        evaluated["windows"] == 12 && (evaluated["loss"].as_f64().unwrap() - 0.569_840_21).abs() < 1e-6,
        "{evaluated}"
    );
    let successor = site
        .run(&format!("new next --from {} --stop-at 9000 --open --print-manifest", copy.display()))
        .done();
    assert!(successor.contains("[extensions.old_table_reading]"), "{successor}");
}
