//! An organizer runs a session with several volunteers, and changes it while it runs.

use super::*;

/// The story of docs/organizers/sessions.md. Only the model and the pace differ from the defaults, and the members volunteer to vote.
#[test]
fn a_session_is_steered_outlasts_its_creator_and_ends_with_one_model() {
    let (creator, members, late) = (User::new(), [(); 5].map(|()| User::new()), User::new());
    let mut first = creator.starts(&new("plays").replace("--batch 2", "--batch 8"));
    let invitation = first.event("founded")["invitation"].as_str().unwrap().to_owned();
    let status = creator.objects("status").remove(0);
    assert_eq!((&status["stop_at"], &status["owner"]), (&1_536_000.into(), &key(&creator).into()));
    assert!(status["depends_on"].as_str().unwrap().contains("--candidate"), "{status}");
    members[0].objects("set --name Ada");
    members[4].objects("set --name Troll");
    let mut nodes: Vec<Running> =
        members[..4].iter().map(|member| member.joins(&format!("{invitation} --candidate"))).collect();
    let mut troll = members[4].joins(&invitation);
    first.until("a block that counts six", |line| line["closed"][0]["counted"] == 6);

    for what in [key(&members[4]), invitation.clone()] {
        assert_eq!(creator.objects(&format!("revoke {what}"))[0]["in_effect"], true);
    }
    waits(&mut troll, "was removed from the session");
    let refused = late.runs(&format!("join {invitation}"));
    assert!(refused.code == Some(1) && refused.stderr.contains("was revoked"), "{refused:?}");
    members[0].runs("change --pause").refused(1, &["only the session's owner"]);
    creator.runs("change --end 1").refused(1, &["--yes"]);

    creator.objects("change --pause --learning-rate 50% --period 4");
    waits(&mut nodes[0], "has paused training for all");
    // The session is extended, and then gets an end that this test can wait for.
    creator.objects("change --end 3M");
    assert_eq!(creator.objects("status")[0]["stop_at"], 3_000_000);
    let end = number(&creator.objects("status")[0], "tokens") + 400_000;
    let resumed = number(&creator.objects(&format!("change --end {end} --resume"))[1], "height");
    assert_eq!(nodes[0].until("the change", |line| line["change"] == "resume")["height"], resumed);

    eventually("four voters", || creator.objects("status")[0]["depends_on"].is_null().then_some(()));
    let invitation = creator.objects("invite")[0]["invitation"].as_str().unwrap().to_owned();
    first.interrupt();
    let blocks: Vec<Value> = nodes.iter_mut().map(last_block).collect();
    assert!(
        blocks.iter().all(|block| block["digest"] == blocks[0]["digest"] && number(block, "tokens") >= end)
    );
    assert!(nodes[0].events("validated").count() > 1);

    nodes.iter_mut().for_each(|node| assert_eq!(node.wait(), Some(0)));

    // The creator catches up and stays online, so a member that comes after the end gets the final model from it.
    let mut serving = members[0].starts(&format!("serve{}", listen_flags(&nodes[0])));
    serving.event("started");
    let mut back = creator.starts(&format!("run{}", listen_flags(&first)));
    assert_eq!(last_block(&mut back)["digest"], blocks[0]["digest"]);
    serving.interrupt();
    assert_eq!(last_block(&mut late.starts(&format!("join {invitation}")))["digest"], blocks[0]["digest"]);
    back.interrupt();

    let verified = members[1].objects("verify --replay").remove(0);
    let changes: Vec<&str> =
        verified["changes"].as_array().unwrap().iter().map(|one| one["change"].as_str().unwrap()).collect();
    assert_eq!(changes, ["ban", "ban", "pause", "learning_rate", "period", "end", "end", "resume"]);
    assert_eq!(verified["digest"], blocks[0]["digest"]);
    members[0].objects("export --out model --credits");
    let card = std::fs::read_to_string(members[0].home.path().join("model/README.md")).unwrap();
    assert!(
        card.contains("by 6 peers") && card.contains("| Ada |") && card.contains(&key(&members[4])),
        "{card}"
    );
}

#[test]
fn a_paused_creator_votes_for_its_first_member_and_hands_the_session_over() {
    let (creator, member) = (User::new(), User::new());
    let mut first = creator.starts(&new("plays").replace("100000", "3000000"));
    let invitation = first.event("founded")["invitation"].as_str().unwrap().to_owned();
    creator.objects("pause");
    let mut node = member.joins(&invitation);
    node.until("a block that counts it", |line| line["closed"][0]["counted"] == 1);

    let member_key = key(&member);
    let removed = creator.objects(&format!("revoke {member_key}"));
    waits(&mut node, "was removed from the session");
    creator.objects(&format!("change --unban {}", removed[0]["closed_invitations"][0].as_str().unwrap()));
    creator.objects(&format!("change --unban {}", &member_key[..8]));
    let back = number(&node.event("joined"), "height");
    first.until("a later block", |line| line["event"] == "block" && number(line, "height") > back);
    creator.objects(&format!("change --owner {member_key}"));
    creator.runs("change --pause").refused(1, &["only the session's owner"]);
    node.until("the new owner", |line| line["change"] == "owner");
    member.objects("change --end 1 --yes");
    assert_eq!(last_block(&mut first)["digest"], last_block(&mut node)["digest"]);
}
