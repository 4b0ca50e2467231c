//! An elected committee of real processes grows from its creator and survives the creator's absence, and a
//! late joiner verifies its chain.

use driftless_tests::peers::program::{LONG_RUN, Running, SMALL, folder_with_text, run, text};

/// TCP, so that a killed process is noticed immediately.
const LISTEN: &str = "/ip4/127.0.0.1/tcp/0";

#[test]
fn a_committee_grows_to_four_and_three_continue_without_the_creator() {
    let (folder, data) = folder_with_text();
    let dir = |name: &str| folder.path().join(name);
    let creator = dir("founder");
    let mut new = Running::start([
        "new",
        "plays",
        "--dir",
        text(&creator),
        "--data",
        text(&data),
        "--model",
        SMALL,
        LONG_RUN,
        "--period",
        "2",
        "--batch",
        "1",
        "--listen",
        LISTEN,
        "--threads",
        "1",
    ]);
    let invitation = new.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut others: Vec<Running> = ["a", "b", "c"]
        .map(|name| {
            let peer = dir(name);
            let join = ["join", &invitation, "--dir", text(&peer), "--listen", LISTEN];
            Running::start(join.into_iter().chain(["--threads", "1", "--candidate"]))
        })
        .into();
    let grown = new.event("seats");
    assert_eq!((&grown["seats"], &grown["seated"]), (&4.into(), &true.into()), "{grown}");
    for other in &mut others {
        assert_eq!(other.event("seats")["seated"], true);
    }
    let height = grown["height"].as_u64().unwrap();
    new.signal(libc::SIGKILL);
    others[0].until("ten heights without the creator", |line| {
        line["event"] == "block" && line["height"].as_u64() > Some(height + 10)
    });
    for other in &mut others {
        other.signal(libc::SIGINT);
        assert_eq!(other.wait(), Some(0));
    }
    let verified = run(["verify", text(&dir("b")), "--json"]).object();
    assert_eq!(verified["event"], "verified", "{verified}");
}
