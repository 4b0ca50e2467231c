//! `new`, `join` and `run NAME` hand their session to the running node, and `remove` deletes one.

use super::{User, both_are_counted, eventually, new};

#[test]
fn a_waiting_node_takes_over_sessions_and_outlasts_them() {
    let (creator, user) = (User::new(), User::new());
    let (_first, invitation) = creator.creates("theirs");
    let mut node = user.starts("run --wait --least-step 100000");
    node.event("started");

    let join = format!("join {invitation}");
    user.runs(&format!("{join} --proxy socks5://127.0.0.1:9")).refused(1, &["the running node has no proxy"]);
    let handed = user.objects(&join).remove(0);
    assert_eq!((&handed["event"], &handed["name"]), (&"handed_over".into(), &"theirs".into()));
    both_are_counted(&mut node);
    user.runs(&join).refused(1, &["running already"]);

    let created = user.objects(&new("mine")).pop().unwrap();
    assert!(created["invitation"].as_str().unwrap().starts_with("driftless1-"), "{created}");
    node.until("its block", |line| line["event"] == "block" && line["session"] == created["session"]);

    user.runs("remove theirs --yes").refused(1, &["theirs is running"]);
    user.runs("stop theirs").done();
    user.runs("run theirs").done();
    node.until("the stop", |line| line["event"] == "ended");
    both_are_counted(&mut node);
    user.runs("leave theirs").done();
    node.until("the end", |line| line["ending"] == "left");
    user.runs("remove theirs").refused(2, &["Delete theirs", "--yes"]);
    user.runs("remove theirs --yes").done();
    assert_eq!(user.dir().join("sessions").read_dir().unwrap().count(), 1);

    user.runs("stop mine").done();
    user.runs("status").done();
    user.runs("stop").done();
    assert_eq!(node.wait(), Some(0));
    let log = std::fs::read_to_string(user.dir().join("logs/driftless.log")).unwrap();
    assert!(log.contains("theirs: left the session") && !log.contains("driftless1-"), "{log}");
}

#[test]
fn interrupting_a_join_ends_its_download_in_the_running_node() {
    let (creator, user) = (User::new(), User::new());
    let (_first, invitation) = creator.creates("theirs");
    let mut node = user.starts("run --wait");
    node.event("started");
    let join = user.starts(&format!("join {invitation} --down 2kbit"));
    let states =
        || user.objects("status").iter().map(|status| status["state"].to_string()).collect::<String>();
    eventually("the download", || states().contains("fetching").then_some(()));
    drop(join);
    eventually("its end", || states().is_empty().then_some(()));
    assert_eq!(user.objects("list")[0]["sessions"], serde_json::json!([]));
}

#[test]
fn neither_a_second_session_nor_removal_renews_a_privacy_budget() {
    let (creator, site) = (User::new(), User::new());
    let options =
        format!("--data text.txt --model {} --batch 2 --period 2 --least-step 100000", super::SMALL);
    let mut first = creator.starts(&format!("new ward --private --method fedavg {options}"));
    let invitation = first.event("founded")["invitation"].take();
    let join = format!("join {} --data text.txt", invitation.as_str().unwrap());
    let mut second = site.starts(&format!("{join} --privacy-budget 8 --privacy-unit site"));
    second.event("announced");
    second.event("block");
    site.runs("new heir --from ward --data text.txt").refused(1, &["privacy budget", "driftless stop"]);
    second.interrupt();
    let released = || site.objects("audit").pop().unwrap()["released"].as_u64().unwrap();
    let before = released();
    assert!(site.runs("remove ward --yes").done().contains("are kept"));
    assert_eq!(site.objects("list")[0]["sessions"], serde_json::json!([]));

    let mut again = site.starts(&join);
    again.event("block");
    again.interrupt();
    assert!(before > 0 && released() >= before);
}
