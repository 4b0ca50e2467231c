//! Members that stand for several ranks, such as a cluster under `torchrun`. Each of their steps takes one batch per rank.

use super::leases::grant;
use super::{ControlPage, LeaseRules};
use crate::basics::identity::PeerKey;

impl ControlPage {
    /// The most batches that a step of this member may take.
    pub(crate) fn group_size(&self, key: &PeerKey) -> u16 {
        self.groups.binary_search_by_key(key, |(member, _)| *member).map_or(1, |at| self.groups[at].1)
    }

    /// Records a new member's group size and enlarges its lease to match.
    pub(crate) fn set_group_size(&mut self, key: PeerKey, size: u16, leases: LeaseRules) {
        let Some(index) = self.index_of(&key).filter(|_| size > 1) else { return };
        self.use_long_layout();
        let at = self.groups.partition_point(|(member, _)| *member < key);
        self.groups.insert(at, (key, size));
        self.renew_lease(index, leases, self.closed[0]);
    }

    pub(super) fn forget_group_size(&mut self, key: &PeerKey) {
        self.groups.retain(|(member, _)| member != key);
    }

    /// Fills a member's leases up to the target for its group size.
    pub(super) fn renew_lease(&mut self, index: usize, leases: LeaseRules, ordinal: u32) {
        let size = u32::from(self.group_size(&self.members[index].key));
        let leases = LeaseRules { target: leases.target.saturating_mul(size), ..leases };
        grant(&mut self.pool, &mut self.members[index], leases, ordinal);
    }
}
