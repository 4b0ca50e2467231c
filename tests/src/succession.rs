//! After a session's creator has gone permanently, another peer continues it with `new --from`, and a third
//! peer joins the new session.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use driftless_protocol::Hash;
use driftless_protocol::agreed::state::Page;
use driftless_runtime::offline::{Offline, find};
use driftless_tests::peers::program::{LONG_RUN, Running, folder_with_text, run, text};
use serde_json::Value;
use tempfile::TempDir;

const LISTEN: [&str; 4] = ["--listen", "127.0.0.1:0", "--threads", "1"];

/// The folder of a stopped member of a session whose creator has vanished.
struct Orphaned {
    folder: TempDir,
    /// The last block that the peer applied.
    last: Value,
}

impl Orphaned {
    fn dir(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

fn orphaned() -> Orphaned {
    let (folder, data) = folder_with_text();
    let [creator, heir] = ["founder", "heir"].map(|name| folder.path().join(name));
    let new = [
        "new",
        "plays",
        "--dir",
        text(&creator),
        "--data",
        text(&data),
        LONG_RUN,
        "--period",
        "2",
        "--batch",
        "2",
    ];
    let mut new = Running::start(new.into_iter().chain(LISTEN));
    let invitation = new.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut joiner = Running::start(["join", &invitation, "--dir", text(&heir)].into_iter().chain(LISTEN));
    joiner.until("a block that counts both", |line| line["event"] == "block" && line["counted"] == 2);
    joiner.event("block");
    new.signal(libc::SIGKILL);
    new.wait();
    joiner.signal(libc::SIGINT);
    assert_eq!(joiner.wait(), Some(0));
    let last = joiner.events("block").last().unwrap().clone();
    fs::remove_dir_all(creator).unwrap();
    fs::remove_file(data).unwrap();
    Orphaned { folder, last }
}

/// Digests by height of what a peer applied in the session of this prefix.
fn digests(peer: &Running, session: &Value) -> BTreeMap<u64, String> {
    let blocks = peer.events("block").filter(|line| line["session"] == *session);
    blocks.map(|line| (line["height"].as_u64().unwrap(), line["digest"].as_str().unwrap().into())).collect()
}

fn load(dir: &Path, session: &str) -> Offline {
    Offline::load(find(dir, Some(session)).unwrap()).unwrap()
}

fn roots(offline: &Offline) -> Vec<Hash> {
    offline.state.pages().map(Page::hash).collect()
}

#[test]
fn another_peer_continues_from_its_folder_and_a_third_joins_it() {
    let orphaned = orphaned();
    let [heir, third] = ["heir", "third"].map(|name| orphaned.dir(name));
    let parent = load(&heir, "plays");
    let new = ["new", "again", "--from", "plays", "--dir", text(&heir)];
    let mut new = Running::start(new.into_iter().chain(LISTEN));
    let created = new.event("founded");
    let on = &created["founded_on"];
    assert_eq!(on["session"], parent.charter.session.to_string());
    assert_eq!((&on["height"], &on["digest"]), (&orphaned.last["height"], &orphaned.last["digest"]));
    assert_eq!(on["tokens"], orphaned.last["tokens"]);
    // Only the first fragment counts tokens, and another one may close before it.
    let counts =
        |line: &Value| line["closed"].as_array().is_some_and(|all| all.iter().any(|one| one["stream"] == 0));
    let first = new.until("a block that counts tokens", counts);
    assert!(first["tokens"].as_u64() > on["tokens"].as_u64(), "{first}");
    assert_eq!(new.events("block").next().unwrap()["height"], 1);

    let invitation = created["invitation"].as_str().unwrap().to_owned();
    let mut joiner = Running::start(["join", &invitation, "--dir", text(&third)].into_iter().chain(LISTEN));
    joiner.until("a block that counts both", |line| line["event"] == "block" && line["counted"] == 2);
    joiner.event("block");
    // Another folder can use a running session as the parent.
    let other = orphaned.dir("other");
    let running = find(&heir, Some("again")).unwrap();
    let read = ["new", "third", "--from", text(running.path()), "--dir", text(&other), "--print-manifest"];
    assert!(run(read).done().contains("[origin.session]"));
    joiner.signal(libc::SIGINT);
    assert_eq!(joiner.wait(), Some(0));
    new.signal(libc::SIGINT);
    assert_eq!(new.wait(), Some(0));

    let session = &created["session"];
    let [own, others] = [&new, &joiner].map(|peer| digests(peer, session));
    let common: Vec<u64> = own.keys().copied().filter(|height| others.contains_key(height)).collect();
    assert!(common.len() > 1, "{own:?} {others:?}");
    assert!(common.iter().all(|height| own[height] == others[height]), "{own:?} {others:?}");

    // What the third peer began with, from its own files: the parent's arrays, momentum included.
    let child = load(&third, "again");
    let origin = child.charter.manifest.origin.parent().unwrap();
    assert_eq!(origin.pages, roots(&parent));
    assert_eq!((origin.session, origin.digest), (parent.charter.session, parent.state.digest()));
    for (dir, certified) in [(&heir, true), (&third, false)] {
        let verified = run(["verify", "again", "--replay", "--json", "--dir", text(dir)]).object();
        assert_eq!(verified["problems"], 0, "{verified}");
        let from = &verified["founded_on"];
        assert_eq!((&from["session"], &from["digest"]), (&on["session"], &on["digest"]));
        assert_eq!((&from["height"], &from["certified"]), (&on["height"], &certified.into()));
    }
    let said = run(["verify", "again", "--dir", text(&third)]).done();
    let line = format!("created from session {} height {} digest", origin.session, origin.height);
    assert!(said.contains(&line) && said.contains(&origin.digest.to_string()), "{said}");

    // The new session's creator resumes it, without the abandoned parent.
    run(["leave", "plays", "--dir", text(&heir)]).done();
    let height = own.keys().last().copied();
    let mut back = Running::start(["run", "--dir", text(&heir)]);
    back.until("a later block", |line| line["event"] == "block" && line["height"].as_u64() > height);
    assert!(back.events("block").all(|line| line["session"] == *session));
}

#[test]
fn a_damaged_parent_and_contradictory_options_are_refused() {
    let orphaned = orphaned();
    let [heir, other] = ["heir", "other"].map(|name| orphaned.dir(name));
    let new = |from: &Path, more: &[&str]| {
        let argv = ["new", "again", "--from", text(from), "--dir", text(&other)];
        run(argv.into_iter().chain(LISTEN).chain(more.iter().copied()))
    };
    let in_heir = |more: &[&str]| {
        let argv = ["new", "again", "--dir", text(&heir)];
        run(argv.into_iter().chain(LISTEN).chain(more.iter().copied()))
    };
    in_heir(&["--from", "nobody"]).refused(1, &["no such folder", "no session here is called", "plays"]);
    in_heir(&["--from", "plays", "--model", "gpt:small"]).refused(2, &["a different model", "--model"]);
    in_heir(&["--from", "plays", "--stop-at", "1"]).refused(2, &["--stop-at", "tokens"]);
    run(["new", "plays", "--from", "plays", "--dir", text(&heir)]).refused(1, &["another name"]);

    // From another peer's folder: a damaged file is named, and no session is created.
    let session = find(&heir, Some("plays")).unwrap();
    let largest = |folder: &Path| {
        let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        files.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
    };
    for file in [largest(&session.blobs()), largest(&session.chain())] {
        let whole = fs::read(&file).unwrap();
        let mut damaged = whole.clone();
        damaged[whole.len() / 3] ^= 0x10;
        fs::write(&file, &damaged).unwrap();
        new(session.path(), &[]).refused(1, &["damaged", text(&file)]);
        new(&heir, &[]).refused(1, &["damaged", "driftless verify"]);
        assert!(!other.join("sessions").exists());
        fs::write(&file, &whole).unwrap();
    }
    let manifest = new(session.path(), &["--print-manifest"]).done();
    assert!(manifest.contains("[origin.session]") && manifest.contains(&parent_line(&heir)), "{manifest}");
}

fn parent_line(dir: &Path) -> String {
    format!("session = \"{}\"", load(dir, "plays").charter.session)
}
