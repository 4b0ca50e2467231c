//! The part of the local schedule that is saved in a checkpoint, and how training resumes from it.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::{Change, Stream, Training};
use crate::agreed::block::Work as ClaimedWork;
use crate::agreed::membership::positions;
use crate::agreed::state::{Array, State, digest_of};
use crate::basics::identity::Hash;
use crate::basics::positions::Positions;

/// What a checkpoint keeps of the schedule.
#[derive(Debug, Clone, Encode, Decode)]
pub struct SavedTraining {
    step: u64,
    due: Vec<u64>,
    steps: Vec<u32>,
    tokens: Vec<u64>,
    used: Positions,
    /// The outer parameters that theta is relative to, by fragment.
    base: Vec<Base>,
}

impl SavedTraining {
    /// Drops the outer parameters, and returns their digest.
    pub(in crate::session) fn leave_out_base(&mut self) -> Hash {
        digest_of(self.base.drain(..).map(|base| base.0.digest()))
    }

    /// Takes the outer parameters of `state`, if they are the ones that were left out.
    pub(in crate::session) fn take_base(&mut self, digest: Hash, state: &State) {
        if digest_of(state.arrays[0].iter().map(Array::digest)) == digest {
            self.base = state.arrays[0].iter().cloned().map(Base).collect();
        }
    }
}

/// A fragment's parameters, whose pages are shared; written as a plain vector.
#[derive(Debug, Clone)]
struct Base(Array);

impl Encode for Base {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.0.len() as u64).encode(encoder)?;
        let values = self.0.pages().iter().flat_map(|page| page.values());
        values.into_iter().try_for_each(|value| value.encode(encoder))
    }
}

bincode::impl_borrow_decode!(Base);

impl<C> Decode<C> for Base {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Base, DecodeError> {
        Ok(Base(Array::new(&Vec::decode(decoder)?)))
    }
}

impl Training {
    /// The state to save; theta must be settled. Work in flight is still in theta, except with CO2.
    pub fn save(&self) -> SavedTraining {
        let flights = |stream: &Stream| {
            let flights = stream.own_flights().filter(|_| !self.has_rounds());
            flights.map(|flight| flight.work.clone()).collect::<Vec<ClaimedWork>>()
        };
        // Work that must be put back is not in theta yet and may have to wait for a slot, so it is
        // dropped.
        let is_whole = |stream: &Stream| !stream.sent && stream.uncounted.is_empty();
        let in_theta = |stream: &Stream, own: u64, of: fn(&ClaimedWork) -> u64| {
            let own = if is_whole(stream) { own } else { 0 };
            flights(stream).iter().fold(own, |sum, work| sum + of(work))
        };
        let steps = |stream: &Stream| {
            in_theta(stream, stream.steps.into(), |work| work.steps.into()).try_into().unwrap_or(u32::MAX)
        };
        let tokens = |stream: &Stream| in_theta(stream, stream.tokens, |work| work.tokens);
        let mut used = Positions::default();
        flights(&self.streams[0]).iter().for_each(|work| used.extend(work.samples.pieces().iter().copied()));
        if is_whole(&self.streams[0]) {
            used.extend(self.used.pieces().iter().copied());
        }
        SavedTraining {
            step: self.step,
            due: self.streams.iter().map(|stream| stream.due).collect(),
            steps: self.streams.iter().map(steps).collect(),
            tokens: self.streams.iter().map(tokens).collect(),
            used,
            base: self.streams.iter().map(|stream| Base(stream.base.clone())).collect(),
        }
    }

    /// Resumes from a checkpoint in `state`, with theta and the optimizer restored by the engine.
    ///
    /// If a contribution of this peer was counted since (or may have been), or the lease behind the
    /// uncounted work moved on, theta <- outer and only the optimizer state is kept. Otherwise theta is
    /// rebased: the next contribution carries the uncounted work, once.
    pub fn restore(&mut self, saved: SavedTraining, state: &State, counted_since: bool) {
        // Theta has no local work if all of it was sent, or if it always equals the outer parameters.
        let all_sent = self.has_rounds() && saved.steps.iter().all(|steps| *steps == 0);
        // With secure aggregation the saved work may have been sent since, and it must not enter a second sum.
        let holds_work = !all_sent && !self.stays_at_outer() && !self.charter.is_masked();
        let goes_on = !counted_since
            && holds_work
            && [saved.due.len(), saved.steps.len(), saved.tokens.len(), saved.base.len()]
                .iter()
                .all(|len| *len == self.streams.len())
            && saved.base.iter().enumerate().all(|(f, base)| base.0.len() == state.outer(f).len())
            && saved.used.are_in(&positions(&self.leases));
        self.step = saved.step;
        self.start_over(state);
        self.forget = counted_since;
        if !goes_on || self.has_batches() {
            return;
        }
        let rounds = self.has_rounds();
        self.reset = false;
        self.used = saved.used;
        for (index, stream) in self.streams.iter_mut().enumerate() {
            stream.due = saved.due[index];
            stream.steps = saved.steps[index];
            stream.tokens = saved.tokens[index];
            let base = saved.base[index].0.clone();
            if rounds {
                (stream.base, stream.sent) = (base, false);
            } else if base != stream.base {
                stream.changes.push_back(Change::Rebase { base, now: stream.base.clone() });
            }
        }
    }

    /// Whether theta is relative to the present outer parameters, so that it can be saved.
    pub fn is_settled(&self) -> bool {
        !self.reset && self.streams.iter().all(|stream| stream.changes.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::membership::{ControlPage, LeaseRules};

    #[test]
    fn outer_parameters_that_were_left_out_are_taken_only_from_an_equal_state() {
        let state = |value: f32| {
            let rules = LeaseRules { target: 0, max_lag: 4, window: 1, batch: 1 };
            let arrays = vec![vec![Array::new(&[1.0]), Array::new(&[value])]];
            State {
                control: ControlPage::genesis(2, Vec::new(), rules).into(),
                arrays,
                estimates: Default::default(),
            }
        };
        let (due, steps, tokens, used) = Default::default();
        let base = state(2.0).arrays[0].iter().cloned().map(Base).collect();
        let mut saved = SavedTraining { step: 0, due, steps, tokens, used, base };
        let digest = saved.leave_out_base();
        saved.take_base(digest, &state(3.0));
        assert!(saved.base.is_empty());
        saved.take_base(digest, &state(2.0));
        assert_eq!(saved.base.iter().map(|base| base.0.to_vec()).collect::<Vec<_>>(), [[1.0], [2.0]]);
    }
}
