//! The state of a session with an owner: the list of its changes, of which the latest of each kind holds.

use super::{ControlPage, Draw, LeaseRules, MAX_MEMBERS};
use crate::agreed::block::{Change, ChangeRequest, Height, Rollback};
use crate::basics::identity::{PeerKey, Signed};

impl ControlPage {
    /// The owner's changes with the heights of their blocks, oldest first.
    pub fn changes(&self) -> &[(Height, Change)] {
        &self.changes
    }

    /// The values that `kind` finds in the changes, the latest first.
    pub(crate) fn changed<T>(&self, kind: fn(Change) -> Option<T>) -> impl Iterator<Item = T> {
        self.changes().iter().rev().filter_map(move |(_, change)| kind(*change))
    }

    /// The tokens at which the owner has set the end.
    pub fn changed_end(&self) -> Option<u64> {
        self.changed(|change| if let Change::End(tokens) = change { Some(tokens) } else { None }).next()
    }

    /// The periods that the owner has set, the latest first.
    pub fn changed_periods(&self) -> impl Iterator<Item = u32> {
        self.changed(|change| if let Change::Period(steps) = change { Some(steps) } else { None })
    }

    /// The value of the [`Change::LearningRate`] that holds.
    pub fn rate_in_millionths(&self) -> u32 {
        let rate = |change| if let Change::LearningRate(rate) = change { Some(rate) } else { None };
        self.changed(rate).next().unwrap_or(Change::WHOLE_RATE)
    }

    /// The factor on the manifest's inner learning rates.
    pub fn rate_factor(&self) -> f32 {
        self.rate_in_millionths() as f32 / Change::WHOLE_RATE as f32
    }

    /// Whether the owner has paused training.
    pub fn is_paused(&self) -> bool {
        let pause = |change| matches!(change, Change::Pause | Change::Resume).then_some(change);
        self.changed(pause).next() == Some(Change::Pause)
    }

    /// The number of bans so far, including those that were lifted.
    pub(crate) fn bans(&self) -> usize {
        self.convicted.len() + self.changed(|change| matches!(change, Change::Unban(_)).then_some(())).count()
    }

    pub(crate) fn record(&mut self, change: Change) {
        self.changes.push((self.height, change));
    }

    /// The latest rollback, if its block came after this height.
    pub(crate) fn rollback_after(&self, height: Height) -> Option<Rollback> {
        let later = self.changes().iter().rev().take_while(|(at, _)| *at > height);
        later.copied().find_map(|(_, change)| change.rollback())
    }

    /// Records a handover to `owner`. One to a former owner shortens the list again.
    pub(crate) fn hand_over(&mut self, request: &Signed<ChangeRequest>, owner: PeerKey) {
        match self.handovers.iter().position(|one| one.by == owner) {
            Some(at) => self.handovers.truncate(at),
            None => self.handovers.push(request.clone()),
        }
    }

    /// Skips all open slots, and opens new ones with new leases. A member may have signed its only update for a skipped slot.
    pub(crate) fn skip_open_slots(&mut self, leases: LeaseRules) {
        let next = self.closed[0] + leases.window;
        self.closed.fill(next);
        self.draws = (next..next + leases.window).map(|ordinal| Draw { ordinal, members: None }).collect();
        self.roster = None;
        for member in &mut self.members {
            self.pool.give_back(&std::mem::take(&mut member.leases));
        }
        self.renew_leases(leases);
    }

    /// Fills all leases up to a new target.
    pub(crate) fn renew_leases(&mut self, leases: LeaseRules) {
        (0..self.members.len()).for_each(|index| self.renew_lease(index, leases, self.closed[0]));
    }

    /// Whether this key may rejoin although its invitation is revoked.
    pub fn is_established(&self, key: &PeerKey) -> bool {
        self.established.binary_search(key).is_ok()
    }

    /// The present members, and the former ones that may rejoin with a revoked invitation. Some may be banned.
    pub fn members_and_established(&self) -> impl Iterator<Item = PeerKey> {
        let former = self.established.iter().copied().filter(|key| self.index_of(key).is_none());
        self.members.iter().map(|member| member.key).chain(former)
    }

    pub(crate) fn establish(&mut self, key: PeerKey) {
        if let Err(at) = self.established.binary_search(&key)
            && self.established.len() < MAX_MEMBERS
        {
            self.established.insert(at, key);
        }
    }
}
