//! The part of the local schedule that is saved in a checkpoint, and how training resumes from it.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::Training;
use super::shared::{InFlight, Shared};
use crate::agreed::membership::positions;
use crate::agreed::state::{Array, State, digest_of};
use crate::basics::identity::Hash;
use crate::basics::positions::Positions;

/// What a checkpoint keeps of the schedule.
#[derive(Debug, Clone, Encode, Decode)]
pub struct SavedTraining {
    pub(super) step: u64,
    due: Vec<u64>,
    steps: Vec<u32>,
    tokens: Vec<u64>,
    used: Positions,
    /// The outer parameters that theta is relative to, by fragment.
    base: Vec<Base>,
}

impl SavedTraining {
    pub(super) fn has_steps(&self) -> bool {
        self.steps.iter().any(|steps| *steps > 0)
    }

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

/// The part of a peer's uncounted work that theta holds.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum InTheta {
    Nothing,
    Unsent,
    /// The work in flight too.
    All,
}

impl Shared {
    pub(super) fn save(&self, in_theta: InTheta) -> SavedTraining {
        let (mut steps, mut tokens, mut used) = (Vec::new(), Vec::new(), Positions::default());
        let has_unsent = in_theta != InTheta::Nothing;
        for (index, stream) in self.streams.iter().enumerate() {
            let mut sum = if has_unsent { (stream.steps, stream.tokens) } else { (0, 0) };
            for InFlight { work, .. } in stream.own_flights().filter(|_| in_theta == InTheta::All) {
                sum = (sum.0.saturating_add(work.steps), sum.1 + work.tokens);
                if index == 0 {
                    used.extend(work.samples.pieces().iter().copied());
                }
            }
            steps.push(sum.0);
            tokens.push(sum.1);
        }
        if has_unsent {
            used.extend(self.samples.used.pieces().iter().copied());
        }
        let due = self.streams.iter().map(|stream| stream.due).collect();
        let base = self.streams.iter().map(|stream| Base(stream.base.clone())).collect();
        SavedTraining { step: self.step, due, steps, tokens, used, base }
    }

    /// Whether the saved work fits this session, and its samples are still leased.
    pub(super) fn can_resume(&self, saved: &SavedTraining, state: &State) -> bool {
        let lengths = [saved.due.len(), saved.steps.len(), saved.tokens.len(), saved.base.len()];
        // With secure aggregation the saved work may have been sent since, and it must not enter a second sum.
        !self.charter.is_masked()
            && lengths == [self.streams.len(); 4]
            && saved.base.iter().enumerate().all(|(f, base)| base.0.len() == state.outer(f).len())
            && saved.used.are_in(&positions(&self.certified.leases))
    }

    /// Takes up the saved work, with theta still relative to the saved outer parameters.
    pub(super) fn resume(&mut self, saved: SavedTraining) {
        (self.reset, self.samples.used) = (false, saved.used);
        for (index, (stream, base)) in self.streams.iter_mut().zip(saved.base).enumerate() {
            (stream.due, stream.base) = (saved.due[index], base.0);
            (stream.steps, stream.tokens) = (saved.steps[index], saved.tokens[index]);
        }
    }

    pub(super) fn resume_and_rebase(&mut self, saved: SavedTraining, state: &State) {
        self.resume(saved);
        (0..self.streams.len()).for_each(|index| self.rebase(index, state.outer(index)));
    }
}

impl Training {
    /// Whether theta is relative to the present outer parameters, so that it can be saved.
    pub(crate) fn is_settled(&self) -> bool {
        !self.shared.reset && self.shared.streams.iter().all(|stream| stream.changes.is_empty())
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
