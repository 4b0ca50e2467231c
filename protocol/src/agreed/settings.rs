//! The settings that a session's owner can change, as they are in a given state.

use super::block::{Change, Payload};
use super::charter::Charter;
use super::committee::Committee;
use super::manifest::{FastRounds, TimedRounds};
use super::membership::{ControlPage, LeaseRules, MISSED_LIMIT};
use crate::basics::identity::PeerKey;
use crate::basics::time::Span;
use crate::method::EncodedMean;

/// A growing lease holds at most this many steps.
pub(super) const MAX_LEASED_STEPS: u32 = 1 << 16;
/// With timed rounds, a slow member's step may outlast many of them. It may miss as many as fit into this time, ...
const MISSED_TIME: Span = Span::seconds(60);
/// ... up to this many, which is less than the life of its leases.
const MAX_MISSED_LIMIT: u64 = 60;

impl Charter {
    /// The present owner and the former ones, the latest first.
    pub fn owners(&self, control: &ControlPage) -> impl Iterator<Item = PeerKey> {
        let later = control.changed(|change| if let Change::Owner(key) = change { Some(key) } else { None });
        later.chain(self.manifest.owner)
    }

    /// The key that may change the session, if any may.
    pub fn owner(&self, control: &ControlPage) -> Option<PeerKey> {
        self.owners(control).next()
    }

    /// The key that may remove members: the owner, or else the creator of a session with invitations.
    pub fn administrator(&self, control: &ControlPage) -> Option<PeerKey> {
        self.owner(control).or(self.token_issuer())
    }

    /// The key that may reset the voters, if they are elected.
    pub fn resetter(&self, control: &ControlPage) -> Option<PeerKey> {
        let Committee::Elected { creator } = self.manifest.committee else { return None };
        self.owner(control).filter(|_| self.features.recovery).or(Some(creator))
    }

    /// Whether a rollback also sets the counted tokens back. A script's scheduler cannot go back, and a privacy budget would not
    /// last for the repeated steps.
    pub fn rewinds_schedule(&self, control: &ControlPage) -> bool {
        !self.manifest.model.is_external() && !control.has_privacy_budgets()
    }

    /// The keys whose invitations have every right. A former owner stays among them until it is banned, because members rejoin
    /// with their first invitation.
    pub(crate) fn issuers(&self, control: &ControlPage) -> impl Iterator<Item = PeerKey> {
        let owners = self.owners(control).filter(|_| self.token_issuer().is_some());
        let owners = owners.filter(|key| Some(*key) != self.token_issuer());
        let is_valid = |key: &PeerKey| self.manifest.owner.is_none() || !control.convicted.contains(key);
        self.token_issuer().into_iter().chain(owners).filter(is_valid)
    }

    /// The counted tokens at which the session ends.
    pub fn stop_at(&self, control: &ControlPage) -> Option<u64> {
        self.moved_end(control).or(self.manifest.stop_at)
    }

    /// Whether this is the session's last state.
    pub fn is_complete(&self, control: &ControlPage) -> bool {
        self.stop_at(control).is_some_and(|end| control.counted_tokens >= end)
    }

    /// The length of the learning rate schedule, in tokens.
    pub fn schedule_tokens(&self, control: &ControlPage) -> u64 {
        let until = |end: u64| end.saturating_sub(control.schedule_start().tokens);
        self.moved_end(control).map_or(self.manifest.training.budget_tokens, until).max(1)
    }

    /// The number of sites without which the session does not go on. It is 0 if its minimum applies only to the start.
    pub fn min_sites(&self, control: &ControlPage) -> usize {
        if !self.manifest.keeps_minimum && !self.manifest.method.is_exact() {
            return 0;
        }
        let mut changed =
            control.changed(|change| if let Change::MinSites(sites) = change { Some(sites) } else { None });
        changed.next().unwrap_or(self.manifest.required_members()).into()
    }

    /// The fewest updates that a slot counts, if it counts any. A batch of steps has been taken before it closes, so it has no such limit.
    pub(crate) fn min_updates(&self, control: &ControlPage) -> usize {
        if self.manifest.method.is_lockstep() {
            0
        } else {
            self.min_sites(control).min(self.manifest.max_contributors.into())
        }
    }

    /// The inner steps between two exchanges of a fragment.
    pub fn period(&self, control: &ControlPage) -> u32 {
        control.changed_periods().next().unwrap_or(self.manifest.method.period())
    }

    /// The least length of a round, if rounds are set by time. A period that the owner sets ends that.
    pub fn timed_rounds(&self, control: &ControlPage) -> Option<TimedRounds> {
        let rounds = self.features.timed_rounds.filter(|_| control.changed_periods().next().is_none())?;
        Some(self.fast_slot(control, 0).map_or(rounds, |fast| TimedRounds::new(fast.time, rounds.steps)))
    }

    /// The codecs of a stream's open slot, if they are not the manifest's.
    pub(crate) fn fast_slot(&self, control: &ControlPage, stream: u16) -> Option<FastRounds> {
        self.manifest.fast_rounds.filter(|_| control.is_fast_slot(stream))
    }

    /// The codecs of the slot that counts this update, if they are not the manifest's. This needs no state.
    pub(crate) fn fast_slot_of(&self, stream: u16, update: &Payload) -> Option<FastRounds> {
        let values = *self.lengths.get(usize::from(stream))?;
        self.manifest.fast_rounds.filter(|fast| fast.update.encoded_len(values) == update.bytes())
    }

    /// The encoding of the result of the slot that counts this update, if the mean is encoded.
    pub(crate) fn encoding_of(&self, stream: u16, update: Option<&Payload>) -> Option<EncodedMean> {
        let usual = self.manifest.combine.encoding()?;
        Some(
            update
                .and_then(|update| self.fast_slot_of(stream, update))
                .map_or(usual, |fast| fast.encoding(usual)),
        )
    }

    /// A member is removed once it has missed this many slots in a row. In an open session, misses widen its clipping threshold,
    /// so the limit stays low.
    pub(crate) fn missed_limit(&self) -> u16 {
        let rounds = self.features.timed_rounds.filter(|_| self.features.full_weights);
        let slots = rounds.map_or(0, |rounds| MISSED_TIME.0 / rounds.time.0.max(1));
        MISSED_LIMIT.max(slots.min(MAX_MISSED_LIMIT) as u16)
    }

    /// The lease sizes for the present period.
    pub(crate) fn leases(&self, control: &ControlPage) -> LeaseRules {
        self.leases_for(control.changed_periods().next().unwrap_or(self.manifest.largest_steps()))
    }

    /// The most steps that one contribution may stand for. It never falls, so that work under way stays valid.
    pub(crate) fn largest_claim(&self, control: &ControlPage) -> u64 {
        let longest = control.changed_periods().fold(self.manifest.largest_steps(), u32::max);
        let longest = if self.features.growing_leases { longest.max(MAX_LEASED_STEPS) } else { longest };
        (u64::from(self.manifest.max_lag) + 2) * u64::from(longest)
    }
}
