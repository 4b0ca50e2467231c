//! Totals outlast absence and removal, and names reach the other members.

use serde_json::Value;

use super::{User, both_are_counted, eventually};

/// What the user's folder says about a past or present member.
fn listed(user: &User, key: &Value) -> Value {
    user.objects("members --former").into_iter().find(|row| row["member"] == *key).unwrap_or_default()
}

#[test]
fn a_total_outlasts_removal_and_a_late_joiner_learns_it_with_the_name() {
    let (creator, member, late) = (User::new(), User::new(), User::new());
    let (mut first, invitation) = creator.creates("plays");
    member.runs("set --name 'Ada <b>'").done();
    let mut second = member.joins(&invitation);
    let key = member.objects("identity").remove(0)["key"].take();
    eventually("the name", || (listed(&creator, &key)["name"] == "Ada <b>").then_some(()));
    both_are_counted(&mut second);
    drop(second);
    let former = eventually("the removal", || {
        Some(listed(&creator, &key)).filter(|row| row["event"] == "former_member")
    });

    let blocks = creator.objects("history");
    let slots = blocks
        .iter()
        .flat_map(|block| block["closed"].as_array().unwrap())
        .filter(|slot| slot["stream"] == 0);
    let own =
        slots.flat_map(|slot| slot["counted"].as_array().unwrap()).filter(|update| update["member"] == key);
    let tokens: u64 = own.map(|update| update["tokens"].as_u64().unwrap()).sum();
    assert!(tokens > 0 && former["total_tokens"] == tokens, "{former} {tokens}");
    assert!(
        creator
            .runs("members")
            .done()
            .lines()
            .any(|line| line.contains("former") && line.ends_with("Ada <b>"))
    );
    assert_eq!(creator.objects("members").len(), 1);

    let _third = late.joins(&invitation);
    eventually("the voter's totals", || (listed(&late, &key) == former).then_some(()));

    let mut again = member.starts("run --least-step 100000");
    again.event("joined");
    eventually("more credit", || {
        (member.objects("status")[0]["own_tokens"].as_u64() > Some(tokens)).then_some(())
    });
    first.interrupt();
}
