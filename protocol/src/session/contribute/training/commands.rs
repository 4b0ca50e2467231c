//! The engine's commands that the schedules choose from: a change of theta, an encoding, or training steps.

use super::shared::{Change, Shared};
use super::{Next, Training};
use crate::agreed::block::Slot;
use crate::agreed::membership::{Lease, positions};
use crate::agreed::state::State;
use crate::basics::identity::Hash;
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::session::machines::worker::{Samples, Work};

/// One command trains for about this long, so that a certificate is merged soon after it arrives.
const CHUNK: Span = Span::millis(100);

/// The largest factor by which unexpected members raise the learning rates, unless the manifest has another.
const MAX_RETUNING: f32 = 2.0;

impl Training {
    /// The next leased samples that no step has used yet.
    pub(in crate::session) fn upcoming_samples(&self, count: u64) -> Vec<u64> {
        let shared = &self.shared;
        shared.unused(&shared.certified.leases).without(&shared.samples.in_use).first(count).iter().collect()
    }
}

impl Shared {
    /// The next change of theta, whether or not it is due.
    pub(super) fn settle(&mut self, state: &State) -> Option<Work> {
        if self.reset {
            return Some(self.reset_to(state));
        }
        (0..self.streams.len()).find_map(|fragment| self.take_change(fragment))
    }

    /// The newest outer parameters: whatever waited for a fragment is in them.
    pub(super) fn reset_to(&mut self, state: &State) -> Work {
        (self.reset, self.engine.follows) = (false, false);
        self.streams.iter_mut().for_each(|stream| stream.changes.clear());
        Work::Reset { outer: state.arrays[0].clone(), forget: std::mem::take(&mut self.forget) }
    }

    pub(super) fn take_change(&mut self, fragment: usize) -> Option<Work> {
        Some(match self.streams[fragment].changes.pop_front()? {
            Change::Immediate(work) => work,
            Change::Merge(merge) => merge.command(self, fragment),
        })
    }

    /// Encodes the update for `slot`. All earlier changes of its fragment must have been applied.
    pub(super) fn encode(&self, slot: Slot, state: &State) -> Next {
        let outer = self.streams[usize::from(slot.stream)].base.clone();
        let estimate = state.estimates.get(&self.me).cloned();
        let codec = self.charter.fast_slot(&state.control, slot.stream).map(|fast| fast.update);
        let noise = match self.charter.manifest.fast_rounds {
            // A seed's results depend on this bit, so it must stay as it is.
            Some(_) => self.noise(slot) & !1 | u64::from(codec.is_some()),
            None => self.noise(slot),
        };
        Next::Work(Work::Encode { slot, outer, estimate, codec, noise })
    }

    /// The seed of the encoding's randomness: fixed for this peer and slot, and different for every
    /// peer.
    fn noise(&self, slot: Slot) -> u64 {
        let mut place = self.me.0.to_vec();
        place.extend_from_slice(&slot.stream.to_le_bytes());
        place.extend_from_slice(&slot.ordinal.to_le_bytes());
        Hash::of(&place).0.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }

    /// The next inner steps, up to local step `limit` or the next contribution; `None` if the leases are used up.
    pub(super) fn train(&mut self, limit: u64, state: &State) -> Option<Work> {
        let factor = self.certified.rate_factor * self.peers_factor();
        if std::mem::replace(&mut self.engine.rate_factor, factor) != factor {
            return Some(Work::ScaleRates(factor));
        }
        let rates = self.charter.manifest.combine.follows().filter(|rates| rates.concerns_members());
        if rates.is_some() && !std::mem::replace(&mut self.engine.follows, true) {
            return Some(Work::Follow { rounds: state.arrays[1].clone() });
        }
        let next_due = self.streams.iter().map(|stream| stream.due).filter(|due| *due > self.step).min();
        let limit = next_due.map_or(limit, |due| due.min(limit));
        let chunk = match self.step_time {
            0 => 1,
            micros => (CHUNK.0 / micros).clamp(1, 1024),
        };
        let steps = chunk.min(limit.saturating_sub(self.step)).min(self.steps_to_end()) as u32;
        let samples = match self.charter.manifest.data.is_private() {
            true => Samples::Own,
            false => Samples::Leased(self.leased_samples(steps)?),
        };
        let steps = match &samples {
            Samples::Own => steps,
            Samples::Leased(samples) => (samples.len() as u64 / self.samples_per_step()) as u32,
        };
        let progress = (0..steps).map(|ahead| self.progress(ahead)).collect();
        Some(Work::Train { samples, progress })
    }

