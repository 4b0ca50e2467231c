//! Federated sessions across machines: FedCompass with a killed coordinator, invitations, secure aggregation
//! and differential privacy.

use std::collections::BTreeMap;

use driftless_tests::hosts::{Families, Internet, Person};
use driftless_tests::peers::program::{Running, await_unlocked, run, text};
use serde_json::Value;

use super::sites::patients;

const CREATE: &str = "new ward --data ward.csv --private --method fedcompass --model linear --seed 1 --min-sites 3 --period 20 \
                      --tokens 30000 --stop-at 30000 --threads 1";

#[test]
fn a_coordinator_that_is_killed_loses_and_repeats_no_update() {
    let Some(internet) = Internet::permitted() else { return };
    let lines = [(); 3].map(|()| internet.link(Families::V4).unwrap());
    let people = lines.each_ref().map(|line| Person::at(&line.end));
    for (index, person) in (0..).zip(&people) {
        // Sites of unequal size.
        let rows = 200 * index..200 * index + 60 * (index + 1);
        person.keeps("ward.csv", &patients(["age", "dose", "risk"], rows, 40));
    }
    let [coordinator, second, third] = &people;
    let mut first = coordinator.starts(CREATE);
    let invitation = first.event("founded")["invitation"].as_str().unwrap().to_owned();
    let join = format!("join {invitation} --data ward.csv --threads 1");
    let mut others = [second.starts(&join), third.starts(&join)];
    first.until("blocks", |line| line["height"].as_u64() >= Some(20));
    first.signal(libc::SIGKILL);
    first.wait();
    first = coordinator.starts("run --threads 1");
    assert_eq!(first.wait(), Some(0));
    assert_eq!(others.each_mut().map(Running::wait), [Some(0); 2]);

    let last = |running: &Running| running.events("block").last().map(|block| block["digest"].clone());
    assert!(others.iter().all(|other| last(other) == last(&first)), "one state");
    // Every update that the chain has is merged once, and all states follow from them.
    coordinator.asks("verify --replay").done();
    let members = coordinator.asks("members").done();
    let members: Vec<Value> = members.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(members.len(), 3);
    assert!(members.iter().all(|member| member["silo"]["updates"].as_u64() > Some(0)), "{members:?}");
    // They reported their validation metrics.
    let reported = members.iter().filter(|member| member["held_out"]["accuracy"].is_f64());
    assert!(reported.count() >= 2, "{members:?}");
    coordinator.asks("members --page ward.html").done();
    let page = String::from_utf8(coordinator.holds("ward.html").unwrap()).unwrap();
    assert!(page.contains("Validation on "), "{page}");
}

