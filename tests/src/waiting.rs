//! A peer that is not training reports why, and what to do.

use std::path::Path;
use std::time::Duration;

use driftless_protocol::agreed::invitation::Invitation;
use driftless_tests::hosts::{Families, Internet, Person};
use driftless_tests::peers::program::{LONG_RUN, Running, SMALL, folder_with_text, run, text};
use serde_json::Value;

use super::two_machines::{counts, takes_part};

/// Creates a session with a block every `period` steps, and returns it with its invitation.
fn create(dir: &Path, data: &Path, period: &str) -> (Running, String) {
    let argv = ["new", "plays", LONG_RUN, "--period", period, "--listen", "127.0.0.1:0", "--threads", "1"];
    let folders = ["--model", SMALL, "--least-step", "100000", "--dir", text(dir), "--data", text(data)];
    let mut creator = Running::start(argv.into_iter().chain(folders));
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    (creator, invitation)
}

fn join(dir: &Path, invitation: &str, more: &[&str]) -> Running {
    let argv = ["join", invitation, "--dir", text(dir), "--listen", "127.0.0.1:0", "--threads", "1"];
    Running::start(argv.iter().chain(more))
}

/// What training waits for, once it is this.
fn waits_for(peer: &mut Running, matter: &str) -> Value {
    let line = peer.until(matter, |line| line["event"] == "paused" && line["wait"]["matter"] == matter);
    line["wait"].clone()
}

#[test]
fn a_members_invitation_allows_only_following_and_an_address_allows_nothing() {
    let (folder, data) = folder_with_text();
    let [initial, member, joiner] = ["founder", "member", "guest"].map(|name| folder.path().join(name));
    let (creator, invitation) = create(&initial, &data, "2");
    let key = run(["identity", "--dir", text(&initial)]).done();
    let invited = run(["invite", "--json", "--dir", text(&initial)]).object();
    assert_eq!(invited["lets_train"], true);

    let mut member_runs = join(&member, &invitation, &[]);
    member_runs.event("joined");
    let invited = run(["invite", "--json", "--dir", text(&member)]).object();
    assert_eq!(invited["lets_train"], false);
    assert!(invited["note"].as_str().unwrap().contains(&key[..8]), "{invited}");

    let mut joiner_process = join(&joiner, invited["invitation"].as_str().unwrap(), &[]);
    let wait = waits_for(&mut joiner_process, "uninvited");
    assert!(wait["what"].as_str().unwrap().contains(&key[..8]), "{wait}");

    joiner_process.event("block");
    let revoked = run(["revoke", invited["invitation"].as_str().unwrap(), "--json", "--dir", text(&initial)]);
    assert_eq!(revoked.object()["in_effect"], true);

    // The session's ID and the addresses of its creator, a member and a follower are of no use without a ticket.
    let addresses = [&creator, &member_runs, &joiner_process]
        .map(|node| node.events("started").next().unwrap()["addresses"][0].as_str().unwrap().to_owned());
    let bare = Invitation {
        ticket: None,
        addresses: addresses.into(),
        ..Invitation::from_text(&invitation).unwrap()
    };
    let uninvited = folder.path().join("uninvited");
    let refused = run([
        "join",
        &bare.to_text().unwrap(),
        "--follow",
        "--dir",
        text(&uninvited),
        "--listen",
        "127.0.0.1:0",
    ]);
    assert!(refused.code == Some(1) && refused.stderr.contains("only invited peers"), "{refused:?}");

    // A former member that rejoins as a follower does not delay the others.
    member_runs.signal(libc::SIGTERM);
    assert_eq!(member_runs.wait(), Some(0));
    join(&member, &invitation, &["--follow"]).event("removed");
    drop(creator);
}

#[test]
fn a_peer_on_a_slow_link_follows_and_a_download_reports_its_progress() {
    let (folder, _) = folder_with_text();
    let data = folder.path().join("long.txt");
    // Six seconds at that rate.
    std::fs::write(&data, &driftless_compute::TINY_SHAKESPEARE[..600_000]).unwrap();
    // No block during the test, since following it on that link would take long.
    let (creator, invitation) = create(&folder.path().join("founder"), &data, "100");
    let dir = folder.path().join("slow");
    let mut slow = join(&dir, &invitation, &["--down", "800kbit"]);
    let fetching = slow.event("fetching");
    assert_eq!(fetching["length"], 600_000);
    let status = run(["status", "--json", "--dir", text(&dir)]).object();
    assert_eq!((&status["name"], &status["download"]["length"]), (&"plays".into(), &fetching["length"]));
    run(["pause", "--dir", text(&dir)]).refused(1, &["plays is not running yet", "fetching"]);

    let wait = waits_for(&mut slow, "slow_line");
    let what = wait["what"].as_str().unwrap();
    assert!(what.contains("--down 800kbit") && what.contains("1Mbit"), "{wait}");
    assert_eq!(slow.events("joined").count(), 0);
    drop(creator);
}

#[test]
fn a_copy_of_a_running_folder_is_detected_and_the_other_continues() {
    let Some(internet) = Internet::permitted() else { return };
    let lines = [(); 3].map(|()| internet.link(Families::V4).unwrap());
    let [creator, member, second] = lines.each_ref().map(|line| Person::at(&line.end));
    // A fast machine would complete the usual session before the copy is detected.
    let (mut new, invitation) = creator.creates("--forever");
    let mut join = takes_part(&member, &invitation, &mut new);
    join.signal(libc::SIGINT);
    assert_eq!(join.wait(), Some(0));
    second.copies(&member);
    let original = member.starts("run");
    new.until("a block that counts both", counts(2));
    let mut twins = [original, second.starts("run")];
    let is_twin = |line: &Value| line["event"] == "paused" && line["wait"]["matter"] == "twin";
    let reported = (0..300).find_map(|turn| twins[turn % 2].within(Duration::from_secs(1), is_twin));
    assert_eq!(reported.expect("one of the two detects the copy")["wait"]["mends_itself"], false);
    let height = creator.height();
    new.until("a later block that counts both", |line| {
        counts(2)(line) && line["height"].as_u64().unwrap() > height
    });
}