    /// The factor by which the learning rates follow the members and their speeds.
    fn peers_factor(&self) -> f32 {
        let features = &self.charter.features;
        let all = self.contributors as f32;
        let [members, effective] = match features.growing_leases {
            true => {
                // No speed that others claim can raise the rates above those of as many equal members.
                let members = self.speeds.members_for(u64::from(self.speed()) * self.batches_per_step());
                [members, self.speeds.effective_members()].map(|count| count.min(all))
            }
            false => [all; 2],
        };
        // The best rate falls with the root of the steps that one member takes in the whole session.
        let manifest = &self.charter.manifest;
        let limit = manifest.max_retuning;
        let retuning = manifest
            .tuned_for
            .map_or(1.0, |planned| (members / f32::from(planned)).sqrt().min(limit.unwrap_or(MAX_RETUNING)));
        // Without that limit the factor starts from one over the members, which suits only a schedule that warms up.
        let start = if limit.is_some() { 1.0 } else { 1.0 / members.max(1.0) };
        let warming = manifest.warming_up(self.certified.counted_tokens);
        let retuning = warming.map_or(retuning, |share| start + share * share * (retuning - start));
        retuning * effective.min(manifest.rate_scaling.map_or(1.0, f32::from))
    }

    /// The steps after which this peer alone would complete the session. A script's scheduler may fail beyond them.
    fn steps_to_end(&self) -> u64 {
        let done = self.certified.counted_tokens + self.streams[0].uncounted_tokens();
        let end = self.certified.end.filter(|_| self.charter.manifest.model.is_external());
        let end = end.filter(|_| !self.charter.manifest.data.is_private());
        end.map_or(u64::MAX, |end| end.saturating_sub(done).div_ceil(self.tokens_per_step()))
    }

    /// Samples for up to `steps` steps from the unused part of the leases; at least one step's.
    fn leased_samples(&mut self, steps: u32) -> Option<Vec<u64>> {
        let batch = self.samples_per_step();
        let flights = &self.streams[0].in_flight;
        // Prefer samples whose lease lasts until the slot closes. With others the work would be void.
        let next = flights.back().map_or(0, |flight| flight.ordinal + 1).max(self.certified.closed);
        // A slow member's step spans several slots. Its lease must outlast that step, and the wait until it is counted.
        let (max_lag, spanned) = (
            self.charter.manifest.max_lag,
            self.samples.chosen_at.map_or(0, |at| self.certified.closed.saturating_sub(at)),
        );
        let next =
            next.saturating_add(if spanned > 2 { spanned.saturating_mul(2).min(max_lag / 2) } else { 0 });
        let lasts = |lease: &&Lease| lease.granted.saturating_add(max_lag) > next;
        let lasting: Vec<Lease> = self.certified.leases.iter().filter(lasts).copied().collect();
        let unused = Some(self.unused(&lasting)).filter(|unused| unused.len() >= batch);
        let unused = unused.unwrap_or_else(|| self.unused(&self.certified.leases));
        let whole = (unused.len() / batch * batch).min(u64::from(steps) * batch);
        (self.samples.in_use, self.samples.chosen_at) = (unused.first(whole), Some(self.certified.closed));
        (whole > 0).then(|| self.samples.in_use.iter().collect())
    }

    /// The samples of these leases that are behind no uncounted work.
    fn unused(&self, leases: &[Lease]) -> Positions {
        let unused = positions(leases).without(&self.samples.used);
        self.streams[0].in_flight.iter().fold(unused, |unused, flight| unused.without(&flight.work.samples))
    }

    /// The fraction of the token budget used: the counted tokens, plus this peer's tokens since then
    /// and those that the others have probably trained meanwhile.
    fn progress(&self, ahead: u32) -> f32 {
        let per_step = self.tokens_per_step();
        let own = self.streams[0].uncounted_tokens() + u64::from(ahead) * per_step;
        let others = if self.charter.counts_rounds() { 0 } else { u64::from(self.contributors) - 1 };
        let since = match u64::from(self.speed()) * self.batches_per_step() {
            speed @ 1.. if others > 0 && self.charter.features.growing_leases => {
                // The counted tokens include what the others trained in the slots that this peer has missed.
                (own as f64 * self.speeds.total as f64
                    / speed as f64
                    / (f64::from(self.certified.missed) + 1.0)) as u64
            }
            _ => own + own / self.batches_per_step() * others,
        };
        let tokens = self.certified.counted_tokens.saturating_add(since);
        (tokens as f64 / self.certified.schedule_tokens as f64).min(1.0) as f32
    }
}