#[test]
fn each_invitation_lets_in_whom_it_was_made_for_and_can_be_taken_back() {
    let Some(internet) = Internet::permitted() else { return };
    let lines = [(); 4].map(|()| internet.link(Families::V4).unwrap());
    let people = lines.each_ref().map(|line| Person::at(&line.end));
    people.iter().for_each(|person| person.keeps("ward.csv", &patients(["age", "dose", "risk"], 0..120, 40)));
    let [creator, ward, lab, non_member] = &people;
    let key = |person: &Person| person.asks("identity").object()["key"].as_str().unwrap().to_owned();
    let mut new = creator.starts(
        "new ward --data ward.csv --private --method fedavg --model linear --period 20 --threads 1 --batch 4 --seed 1",
    );
    let creators = new.event("founded")["invitation"].as_str().unwrap().to_owned();
    let invite_by = |person: &Person, how: &str| {
        let said = person.asks(&format!("invite ward {how}")).object();
        said["invitation"].as_str().unwrap().to_owned()
    };
    let invite = |how: &str| invite_by(creator, how);
    let join = |invitation: &str| format!("join {invitation} --data ward.csv --threads 1");

    let refused = |invitation: &str| {
        let mut join = non_member.starts(&join(invitation));
        let text = join.event("error")["text"].as_str().unwrap().to_owned();
        assert!(text.contains("was revoked; ask the session's creator"), "{text}");
        assert_eq!(join.wait(), Some(1));
    };

    let for_ward = invite(&format!("--role invite --for {}", key(ward)));
    refused(&for_ward);
    let mut wards = ward.starts(&join(&for_ward));
    wards.event("joined");

    // It may invite others, but cannot grant that right.
    let once = invite_by(ward, "--once");
    let mut labs = lab.starts(&join(&once));
    labs.event("joined");
    refused(&once);

    let revoked = |new: &mut Running, what: &str| {
        creator.asks(&format!("revoke {what}")).done();
        new.event("revoked")["key"].as_str().unwrap().to_owned()
    };
    revoked(&mut new, &creators);
    refused(&creators);
    let ends = invite("--until 1s");
    new.event("revoked");
    refused(&ends);

    let labs_key = key(lab);
    assert_eq!(revoked(&mut new, &format!("{} ward", &labs_key[..8])), labs_key);
    labs.until("word that it is out", |line| line["wait"]["matter"] == "shown_out");
    let not_its = ward.asks("invite ward --role invite");
    assert!(not_its.code == Some(1) && not_its.stderr.contains("only the session's creator"), "{not_its:?}");

    // A follower receives everything but is not a member.
    let mut follower = non_member.starts(&join(&invite("--role follow")));
    follower.until("word that it only follows", |line| line["wait"]["matter"] == "uninvited");
    follower.event("block");
    follower.signal(libc::SIGINT);
    follower.wait();

    // The remaining members keep training, and the chain verifies.
    let height = new.event("block")["height"].as_u64().unwrap();
    wards.until("later blocks", |line| line["height"].as_u64() > Some(height + 2));
    wards.signal(libc::SIGINT);
    assert_eq!(wards.wait(), Some(0));
    ward.asks("verify --replay").done();
    let history = ward.asks("history --json").done();
    assert!(history.contains(&format!("\"convicted\":[],\"revoked\":[\"{labs_key}\"]")), "{history}");
}

#[test]
fn of_masked_updates_only_the_sum_is_known() {
    let Some(internet) = Internet::permitted() else { return };
    let lines = [(); 5].map(|()| internet.link(Families::V4).unwrap());
    let people = lines.each_ref().map(|line| Person::at(&line.end));
    for (index, person) in (0..).zip(&people) {
        let rows = 200 * index..200 * index + 60 * (index + 1);
        person.keeps("ward.csv", &patients(["age", "dose", "risk"], rows, 40));
    }
    let found = "new ward --data ward.csv --private --secure-aggregation --model mlp --seed 1 --committee sole-voter --min-sites 5 --period 20 \
                 --tokens 30000 --stop-at 30000 --threads 1 --keep-history";
    let mut coordinator = people[0].starts(found);
    let invitation = coordinator.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut others: Vec<Running> = people[1..]
        .iter()
        .map(|person| person.starts(&format!("join {invitation} --data ward.csv --threads 1")))
        .collect();
    let counted = |running: &mut Running, sites: u64| {
        running.until("a sum", |line| line["counted"].as_u64() == Some(sites));
    };
    counted(&mut coordinator, 5);
    let mut gone = others.remove(3);
    gone.signal(libc::SIGKILL);
    gone.wait();
    people[0].asks("change ward --min-sites 4").done();
    counted(&mut coordinator, 4);
    assert_eq!(coordinator.wait(), Some(0));
    assert!(others.iter_mut().all(|other| other.wait() == Some(0)));
    let last = |running: &Running| running.events("block").last().map(|block| block["digest"].clone());
    assert!(others.iter().all(|other| last(other) == last(&coordinator)), "one state");
    people[0].asks("verify --replay").done();
    let quality = people[1].asks("eval ward --data ward.csv").object();
    assert!(quality["quality"]["accuracy"].as_f64() > Some(0.9), "{quality}");

    // Another site's update must look random to the coordinator; unmasked, a small number would have five
    // equal bytes out of eight.
    let audit = people[1].asks("audit ward").done();
    let update: Value = serde_json::from_str(audit.lines().next().unwrap()).unwrap();
    let blob = people[0].holds(update["root"].as_str().unwrap()).unwrap();
    let zeros = blob.iter().filter(|byte| matches!(byte, 0 | 0xff)).count();
    assert!(blob.len() > 500 && zeros * 32 < blob.len(), "{zeros} of {}", blob.len());
}

