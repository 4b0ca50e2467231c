//! Checks that friends who have joined train together, also after restarts, and end with the same model.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use driftless_tests::hosts::Home;
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::TIMEOUT;
use serde_json::Value;

use super::friends::{CREATOR, Friend, Friends, PACE};

/// The text for users reports no blocks, so the nodes are asked this often.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// One update may be left from before a restart, so it takes two to show that a member trains.
const NEW_UPDATES: u64 = 2;
/// The tokens that each member trains in about three rounds.
const LAST_TOKENS: u64 = 200;

/// The number of counted updates by each member's key.
type Updates = BTreeMap<String, u64>;

/// Waits until every friend has applied new updates of all members.
pub fn await_updates(friends: &Friends) -> Result<(), Failure> {
    let before = poll(&friends.all[CREATOR], |updates| updates.len() == friends.all.len())?;
    let have_grown =
        |now: &Updates| before.iter().all(|(key, count)| now.get(key) >= Some(&(count + NEW_UPDATES)));
    friends.all.iter().try_for_each(|friend| poll(friend, have_grown).map(drop))
}

fn poll(friend: &Friend, is_enough: impl Fn(&Updates) -> bool) -> Result<Updates, Failure> {
    let member = |line: &str| {
        let member: Value = serde_json::from_str(line).ok()?;
        Some((member["member"].as_str()?.to_owned(), member["total_updates"].as_u64()?))
    };
    let began = Instant::now();
    loop {
        let updates = friend.person.asks("members").stdout.lines().filter_map(member).collect();
        if is_enough(&updates) {
            return Ok(updates);
        }
        if began.elapsed() > TIMEOUT {
            return Failure::broken(format!("not all members train: {updates:?}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Stops all nodes, acts on each home, and starts them without network flags. Returns how soon all train again.
pub fn restart(
    friends: &mut Friends,
    meanwhile: fn(&Home) -> Result<(), Failure>,
) -> Result<Duration, Failure> {
    friends.all.iter_mut().try_for_each(|friend| friend.node().interrupt())?;
    friends.all.iter().try_for_each(|friend| meanwhile(&friend.residence.home))?;
    let began = Instant::now();
    (0..friends.all.len())
        .try_for_each(|who| friends.start_node(who, &format!("driftless run {PACE}")).map(drop))?;
    friends.all.iter_mut().try_for_each(|friend| friend.node().until("reach: ").map(drop))?;
    await_updates(friends).map(|()| began.elapsed())
}

/// Completes the session after a few more rounds, and returns its digest. Fails if digests differ or a port stays open.
pub fn finish(friends: &mut Friends) -> Result<String, Failure> {
    let tokens = friends.all[CREATOR].person.asks("status").object()["tokens"].as_u64().unwrap();
    let end = tokens + LAST_TOKENS * friends.all.len() as u64;
    friends.creator_runs(&format!("driftless change --end {end} --yes"))?;
    friends.all[1..].iter_mut().try_for_each(|joiner| joiner.node().succeeds())?;
    friends.all[CREATOR].node().interrupt()?;
    let mut digests = BTreeSet::new();
    for (who, friend) in friends.all.iter().enumerate() {
        digests.insert(friend.person.asks("verify").object()["digest"].as_str().unwrap().to_owned());
        if friend.residence.home.requested_ports()? > 0 {
            return Failure::broken(format!("friend {who} left a port open at the router"));
        }
    }
    match digests.first() {
        Some(digest) if digests.len() == 1 => Ok(digest.clone()),
        _ => Failure::broken(format!("the digests differ: {digests:?}")),
    }
}
