//! The upload bandwidths that members have measured, in sessions with the extension `fast_voters`. They cannot be verified.

use bincode::{Decode, Encode};

use super::ControlPage;
use crate::agreed::block::Height;
use crate::basics::identity::PeerKey;

/// A member's upload bandwidth.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Uplink {
    member: PeerKey,
    /// Bytes per second; zero once the member has lost a seat by silence.
    rate: u64,
    /// The height of the block that set it. Earlier statements cannot be replayed.
    height: Height,
}

/// Whether voters with this upload bandwidth had better forward the updates and serve the results, than leave that to the links of
/// `members` members with the `usual` bandwidth. Each voter then uploads for its share of the members.
pub(crate) fn can_serve_all(voter: u64, usual: u64, members: u64, voters: u64) -> bool {
    const LEAST_FACTOR: u64 = 4;
    usual > 0 && voter / usual >= (3 * members / (4 * voters).max(1)).max(LEAST_FACTOR)
}

impl ControlPage {
    fn uplink_of(&self, key: &PeerKey) -> Option<Uplink> {
        let all = &self.uplinks;
        all.binary_search_by_key(key, |uplink| uplink.member).ok().map(|at| all[at])
    }

    /// A member's declared upload bandwidth in bytes per second, or zero if it is unknown.
    pub fn uplink(&self, key: &PeerKey) -> u64 {
        self.uplink_of(key).map_or(0, |uplink| uplink.rate)
    }

    /// The height at which that last changed.
    pub(crate) fn uplink_changed(&self, key: &PeerKey) -> Option<Height> {
        self.uplink_of(key).map(|uplink| uplink.height)
    }

    /// The lower median of the known bandwidths, or zero without any.
    pub(crate) fn usual_uplink(&self) -> u64 {
        let mut rates: Vec<u64> =
            self.uplinks.iter().map(|uplink| uplink.rate).filter(|rate| *rate > 0).collect();
        rates.len().checked_sub(1).map_or(0, |last| *rates.select_nth_unstable(last / 2).1)
    }

    /// Whether every voter's link is so much faster than the usual one that the voters forward the updates and serve the results.
    pub(crate) fn has_fast_voters(&self) -> bool {
        let slowest = self.seats.iter().map(|key| self.uplink(key)).min().unwrap_or(0);
        slowest > 0
            && can_serve_all(slowest, self.usual_uplink(), self.members.len() as u64, self.seats.len() as u64)
    }

    /// Whether the voters were fast when a stream's open slot opened.
    pub(crate) fn is_fast_slot(&self, stream: u16) -> bool {
        self.fast_streams.contains(&stream)
    }

    /// Records that for the slot that opens now.
    pub(crate) fn note_fast_slot(&mut self, stream: u16) {
        let is_fast = self.has_fast_voters();
        self.fast_streams.retain(|other| *other != stream);
        self.fast_streams.extend(is_fast.then_some(stream));
        self.fast_streams.sort_unstable();
    }

    pub(crate) fn set_uplink(&mut self, member: PeerKey, rate: u64) {
        let uplink = Uplink { member, rate, height: self.height };
        match self.uplinks.binary_search_by_key(&member, |uplink| uplink.member) {
            Ok(at) => self.uplinks[at] = uplink,
            Err(at) => self.uplinks.insert(at, uplink),
        }
    }

    pub(super) fn forget_uplink(&mut self, key: &PeerKey) {
        self.uplinks.retain(|uplink| uplink.member != *key);
    }
}
