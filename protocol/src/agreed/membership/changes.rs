//! The state of a session with an owner: the list of its changes, of which the latest of each kind holds.

use super::{ControlPage, LeaseRules, MAX_MEMBERS};
use crate::agreed::block::{Change, Height};
use crate::basics::identity::PeerKey;

impl ControlPage {
    /// The owner's changes with the heights of their blocks, oldest first.
    #[doc(hidden)]
    pub fn changes(&self) -> &[(Height, Change)] {
        self.extensions().map_or(&[], |extensions| &extensions.changes)
    }

    /// The values that `kind` finds in the changes, the latest first.
    pub(crate) fn changed<T>(&self, kind: fn(Change) -> Option<T>) -> impl Iterator<Item = T> {
        self.changes().iter().rev().filter_map(move |(_, change)| kind(*change))
    }

    /// The tokens at which the owner has set the end.
    #[doc(hidden)]
    pub fn changed_end(&self) -> Option<u64> {
        self.changed(|change| if let Change::End(tokens) = change { Some(tokens) } else { None }).next()
    }

    /// The periods that the owner has set, the latest first.
    #[doc(hidden)]
    pub fn changed_periods(&self) -> impl Iterator<Item = u32> {
        self.changed(|change| if let Change::Period(steps) = change { Some(steps) } else { None })
    }

    pub(crate) fn rate_in_millionths(&self) -> u32 {
        let rate = |change| if let Change::LearningRate(rate) = change { Some(rate) } else { None };
        self.changed(rate).next().unwrap_or(Change::WHOLE_RATE)
    }

    /// The factor on the manifest's inner learning rates.
    #[doc(hidden)]
    pub fn rate_factor(&self) -> f32 {
        self.rate_in_millionths() as f32 / Change::WHOLE_RATE as f32
    }

    /// Whether the owner has paused training.
    #[doc(hidden)]
    pub fn is_paused(&self) -> bool {
        let pause = |change| matches!(change, Change::Pause | Change::Resume).then_some(change);
        self.changed(pause).next() == Some(Change::Pause)
    }

    /// The number of bans so far, including those that were lifted.
    pub(crate) fn bans(&self) -> usize {
        self.convicted.len() + self.changed(|change| matches!(change, Change::Unban(_)).then_some(())).count()
    }

    pub(crate) fn record(&mut self, change: Change) {
        let height = self.height;
        self.change_extensions(|extensions| extensions.changes.push((height, change)));
    }

    /// Fills all leases up to a new target.
    pub(crate) fn renew_leases(&mut self, leases: LeaseRules) {
        (0..self.members.len()).for_each(|index| self.renew_lease(index, leases, self.closed[0]));
    }

    /// Whether this key may rejoin although its invitation is revoked.
    pub(crate) fn is_established(&self, key: &PeerKey) -> bool {
        self.extensions().is_some_and(|extensions| extensions.established.binary_search(key).is_ok())
    }

    pub(crate) fn establish(&mut self, key: PeerKey) {
        self.change_extensions(|extensions| {
            if let Err(at) = extensions.established.binary_search(&key)
                && extensions.established.len() < MAX_MEMBERS
            {
                extensions.established.insert(at, key);
            }
        });
    }
}