#[test]
fn a_demo_shows_what_became_of_each_site() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("D");
    let demo =
        ["demo", "--method", "fedcompass", "--tokens", "6000", "--seed=1", "--dir", text(&dir), "--json"];
    let mut demo = Running::start(demo);
    assert_eq!(demo.wait(), Some(0));
    let summary = demo.said.last().unwrap();
    assert_eq!(summary["replicas_identical"], true);
    let sites: Vec<&Value> = summary["peers"].as_array().unwrap().iter().map(|peer| &peer["silo"]).collect();
    assert_eq!(sites.len(), 5);
    let of = |name: &str| -> Vec<u64> { sites.iter().map(|site| site[name].as_u64().unwrap()).collect() };
    assert!(of("updates").iter().all(|updates| *updates > 0), "{sites:?}");
    // The last site is held to 40 ms a step. On a busy machine the others may be just as slow.
    assert!(sites[4]["trained"].as_f64().unwrap() > 0.03 * of("steps")[4] as f64, "{sites:?}");
    let reported = run(["history", "--csv", "--dir", text(&dir.join("peer-2"))]).done();
    let mut counted: BTreeMap<&str, u64> = BTreeMap::new();
    for line in reported.lines().skip(1) {
        let cells: Vec<&str> = line.split(',').collect();
        if !cells[7].is_empty() {
            *counted.entry(cells[7]).or_default() += 1;
        }
    }
    assert_eq!(counted.values().sum::<u64>(), of("updates").iter().sum::<u64>(), "each is merged once");
    run(["new", "x", "--method", "fedcompass", "--data", "x.csv", "--dir", text(folder.path())])
        .refused(2, &["--method fedcompass is for federated sessions", "add --private"]);
}

#[test]
fn a_site_stops_at_its_privacy_budget_and_can_audit_its_updates() {
    let folder = tempfile::tempdir().unwrap();
    let [dir, table] = ["data", "ward.csv"].map(|name| folder.path().join(name));
    std::fs::write(&table, patients(["age", "dose", "risk"], 0..200, 40)).unwrap();
    let node = ["--dir", text(&dir), "--listen", "127.0.0.1:0", "--threads", "1"];
    let found =
        ["new", "ward", "--data", text(&table), "--private", "--method", "fedcompass", "--model", "linear"];
    let privacy = ["--privacy-budget", "3", "--privacy-unit", "site", "--privacy-noise", "4"];
    let mut new = Running::start(found.iter().chain(&privacy).chain(&node));
    let spent = |line: &Value| {
        line["text"].as_str().is_some_and(|text| text.contains("the privacy budget is used up"))
    };
    let invitation = new.event("founded")["invitation"].as_str().unwrap().to_owned();
    let other = folder.path().join("other");
    let join = ["join", &invitation, "--data", text(&table), "--dir", text(&other)];
    let joiner = Running::start(join.iter().chain(&node[2..]));
    new.until("the end of the budget", spent);
    drop(joiner);
    new.signal(libc::SIGINT);
    assert_eq!(new.wait(), Some(0));
    await_unlocked(&dir);

    let audited = run(["--json", "audit", "ward", "--dir", text(&dir)]).done();
    let lines: Vec<Value> = audited.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let (last, updates) = lines.split_last().unwrap();
    // k/32 + sqrt(2 k ln 1e5)/4 is 2.839 for 5 updates and 3.126 for 6.
    assert_eq!((updates.len(), &last["updates"], &last["released"]), (5, &5.into(), &5.into()), "{last}");
    assert!((last["epsilon"].as_f64().unwrap() - 2.838_708).abs() < 1e-6, "{last}");

    let page = folder.path().join("audit.html");
    run(["audit", "ward", "--page", text(&page), "--dir", text(&dir)]).done();
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("epsilon 2.84 of 3") && page.contains("This site sent 5 updates"));

    // The spent budget survives a restart.
    let mut again = Running::start(["run"].iter().chain(&node));
    again.until("the end of the budget", spent);
}
