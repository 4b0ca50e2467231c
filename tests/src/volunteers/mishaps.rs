//! An organizer recovers a session from its mishaps.

use serde_json::json;

use super::*;

/// A model that learns within seconds.
const QUICK: &str = "new plays --data text.txt --model gpt:1-2-16-16 --batch 32 --period 10 --tokens 2M --learning-rate 0.01 --seed 1";
const PACE: &str = "--least-step 12000";

/// Starts such a session with a member. Returns both nodes, and the invitation.
fn train_together(creator: &User, member: &User) -> (Running, Running, String) {
    let mut first = creator.starts(&format!("{QUICK} {PACE} --min-sites 2"));
    let invitation = first.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut second = member.starts(&format!("join {invitation} {PACE} --keep-history"));
    second.event("joined");
    (first, second, invitation)
}

fn status(user: &User) -> Value {
    user.objects("status").remove(0)
}

fn loss(user: &User, flags: &str) -> f64 {
    user.objects(&format!("eval plays {flags}"))[0]["loss"].as_f64().unwrap()
}

#[test]
fn a_wrecked_model_is_rolled_back_and_ends_like_an_undisturbed_one() {
    let [creator, member, absent, undisturbed, its_member] = [(); 5].map(|()| User::new());
    let (mut reference, _other, _) = train_together(&undisturbed, &its_member);
    member.objects("set --name Ada");
    let (mut first, mut second, invitation) = train_together(&creator, &member);
    absent.joins(&invitation).interrupt();
    first.until("some progress", |line| line["tokens"].as_u64() > Some(300_000));
    first.event("validated");

    // 50% was meant.
    let changed = creator.objects("change --learning-rate 0.5").remove(0);
    assert!(changed["warning"].as_str().unwrap().contains("5000%"), "{changed}");
    first.until("the warning", |line| line["text"].as_str().is_some_and(|text| text.contains("has jumped")));
    creator.objects("change --pause");
    first.interrupt();
    let mut first = creator.starts(&format!("run {PACE}{}", listen_flags(&first)));
    waits(&mut first, "has paused training for all");
    let wrecked = status(&creator);
    assert!(wrecked["validation_warning"].as_str().unwrap().contains("--rollback best"), "{wrecked}");
    let chosen = creator.objects("eval plays --best").remove(0);
    let (best, height) = (chosen["loss"].as_f64().unwrap(), number(&chosen, "height"));
    assert!(best < 1.01 * loss(&creator, &format!("--height {}", number(&wrecked, "best_height"))));
    assert!(loss(&creator, "") > 1.1 * best);
    assert_eq!(loss(&member, &format!("--height {height}")), best);
    member.runs("sample --best").refused(1, &["The owner and the voters keep one"]);
    creator.runs("change --rollback 999999").refused(1, &[&format!(" {height}, ")]);

    let changes = creator.objects("change --rollback best");
    assert_eq!((&changes[0]["height"], &changes[1]["value"]), (&changes[1]["height"], &1_000_000.into()));
    assert_eq!(loss(&creator, ""), best);
    let rolled_back = number(&changes[0], "height");
    let summary = eventually("the rollback's summary", || {
        Some(status(&creator)["summary"].take()).filter(|summary| number(summary, "height") >= rolled_back)
    });
    let measured = summary["result"]["height"].as_u64();
    assert!(measured.is_none_or(|measured| measured >= rolled_back), "{summary}");
    creator.objects("change --resume");
    let last = last_block(&mut first);
    assert_eq!(last_block(&mut second)["digest"], last["digest"]);
    assert_eq!(last_block(&mut absent.starts("run"))["digest"], last["digest"]);
    assert_eq!(second.events("joined").count(), 1);
    last_block(&mut reference);
    let (recovered, expected) = (loss(&creator, ""), loss(&undisturbed, ""));
    eprintln!("the loss is {recovered} after the rollback, and {expected} undisturbed");
    assert!(recovered < 1.02 * expected);
    let verified = member.objects("verify --replay").remove(0);
    assert_eq!((&verified["replayed_from"], &verified["digest"]), (&0.into(), &last["digest"]));
    assert_eq!(verified["changes"][2]["value"]["height"], height);

    let kept = status(&creator)["kept_heights"][0].clone();
    first.interrupt();
    assert_eq!(
        creator.starts(&format!("new more --from plays --height {kept}")).event("founded")["founded_on"]["height"],
        kept
    );
    creator.objects("export more --out model --credits");
    assert!(
        std::fs::read_to_string(creator.home.path().join("model/README.md")).unwrap().contains("| Ada |")
    );
}

#[test]
fn the_state_before_a_high_rate_is_kept_also_just_after_a_lower_rate() {
    let creator = User::new();
    let (mut first, _) = creator.creates("plays");
    first.until("a counted round", |line| line["closed"][0]["counted"] == 1);
    let lowered = creator.objects("change --pause --learning-rate 80%").remove(0);
    creator.objects("change --learning-rate 3000% --yes");
    eventually("the state from before the high rate", || {
        status(&creator)["kept_heights"].as_array()?.contains(&lowered["height"]).then_some(())
    });
}

