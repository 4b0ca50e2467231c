//! A sole-voter session: a member dies, the creator restarts, and the member comes back.

use driftless_tests::peers::program::{LONG_RUN, Running, SMALL, folder_with_text, run, text};

#[test]
fn a_creator_restarts_on_the_same_port_while_a_member_is_dead() {
    let (folder, data) = folder_with_text();
    let [creator, member] = ["founder", "member"].map(|name| folder.path().join(name));
    let data = text(&data);
    // Without --listen, the port is chosen once and kept.
    let mut new = Running::start([
        "new",
        "home",
        "--dir",
        text(&creator),
        "--data",
        data,
        "--committee",
        "sole-voter",
        "--model",
        SMALL,
        "--least-step",
        "100000",
        LONG_RUN,
        "--period",
        "2",
        "--threads",
        "1",
    ]);
    let ports = |started: &serde_json::Value| -> std::collections::BTreeSet<String> {
        let addresses = started["addresses"].as_array().unwrap();
        addresses
            .iter()
            .map(|address| address.as_str().unwrap().split('/').nth(4).unwrap().to_owned())
            .collect()
    };
    let listens = ports(&new.event("started"));
    assert_eq!(listens.len(), 1, "one for QUIC and TCP: {listens:?}");
    let invitation = new.event("founded")["invitation"].as_str().unwrap().to_owned();
    let join = ["join", &invitation, "--dir", text(&member), "--threads", "1"];
    let mut joiner = Running::start(join);
    joiner.event("joined");
    let both = |line: &serde_json::Value| line["event"] == "block" && line["counted"] == 2;
    new.until("a block that counts both", both);

    let ask = |argv: &[&str]| run(argv.iter().copied().chain(["--dir", text(&creator)]));
    ask(&["leave"]).refused(1, &["1 other members", "--yes"]);
    ask(&["finish"]).refused(1, &["1 other members", "--yes"]);

    joiner.signal(libc::SIGKILL);
    new.event("block");
    new.signal(libc::SIGINT);
    assert_eq!(new.wait(), Some(0));
    ask(&["leave"]).refused(1, &["1 other members", "--yes"]);
    let height = new.events("block").last().unwrap()["height"].as_u64().unwrap();

    // The dead member is removed only after 8 slots, whose deadlines follow from earlier certified blocks.
    let mut again = Running::start(["run", "--dir", text(&creator)]);
    assert_eq!(ports(&again.event("started")), listens);
    again.until("two later blocks", |line| {
        line["event"] == "block" && line["height"].as_u64().unwrap() > height + 1
    });
    let mut back = Running::start(["run", "--dir", text(&member)]);
    again.until("a block that counts both again", both);

    ask(&["finish", "--yes"]).done();
    assert_eq!(again.wait(), Some(0));
    assert_eq!(again.events("ended").last().unwrap()["ending"], "left");
    back.signal(libc::SIGTERM);
    assert_eq!(back.wait(), Some(0));
}
