//! The commands of an exchange: encoding a fragment, and merging its new outer parameters.

use super::engine::{Engine, EngineFailure};
use super::{Remainder, WorkDone, Worker};
use crate::agreed::block::Slot;
use crate::agreed::state::Array;
use crate::method::codec::{Codec, CodecError};

impl<E: Engine> Worker<E> {
    pub(super) fn codec(&self) -> Result<Codec, EngineFailure> {
        self.method
            .codec()
            .ok_or_else(|| EngineFailure::Other("this method does not send parameter differences".into()))
    }

    /// Copies a fragment out of the engine. The rest of its encoding needs only that copy.
    pub(super) fn start_encoding(
        &mut self,
        slot: Slot,
        outer: Array,
        codec: Option<Codec>,
        noise: u64,
    ) -> Result<Remainder, EngineFailure> {
        let (fragment, codec) = (usize::from(slot.stream), codec.map_or_else(|| self.codec(), Ok)?);
        let mut sender = self.senders[fragment].lend();
        let mut theta = sender.buffers.take(outer.len());
        self.engine.read_fragment(&self.ranges[fragment], &mut theta)?;
        let steps = std::mem::take(&mut self.unsent_steps[fragment]);
        let range_check = self.range_check.clone();
        let finish = move || {
            let bytes = sender
                .encode(theta, &outer, codec, noise)
                .map_err(|error| range_check.explain(fragment, error))?;
            sender.check(codec, &bytes, &outer, steps)?;
            range_check.check(fragment, codec, &bytes).map(|()| WorkDone::Encoded { slot, bytes })
        };
        Ok(Remainder { slot: Some(slot), finish: Box::new(finish) })
    }

    /// Encodes a fragment's difference on this thread. Without a residual the engine does that, since it may add noise.
    pub(super) fn encode(
        &mut self,
        slot: Slot,
        outer: Array,
        codec: Option<Codec>,
        noise: u64,
    ) -> Result<WorkDone, EngineFailure> {
        let (fragment, codec) = (usize::from(slot.stream), codec.map_or_else(|| self.codec(), Ok)?);
        if self.statistics == Some(fragment) {
            return Ok(WorkDone::Encoded {
                slot,
                bytes: self.encode_in_engine(fragment, &outer, Codec::F32, noise)?,
            });
        }
        if self.method.feedback().is_some() {
            return (self.start_encoding(slot, outer, Some(codec), noise)?.finish)();
        }
        let mut sender = self.senders[fragment].lend();
        sender.keep_theta(&mut self.engine, &self.ranges[fragment])?;
        // The range of a masked update is checked on exact values, after any noise.
        let codec = if self.masked.is_some() { Codec::F32 } else { codec };
        let bytes = self.encode_in_engine(fragment, &outer, codec, noise)?;
        let steps = std::mem::take(&mut self.unsent_steps[fragment]);
        let can_be_cut =
            codec == Codec::F32 || codec.is_dense() && self.weights.is_multiple_of(codec.chunk_values());
        match can_be_cut && self.weights < outer.len() {
            // Gradients and running statistics may leap, and their units would hide a damaged weight.
            true => {
                let weights = Array::new(&outer.to_vec()[..self.weights]);
                sender.check(codec, &bytes[..codec.encoded_len(self.weights) as usize], &weights, steps)?;
            }
            false => sender.check(codec, &bytes, &outer, steps)?,
        }
        self.range_check
            .check(fragment, codec, &bytes)
            .inspect_err(|failure| self.engine.update_refused(failure))?;
        let Some(format) = self.masked else { return Ok(WorkDone::Encoded { slot, bytes }) };
        let mut update = vec![0.0; outer.len()];
        codec.decode_into(&bytes, &mut update)?;
        drop(bytes);
        let bytes = self
            .range_check
            .encode_masked(format, &update)
            .inspect_err(|failure| self.engine.update_refused(failure))?;
        Ok(WorkDone::Encoded { slot, bytes })
    }

    /// The engine's encoding of a fragment's difference. If a parameter is not finite, the failure names its tensor.
    fn encode_in_engine(
        &mut self,
        fragment: usize,
        outer: &Array,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, EngineFailure> {
        let encoded = self.engine.encode(&self.ranges[fragment], outer.to_vec(), codec, noise);
        if let Err(EngineFailure::NotFinite(_)) = encoded
            && let Some(index) = self.read(fragment)?.iter().position(|value| !value.is_finite())
        {
            let failure = self.range_check.explain(fragment, CodecError::ValueNotFinite { index });
            self.engine.update_refused(&failure);
            return Err(failure);
        }
        encoded
    }

    pub(super) fn merge(
        &mut self,
        fragment: usize,
        outer: &Array,
        alpha: f32,
        lookahead: f32,
    ) -> Result<WorkDone, EngineFailure> {
        self.steps.iter_mut().for_each(|steps| steps.begin(fragment, &outer.to_vec()));
        self.senders[fragment].lend().merge(
            &mut self.engine,
            &self.ranges[fragment],
            outer,
            alpha,
            lookahead,
        )?;
        self.gradients.iter_mut().for_each(super::Gradients::counted);
        Ok(WorkDone::Applied)
    }

    /// The slot has closed without this peer's contribution, and the outer parameters went from `base` to `now`.
    pub(super) fn rebase(
        &mut self,
        fragment: usize,
        base: &Array,
        now: &Array,
    ) -> Result<WorkDone, EngineFailure> {
        let mut sender = self.senders[fragment].lend();
        sender.not_counted();
        self.steps.iter_mut().for_each(|steps| steps.begin(fragment, &now.to_vec()));
        let step = sender.rebase(base, now);
        self.engine.add_correction(&self.ranges[fragment], &step)?;
        sender.buffers.give_back(step);
        Ok(WorkDone::Applied)
    }
}
