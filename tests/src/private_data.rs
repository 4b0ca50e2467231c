//! Two sites train one language model on private datasets.

use std::path::{Path, PathBuf};

use driftless_protocol::Hash;

use driftless_tests::peers::program::{LONG_RUN, Running, run, text};

/// Writes the manifest of a session that trains on its creator's private text.
fn manifest(folder: &Path, own: &Path, dir: &Path) -> PathBuf {
    let argv = "new draft --period 2 --stop-at 20000 --tokens 20000 --committee sole-voter --print-manifest";
    let draft = ["--data", text(own), "--dir", text(dir)];
    let printed = run(argv.split(' ').chain(draft)).done();
    let (before, rest) = printed.split_once("[data.public]").unwrap();
    let (_, after) = rest.split_once("[deadline]").unwrap();
    let private = "[data.private]\nmax_tokens_per_slot = 100000\n\n[deadline]";
    let file = folder.join("session.toml");
    std::fs::write(&file, [before, private, after].concat()).unwrap();
    file
}

#[test]
fn a_text_that_is_cut_short_while_it_is_trained_on_ends_no_process() {
    let folder = tempfile::tempdir().unwrap();
    let [own, dir] = ["own.txt", "here"].map(|name| folder.path().join(name));
    std::fs::write(&own, &driftless_compute::TINY_SHAKESPEARE[..400_000]).unwrap();
    let file = manifest(folder.path(), &own, &dir);
    let long = std::fs::read_to_string(&file).unwrap().replace("stop_at = 20000", "stop_at = 2000000000");
    std::fs::write(&file, long).unwrap();
    let found = ["new", "silo", "--manifest", text(&file), "--data", text(&own), "--dir", text(&dir)];
    let mut creator = Running::start(found.iter().chain(&["--listen", "127.0.0.1:0", "--threads", "1"]));
    creator.event("trained");
    std::fs::write(&own, "gone").unwrap();
    creator.until("word of it", |line| line.to_string().contains("own.txt changed during training"));
    creator.signal(libc::SIGINT);
    assert_eq!(creator.wait(), Some(0));
}

#[test]
fn sites_train_on_private_datasets_that_no_other_peer_gets() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let [own, theirs, dir, joiner] = ["own.txt", "theirs.txt", "here", "there"].map(at);
    let plays = driftless_compute::TINY_SHAKESPEARE;
    std::fs::write(&own, &plays[..40_000]).unwrap();
    std::fs::write(&theirs, &plays[40_000..80_000]).unwrap();

    let node = ["--listen", "127.0.0.1:0", "--threads", "1"];
    let found =
        ["new", "silos", "--private", "--data", text(&own), "--dir", text(&dir), "--committee", "sole-voter"];
    // Alone, the creator could finish before the other site arrives.
    let terms = ["--min-sites", "2", "--period", "2", "--stop-at", "20000", "--tokens", "20000"];
    let mut creator = Running::start(found.iter().chain(&terms).chain(&node));
    let created = creator.event("founded");
    let [session, invitation] = ["session", "invitation"].map(|name| created[name].as_str().unwrap());

    let join = ["join", invitation, "--dir", text(&joiner)];
    let bare = run(join.iter().chain(&node));
    assert!(bare.code == Some(1) && bare.stderr.contains("pass your files with --data"), "{bare:?}");
    let mut joined = Running::start(join.iter().chain(&["--data", text(&theirs)]).chain(&node));

    assert_eq!((creator.wait(), joined.wait()), (Some(0), Some(0)));
    let last = creator.events("block").last().unwrap().clone();
    assert_eq!(joined.events("block").last().unwrap()["digest"], last["digest"]);
    assert!(creator.events("block").any(|block| block["counted"] == 2), "the other silo was never counted");
    for node in [&dir, &joiner] {
        let blobs = node.join("sessions").join(session).join("blobs");
        assert!(blobs.is_dir());
        for own in [&plays[..40_000], &plays[40_000..80_000]] {
            assert!(!blobs.join(Hash::of(own).to_string()).exists(), "a text that others can fetch");
        }
    }
}

/// A private UTF-16 file, and a shared JSON Lines file of which a joiner has its own copy.
#[test]
fn datasets_are_accepted_in_utf_16_and_json_lines() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let plays = std::str::from_utf8(&driftless_compute::TINY_SHAKESPEARE[..40_000]).unwrap();
    let wide: Vec<u8> = format!("\u{feff}{plays}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let line = |text: &str| serde_json::json!({ "text": text }).to_string();
    let lines: Vec<String> = plays.split("\n\n").map(line).collect();
    std::fs::write(at("wide.txt"), wide).unwrap();
    std::fs::write(at("plays.jsonl"), lines.join("\n")).unwrap();
    let node = ["--listen", "127.0.0.1:0", "--threads", "1"];

    let dir = at("private");
    let new =
        ["new", "own", "--private", "--min-sites=1", "--data", text(&at("wide.txt")), "--dir", text(&dir)]
            .map(str::to_owned);
    let mut own = Running::start(new.iter().map(String::as_str).chain(node));
    own.event("trained");
    own.signal(libc::SIGINT);
    own.wait();
    Running::start(["run", "--dir", text(&dir)]).event("trained");

    let [dir, joiner, data] = ["public", "joiner", "plays.jsonl"].map(at);
    let [dir, joiner, data] = [&dir, &joiner, &data].map(|path| text(path));
    let mut creator =
        Running::start(["new", "all", LONG_RUN, "--data", data, "--dir", dir].into_iter().chain(node));
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut joined =
        Running::start(["join", &invitation, "--data", data, "--dir", joiner].into_iter().chain(node));
    joined.event("joined");
    let manifest = run(["verify", "all", "--json", "--dir", joiner]);
    assert_eq!(manifest.code, Some(0), "{manifest:?}");
}