#[test]
fn an_owner_who_only_votes_gets_the_best_of_what_the_others_have_trained() {
    let (creator, member) = (User::new(), User::new());
    let (mut first, _second, _) = train_together(&creator, &member);
    first.event("validated");
    creator.objects("pause");
    let paused_at = number(&status(&creator), "height");
    first.until("the member's work", |line| {
        line["event"] == "block" && number(line, "height") > paused_at + 20
    });
    creator.objects("change --pause");
    let best = creator.runs("eval plays --best --json");
    assert!(best.stderr.contains("comparing the kept states and the latest"), "{best:?}");
    assert!(number(&best.object(), "height") > paused_at + 8);
}

#[test]
fn a_new_owner_resets_the_voters_after_a_restart_and_its_pending_changes_apply_together() {
    let (creator, owner) = (User::new(), User::new());
    let (mut first, invitation) = creator.creates("plays");
    let mut second = owner.joins(&invitation);
    creator.objects(&format!("change --pause --owner {}", key(&owner)));
    second.until("the new owner", |line| line["change"] == "owner");
    owner.runs("leave").refused(1, &["can resume it", "--yes"]);
    creator.runs("reset --yes").refused(1, &["only the session's owner"]);
    owner.runs("reset --yes").refused(1, &["no reset is needed"]);
    assert!(creator.objects("stop")[0]["warning"].as_str().unwrap().contains("no quorum without this peer"));
    first.wait();

    let pending = || status(&owner)["pending_changes"].take();
    let _unanswered = owner.starts("change --resume --period 5 --learning-rate 5000%");
    eventually("pending changes", || (pending()[2]["change"] == "resume").then_some(()));
    eventually("the state from before the high rate", || {
        let status = status(&owner);
        status["kept_heights"].as_array()?.contains(&status["height"]).then_some(())
    });
    assert_eq!(owner.objects("change --learning-rate 100%")[0]["in_effect"], true);
    assert_eq!(pending(), json!([{ "change": "period", "value": 5 }, { "change": "resume" }]));
    second.signal(libc::SIGKILL);
    second.wait();
    // An earlier release stored one list for each command.
    let session = std::fs::read_dir(owner.dir().join("sessions")).unwrap().next().unwrap().unwrap();
    let file = session.path().join("pending-changes.json");
    let mut queue: Vec<Value> = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    queue.push(json!([{ "change": "period", "value": 3 }]));
    std::fs::write(file, json!(queue).to_string()).unwrap();
    let mut second = owner.starts("run --least-step 100000");
    waits(&mut second, "no quorum without it");
    assert_eq!(status(&owner)["missing_voters"][0], key(&creator));
    owner.objects("reset --yes");
    let [resume, period] = ["resume", "period"].map(|name| second.until(name, |line| line["change"] == name));
    assert_eq!((&period["height"], &period["value"]), (&resume["height"], &3.into()));
    second.until("a block that counts it", |line| line["closed"][0]["counted"] == 1);
    assert!(second.events("changed").all(|line| line["change"] != "learning_rate"));
}

#[test]
fn a_member_that_was_away_resets_its_optimizer_once_and_gets_the_model_after_a_changed_end() {
    let (creator, member) = (User::new(), User::new());
    let mut first = creator.starts(&format!("-v {} --forever --keep-history", new("plays")));
    let mut second = member.joins(first.event("founded")["invitation"].as_str().unwrap());
    both_are_counted(&mut second);
    second.interrupt();
    creator.objects("change --rollback 1");
    let resets = |log: &str| log.matches("the inner optimizer starts afresh").count();
    for expected in [1, 0] {
        let height = number(&status(&creator), "height");
        let mut second = member.starts("-v run --least-step 100000");
        second.until("a new block that counts two", |line| {
            line["closed"][0]["counted"] == 2 && number(line, "height") > height
        });
        assert_eq!(resets(&second.interrupt()), expected);
    }
    creator.objects("change --end 1 --yes");
    assert_eq!(last_block(&mut first)["digest"], last_block(&mut member.starts("run"))["digest"]);
    let log = first.interrupt();
    assert!(resets(&log) == 1 && log.contains("stays online"), "{log}");
}

#[test]
fn a_sole_voter_comes_back_with_nothing_but_its_key() {
    let [creator, member, heir] = [(); 3].map(|()| User::new());
    let (mut first, invitation) = creator.creates("plays");
    let mut second = member.joins(&invitation);
    both_are_counted(&mut second);
    first.interrupt();
    std::fs::copy(creator.dir().join("identity"), heir.dir().join("identity")).unwrap();
    let invitation = member.objects("invite")[0]["invitation"].as_str().unwrap().to_owned();
    let mut back = heir.starts(&format!("join {invitation} --least-step 100000"));
    waits(&mut back, "has stopped signing");
    heir.objects("resume --vote");
    let height = first.events("block").map(|block| number(block, "height")).max().unwrap();
    second.until("later blocks", |line| line["event"] == "block" && number(line, "height") > height + 4);
}
