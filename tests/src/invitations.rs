//! Invitations and revocations do what they report.

use std::path::PathBuf;

use driftless_protocol::agreed::invitation::Invitation;
use driftless_tests::peers::program::{Outcome, Running, await_unlocked, eventually, run};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::sites::patients;

const NODE: &str = "--threads 1 --no-upnp --least-step 2000";

/// The data folders of several sites, which share one table.
struct Sites(TempDir);

impl Sites {
    fn new() -> Sites {
        let sites = Sites(tempfile::tempdir().unwrap());
        std::fs::write(sites.path("rows.csv"), patients(["age", "dose", "risk"], 0..200, 40)).unwrap();
        sites
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The words of a site's command, in which `@NAME` stands for a file.
    fn words(&self, site: &str, command: &str) -> Vec<PathBuf> {
        let word = |word: &str| word.strip_prefix('@').map_or(word.into(), |name| self.path(name));
        format!("{command} --dir @{site}").split(' ').map(word).collect()
    }

    fn run(&self, site: &str, command: &str) -> Outcome {
        run(self.words(site, command))
    }

    fn start(&self, site: &str, command: &str) -> Running {
        Running::start(self.words(site, &format!("{command} {NODE} --listen 127.0.0.1:0")))
    }

    /// Starts the creator, whose invitation goes into the file `first`.
    fn create(&self) -> Running {
        let mut creator =
            self.start("creator", "new ward --private --data @rows.csv --model linear --method fedavg");
        self.keep("first", &creator.event("founded"));
        creator
    }

    /// Starts the creator of a default session, whose table is shared.
    fn create_shared(&self, options: &str) -> Running {
        let mut creator = self.start("creator", &format!("new ward --data @rows.csv {options}"));
        self.keep("first", &creator.event("founded"));
        creator
    }

    fn key(&self, site: &str) -> String {
        self.run(site, "identity --json").object()["key"].as_str().unwrap().into()
    }

    /// Whether a new machine with this invitation gets nothing.
    fn is_shut_out(&self, site: &str, file: &str) -> bool {
        let outcome = self.run(site, &format!("join @{file} {NODE} --listen 127.0.0.1:0"));
        let is_empty = self.path(site).join("sessions").read_dir().into_iter().flatten().next().is_none();
        outcome.code == Some(1) && outcome.stderr.contains("admits only invited peers") && is_empty
    }

    fn invite(&self, file: &str, options: &str) {
        self.keep(file, &self.run("creator", &format!("invite --json {options}")).object());
    }

    fn keep(&self, file: &str, object: &Value) {
        std::fs::write(self.path(file), object["invitation"].as_str().unwrap()).unwrap();
    }

    fn join(&self, site: &str, file: &str) -> Running {
        self.start(site, &format!("join @{file} --data @rows.csv"))
    }

    fn open_invitations(&self) -> Vec<Value> {
        let lines = self.run("creator", "invitations --json").done();
        lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["id"].clone()).collect()
    }

    fn stop(&self, site: &str, mut running: Running) {
        running.signal(libc::SIGINT);
        assert_eq!(running.wait(), Some(0));
        await_unlocked(&self.path(site));
    }
}

#[test]
fn revoke_reports_what_happened() {
    let sites = Sites::new();
    let creator = sites.create();
    let [first] = sites.open_invitations().try_into().unwrap();
    sites.invite("delegate.txt", "--role invite --once");
    let mut delegate = sites.join("delegate", "delegate.txt");
    delegate.event("joined");
    delegate.event("block");
    sites.run("delegate", "revoke @first").refused(1, &["nothing was revoked"]);

    let mut member = sites.join("member", "first");
    let height = member.event("joined")["height"].as_u64();
    delegate.until("the member's block", |line| line["event"] == "block" && line["height"].as_u64() > height);
    let mut other = sites.join("other", "first");
    other.event("joined");
    let key = sites.key("member");
    sites.run("delegate", &format!("revoke {key}")).refused(1, &["nothing was revoked", "remove members"]);
    let removed = sites.run("creator", &format!("revoke {key} --json")).object();
    assert_eq!((&removed["in_effect"], &removed["closed_invitations"]), (&json!(true), &json!([first])));
    assert!(sites.is_shut_out("returning", "first"));
    let since = sites.run("creator", "status --json").object()["height"].as_u64();
    other.until("a round of the others", |line| line["counted"] == 3 && line["height"].as_u64() > since);
    let id = &first.as_str().unwrap()[..8];
    assert_eq!(sites.run("creator", &format!("revoke {id} --json")).object()["in_effect"], true);

    let text = std::fs::read_to_string(sites.path("first")).unwrap();
    let damaged = sites.run("creator", &format!("revoke {}", &text[..text.len() - 3]));
    assert!(damaged.code == Some(1) && !damaged.stderr.contains(&text[40..80]), "{damaged:?}");
    sites.stop("creator", creator);
    assert!(sites.open_invitations().is_empty());
    assert!(
        sites.path("creator/sessions").read_dir().unwrap().all(|one| one
            .unwrap()
            .path()
            .join("gossip-key")
            .is_file())
    );
}

/// On loopback nobody relays, so the delegate's invitation holds no address of the voter.
#[test]
fn a_peer_invited_by_a_member_that_does_not_vote_finds_the_voter() {
    let sites = Sites::new();
    let _creator = sites.create();
    sites.invite("delegate.txt", "--role invite --once");
    let mut delegate = sites.join("delegate", "delegate.txt");
    delegate.event("joined");
    sites.keep("member.txt", &sites.run("delegate", "invite --json").object());
    assert!(sites.join("member", "member.txt").event("joined")["height"].as_u64() > Some(1));
}

