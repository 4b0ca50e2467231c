//! Chooses the new voters when the session's owner resets the committee.

use crate::agreed::committee::MAX_SEATS;
use crate::agreed::election;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;
use crate::session::context::Context;

/// Whether a peer is a member, or has a seat.
pub(super) fn is_of_session(cx: &Context, peer: &PeerKey) -> bool {
    let control = &cx.state.control;
    control.index_of(peer).is_some() || control.seats.contains(peer)
}

/// The responsive voters, with candidates replacing the others.
pub(super) fn seats_of_those_in_reach(now: Time, cx: &Context) -> Result<Vec<PeerKey>, String> {
    let control = &cx.state.control;
    let there = |key: &&PeerKey| **key == cx.me || cx.speaks(now, key);
    let heard: Vec<PeerKey> =
        control.seats.iter().filter(|key| control.seat_of(key).is_some()).filter(there).copied().collect();
    if heard.len() >= cx.charter.quorum(control.seats.len()) {
        return Err(format!(
            "{} of {} voters are reachable, which is a quorum, so no reset is needed. If some of them are \
             reachable but never vote, name the new voters with `driftless reset --voters KEY,...`",
            heard.len(),
            control.seats.len()
        ));
    }
    let candidates = election::candidates(control).into_iter();
    let candidates = candidates.filter(|key| *key == cx.me || cx.connected.contains(key));
    let mut seats: Vec<PeerKey> =
        heard.into_iter().chain(candidates).filter(|key| !is_convicted(cx, key)).collect();
    seats.truncate(control.seats.len());
    if seats.is_empty() {
        seats.push(cx.me);
    }
    Ok(seats)
}

/// The voters that the user chose, if a quorum of them is reachable.
pub(super) fn seats_of_chosen(cx: &Context, mut chosen: Vec<PeerKey>) -> Result<Vec<PeerKey>, String> {
    chosen.sort_unstable();
    chosen.dedup();
    if !(1..=MAX_SEATS).contains(&chosen.len()) {
        return Err(format!("a committee must have 1 to {MAX_SEATS} seats, not {}", chosen.len()));
    }
    // The owner may have been removed for its absence.
    let is_outside = |key: &&PeerKey| **key != cx.me && !is_of_session(cx, key) || is_convicted(cx, key);
    if let Some(key) = chosen.iter().find(is_outside) {
        return Err(format!("{} is not a member of this session", key.short()));
    }
    let here = |key: &&PeerKey| **key == cx.me || cx.connected.contains(key);
    let (here, quorum) = (chosen.iter().filter(here).count(), cx.charter.quorum(chosen.len()));
    if here < quorum {
        return Err(format!(
            "only {here} of the {} chosen voters are reachable, but a quorum needs {quorum}",
            chosen.len()
        ));
    }
    Ok(chosen)
}

fn is_convicted(cx: &Context, key: &PeerKey) -> bool {
    cx.state.control.convicted.binary_search(key).is_ok()
}
