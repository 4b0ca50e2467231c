//! Who gets the seats where the founder starts a committee anew.

use super::Session;
use crate::agreed::committee::MAX_SEATS;
use crate::agreed::election;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;

impl Session {
    /// Whether a peer is a member, or has a seat.
    pub(super) fn is_of_session(&self, peer: &PeerKey) -> bool {
        let control = &self.state.control;
        control.index_of(peer).is_some() || control.seats.contains(peer)
    }

    /// Voters that say something, and candidates in the place of the others.
    pub(super) fn seats_of_those_in_reach(&self, now: Time) -> Result<Vec<PeerKey>, String> {
        let control = &self.state.control;
        let there = |key: &&PeerKey| **key == self.me || self.speaks(now, key);
        let heard: Vec<PeerKey> = control.seats.iter().filter(there).copied().collect();
        if heard.len() >= self.charter.quorum(control.seats.len()) {
            return Err(format!(
                "{} of {} voters answer, which is a quorum: they can decide. If some of them answer and never \
                 vote, name those who shall: `driftless reset --seats KEY,...`",
                heard.len(),
                control.seats.len()
            ));
        }
        let candidates = election::candidates(control).into_iter();
        let candidates = candidates.filter(|key| *key == self.me || self.connected.contains(key));
        let mut seats: Vec<PeerKey> =
            heard.into_iter().chain(candidates).filter(|key| !self.is_convicted(key)).collect();
        seats.truncate(control.seats.len());
        if seats.is_empty() {
            seats.push(self.me);
        }
        Ok(seats)
    }

    /// Those whom the founder's user chose, if they could decide.
    pub(super) fn seats_of_chosen(&self, mut chosen: Vec<PeerKey>) -> Result<Vec<PeerKey>, String> {
        chosen.sort_unstable();
        chosen.dedup();
        if !(1..=MAX_SEATS).contains(&chosen.len()) {
            return Err(format!("a committee has 1 to {MAX_SEATS} seats, not {}", chosen.len()));
        }
        if let Some(key) = chosen.iter().find(|key| !self.is_of_session(key) || self.is_convicted(key)) {
            return Err(format!("{} is no member of this session", key.short()));
        }
        let here = |key: &&PeerKey| **key == self.me || self.connected.contains(key);
        let (here, quorum) = (chosen.iter().filter(here).count(), self.charter.quorum(chosen.len()));
        if here < quorum {
            return Err(format!(
                "{here} of the {} chosen voters can be reached, and {quorum} are needed to decide",
                chosen.len()
            ));
        }
        Ok(chosen)
    }

    fn is_convicted(&self, key: &PeerKey) -> bool {
        self.state.control.convicted.binary_search(key).is_ok()
    }
}
