//! A pause outlasts a restart, and a member that missed the end of a session gets the final model from `serve`.

use std::path::PathBuf;

use driftless_tests::peers::program::{LONG_RUN, Running, run, text};
use serde_json::Value;
use tempfile::TempDir;

/// Starts a session on a small table. Returns a folder, the creator's data folder in it, the creator and the invitation.
fn create(options: &[&str]) -> (TempDir, PathBuf, Running, String) {
    let folder = tempfile::tempdir().unwrap();
    let (dir, data) = (folder.path().join("creator"), folder.path().join("digits.csv"));
    std::fs::write(&data, driftless_compute::DIGITS).unwrap();
    let new = ["new", "x", "--dir", text(&dir), "--data", text(&data), "--threads", "1"];
    let mut creator = Running::start([&new[..], &["--no-upnp", "--listen", "127.0.0.1:0"], options].concat());
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    (folder, dir, creator, invitation)
}

fn stop(mut node: Running) {
    node.signal(libc::SIGTERM);
    assert_eq!(node.wait(), Some(0));
}

#[test]
fn a_pause_outlasts_a_restart_and_so_does_its_end() {
    let (_folder, dir, mut creator, _) = create(&[LONG_RUN]);
    let command = |word| [word, "--dir", text(&dir)];
    creator.event("block");
    run(command("pause")).done();
    stop(creator);

    let mut again = Running::start(command("run"));
    again.until("the pause", |line| line["wait"]["matter"] == "paused");
    assert_eq!(again.events("trained").count(), 0);
    run(command("resume")).done();
    stop(again);

    Running::start(command("run")).event("trained");
}

#[test]
fn a_member_that_missed_the_end_gets_the_final_model_from_serve() {
    let (folder, dir, mut creator, invitation) = create(&["--stop-at", "20k", "--least-step", "100000"]);
    let member = folder.path().join("member");
    creator.event("block");
    run(["pause", "--dir", text(&dir)]).done();
    let join = ["join", &invitation, "--dir", text(&member), "--threads", "1", "--least-step", "1000000"];
    let mut joiner = Running::start([&join[..], &["--no-upnp", "--listen", "127.0.0.1:0"]].concat());
    joiner.event("joined");
    stop(joiner);
    stop(creator);

    let mut server = Running::start(["serve", "--dir", text(&dir)]);
    server.until("the pause", |line| line["wait"]["matter"] == "paused");
    run(["resume", "--dir", text(&dir)]).done();
    let is_last = |line: &Value| line["event"] == "block" && line["last"] == true;
    let last = server.until("the last block", is_last);

    // The server listens on another port since its restart.
    let invitation = run(["invite", "--json", "--dir", text(&dir)]).object()["invitation"].take();
    let mut back = Running::start(["join", invitation.as_str().unwrap(), "--dir", text(&member)]);
    assert_eq!(back.until("the last block", is_last)["digest"], last["digest"]);
    assert_eq!(back.wait(), Some(0));
    assert_eq!(run(["status", "--json", "--dir", text(&dir)]).object()["digest"], last["digest"]);
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(), Some(0));
    assert_eq!(server.events("ended").last().unwrap()["ending"], "complete");
}
