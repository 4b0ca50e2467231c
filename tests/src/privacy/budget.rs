//! A privacy budget is neither dropped, nor spent alone, nor spent twice, and `audit` shows what left.

use std::process::Command;

use serde_json::{Value, json};

use super::{Site, assert_refused, await_phrase, patients};

/// k/32 + sqrt(2 k ln 1e5)/4 is 2.839 for 5 updates and 3.126 for 6.
const FIVE_UPDATES: &str = "--privacy-budget 3 --privacy-unit site --privacy-noise 4";

#[test]
fn a_budget_waits_for_a_second_site_and_is_spent_once() {
    // Metrics need ten validation rows.
    let [ward, other, restored] =
        [(); 3].map(|()| Site::with(&patients(["age", "dose", "risk"], 0..400, 40)));
    let (mut creator, _) = ward.create(&format!("--min-sites 1 {FIVE_UPDATES}"));
    await_phrase(&mut creator, "the only member");
    assert_eq!(ward.last_line("audit ward")["released"], 0);
    ward.stop(creator);
    assert!(Command::new("cp").arg("-a").args([&ward.dir, &restored.dir]).status().unwrap().success());
    let mut copy = restored.start("run");
    await_phrase(&mut copy, "--folder-moved");
    restored.stop(copy);
    assert_eq!(restored.last_line("audit ward")["updates"], 0);

    let mut creator = ward.start("run");
    await_phrase(&mut creator, "the only member");
    let invitation = ward.last_line("invite ward")["invitation"].as_str().unwrap().to_owned();
    let joiner = other.start(&format!("join {invitation} --data TABLE"));
    await_phrase(&mut creator, "budget is used up");
    other.stop(joiner);
    ward.stop(creator);
    let audit = ward.last_line("audit ward");
    assert_eq!(
        [&audit["updates"], &audit["released"], &audit["metrics"]],
        [&json!(5), &json!(5), &json!([])]
    );
    assert_eq!(
        (&audit["members"], &audit["schema"]["label"]["name"]),
        (&json!([other.key()]), &json!("risk"))
    );
    assert_eq!(audit["declarations"][0]["per_record"], false, "{audit}");
    assert_eq!(other.last_line("audit ward")["schema"], Value::Null);

    for (site, has_metrics) in [(&ward, false), (&other, true)] {
        let out = site.folder.path().join("model");
        site.run(&format!("export ward --out {}", out.display())).done();
        let model: Value = serde_json::from_slice(&std::fs::read(out.join("model.json")).unwrap()).unwrap();
        assert_eq!(!model["held_out"].is_null(), has_metrics);
        let card = std::fs::read_to_string(out.join("README.md")).unwrap();
        assert_eq!(card.contains("accuracy"), has_metrics, "{card}");
    }

    let mut next = ward.start("new ward-2 --from ward");
    await_phrase(&mut next, "budget is used up");
    ward.stop(next);
    let audit = ward.last_line("audit ward-2");
    assert_eq!(
        [&audit["updates"], &audit["released"], &audit["inherited"]],
        [&json!(0), &json!(5), &json!(5)]
    );
}

#[test]
fn a_join_whose_budget_is_refused_leaves_nothing_to_run() {
    let [ward, other] = [(); 2].map(|()| Site::new());
    let (_creator, invitation) = ward.create("--open --method sparse-loco --min-sites 2");
    assert_refused(
        other.run(&format!("join {invitation} --data TABLE --accept-open {FIVE_UPDATES}")),
        2,
        "error feedback",
    );
    other.run("run").refused(1, &["no session"]);
}

#[test]
fn the_audit_lists_followers_and_updates_that_no_block_counts() {
    let [ward, other, follower] = [(); 3].map(|()| Site::new());
    let (mut creator, invitation) = ward.create("--min-sites 2 --committee sole-voter");
    let mut following = follower.start(&format!("join {invitation} --data TABLE --follow"));
    let mut joiner = other.start(&format!("join {invitation} --data TABLE"));
    following.event("block");
    creator.until("a round of two", |line| line["counted"] == 2);
    joiner.event("announced");
    other.stop(joiner);
    ward.stop(creator);
    let before = ward.last_line("audit ward");
    assert_eq!((&before["members"], &before["followers"]), (&json!([other.key()]), &json!([follower.key()])));

    // An update whose round was never decided, a damaged line, and then no log at all.
    let session = std::fs::read_dir(ward.dir.join("sessions")).unwrap().next().unwrap().unwrap().path();
    let log = session.join("audit.jsonl");
    let late = json!({"time": 1, "height": 1_000_000, "event": "update", "stream": 0, "ordinal": 1_000_000, "bytes": 9,
        "hash": null, "noise": false});
    std::fs::write(&log, format!("{}{late}\nnonsense\n", std::fs::read_to_string(&log).unwrap())).unwrap();
    let has_gap =
        |audit: &Value, kind: &str| audit["gaps"].as_array().unwrap().iter().any(|gap| gap["kind"] == kind);
    let after = ward.last_line("audit ward");
    assert_eq!(after["updates"], before["updates"].as_u64().unwrap() + 1);
    assert!(
        has_gap(&after, "damaged_log") && !has_gap(&before, "damaged_log") && !has_gap(&before, "unlogged")
    );
    std::fs::remove_file(log).unwrap();
    let without = ward.last_line("audit ward");
    assert!(has_gap(&without, "no_log") && without["updates"] != 0, "{without}");
}