#[test]
fn a_follower_uses_up_a_single_use_invitation_for_good() {
    let sites = Sites::new();
    let creator = sites.create();
    sites.invite("once", "--once --role follow");
    let mut follower = sites.join("follower", "once");
    follower.event("block");
    sites.stop("follower", follower);
    sites.stop("creator", creator);

    // The restarted creator has another port, so the old ticket gets its new addresses.
    let mut creator = sites.start("creator", "run");
    creator.event("block");
    sites.invite("later", "--role follow");
    let read = |file| Invitation::from_text(&std::fs::read_to_string(sites.path(file)).unwrap()).unwrap();
    let again = Invitation { ticket: read("once").ticket, ..read("later") };
    std::fs::write(sites.path("once"), again.to_text().unwrap()).unwrap();
    let second = sites.run("second", &format!("join @once --data @rows.csv {NODE} --listen 127.0.0.1:0"));
    assert!(second.code == Some(1) && second.stderr.contains("invitation"), "{second:?}");
    sites.join("follower", "once").event("block");
}

const ENDLESS: &str = "--model linear --stop-at 1000M --period 50";

#[test]
fn in_a_default_session_a_revoked_or_used_invitation_and_a_banned_member_open_nothing() {
    let sites = Sites::new();
    let _creator = sites.create_shared(ENDLESS);
    sites.invite("once", "--once");
    let mut member = sites.start("member", "join @once");
    member.event("joined");
    assert!(!sites.run("creator", "revoke @first").stderr.contains("limits only who trains"));

    // A member can still invite a follower, which the creator serves too, and that one can invite another.
    sites.keep("members", &sites.run("member", "invite --json").object());
    let read = |file| Invitation::from_text(&std::fs::read_to_string(sites.path(file)).unwrap()).unwrap();
    let at_creator = Invitation { ticket: read("members").ticket, ..read("first") };
    std::fs::write(sites.path("at-creator"), at_creator.to_text().unwrap()).unwrap();
    let mut follower = sites.start("follower", "join @at-creator");
    follower.event("block");
    sites.keep("followers", &sites.run("follower", "invite --json").object());
    sites.start("guest", "join @followers").event("block");

    sites.run("creator", &format!("revoke {}", sites.key("member"))).done();
    eventually("the member's refusal", || (sites.run("member", "invite").code == Some(1)).then_some(()));
    std::thread::scope(|scope| {
        for file in ["first", "once", "members", "at-creator"] {
            let sites = &sites;
            scope.spawn(move || assert!(sites.is_shut_out(&format!("with-{file}"), file), "{file}"));
        }
    });
    // The chain goes on without the member and its follower.
    let height = |site| sites.run(site, "status --json").object()["height"].as_u64().unwrap();
    let (banned, others) = (height("creator"), || ["member", "follower"].map(height));
    eventually("later blocks", || (height("creator") > banned + 3).then_some(()));
    assert!(others().iter().all(|height| *height <= banned), "{:?} after {banned}", others());
}

#[test]
fn in_a_session_that_anyone_can_read_the_commands_say_so() {
    let sites = Sites::new();
    let printed =
        sites.run("creator", &format!("new ward --data @rows.csv {ENDLESS} --print-manifest")).done();
    let settings = printed.split("[extensions").next().unwrap();
    std::fs::write(
        sites.path("manifest.toml"),
        format!(
            "{settings}[extensions.invited_readers]\nvalue = false\n[extensions.strict_reading]\nvalue = true"
        ),
    )
    .unwrap();
    let _creator = sites.create_shared("--manifest @manifest.toml");
    for command in ["invite --once", "invite --until 1h", "revoke @first"] {
        let notes = sites.run("creator", command).stderr;
        assert!(notes.contains("Anyone who connects can still get"), "{command}: {notes}");
    }
}

#[test]
fn the_creator_hands_the_vote_to_a_friend_and_takes_it_back() {
    let sites = Sites::new();
    let creator = sites.create_shared(ENDLESS);
    let mut friends = ["a", "b"].map(|site| sites.start(site, "join @first"));
    friends.iter_mut().for_each(|friend| drop(friend.event("joined")));
    let (status, voter) = (|site| sites.run(site, "status --json").object(), sites.key("a"));
    eventually("a path between the friends", || status("a")["paths"].get(sites.key("b")).map(drop));
    sites.run("b", &format!("change --voter {voter}")).refused(1, &["only the session's owner"]);
    sites.run("creator", &format!("change --voter {}", &voter[..8])).done();
    sites.stop("creator", creator);
    let left = status("a")["height"].as_u64().unwrap();
    let both_train = |line: &Value| line["event"] == "block" && line["counted"] == 2;
    friends[1].until("blocks without the creator", |line| {
        both_train(line) && line["height"].as_u64() > Some(left + 3)
    });

    let mut creator = sites.start("creator", "run");
    creator.event("block");
    sites.run("creator", "change --voter me").done();
    assert_eq!(status("creator")["voter"], true);
    eventually("the friend's return to training", || (status("a")["voter"] == false).then_some(()));
    let back = status("creator")["height"].as_u64();
    creator.until("a block with all three", |line| line["counted"] == 3 && line["height"].as_u64() > back);
}
