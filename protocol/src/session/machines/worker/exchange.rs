//! The commands of an exchange: encoding a fragment, and merging its new outer parameters.

use super::engine::{Engine, EngineFailure, read, write};
use super::lending::Lender;
use super::self_check::SelfCheck;
use super::sender::{Correction, Feedback, Sender};
use super::{FAST_SLOT, Remainder, WorkDone, Worker};
use crate::agreed::block::Slot;
use crate::agreed::charter::Charter;
use crate::agreed::state::Array;
use crate::method::Residual;
use crate::method::buffers::Buffers;
use crate::method::codec::Codec;

/// The senders of a session whose fragments have these lengths.
pub(super) fn senders(charter: &Charter, lengths: impl Iterator<Item = usize>) -> Vec<Lender<Sender>> {
    let (method, buffers) = (&charter.manifest.method, Buffers::default());
    let statistics = charter.manifest.statistics_fragment().map(|(fragment, _)| fragment);
    let sender = |(fragment, length)| {
        let (mut sender, is_trained) = (Sender::default(), statistics != Some(fragment));
        let gamma = method.kept_in_theta();
        sender.feedback =
            method.feedback().map(|beta| Feedback { residual: Residual::new(length), beta, gamma });
        sender.keeps_steps = is_trained && charter.features.timed_rounds.is_some() && !method.trains_on();
        // Running statistics may leap.
        sender.check =
            (is_trained && charter.features.recovery && !method.sends_gradients()).then(SelfCheck::default);
        sender.buffers = buffers.clone();
        Lender::new(sender)
    };
    lengths.enumerate().map(sender).collect()
}

impl<E: Engine> Worker<E> {
    pub(super) fn codec(&self) -> Result<Codec, EngineFailure> {
        self.method
            .codec()
            .ok_or_else(|| EngineFailure::Other("this method does not send parameter differences".into()))
    }

    /// The codec of the update that is encoded with this `noise`.
    fn codec_for(&self, noise: u64) -> Result<Codec, EngineFailure> {
        self.fast_codec.filter(|_| noise & FAST_SLOT != 0).map_or_else(|| self.codec(), Ok)
    }

    /// Copies a fragment out of the engine. The rest of its encoding needs only that copy.
    pub(super) fn start_encoding(
        &mut self,
        slot: Slot,
        outer: Array,
        noise: u64,
    ) -> Result<Remainder, EngineFailure> {
        let (fragment, codec) = (usize::from(slot.stream), self.codec_for(noise)?);
        let mut sender = self.senders[fragment].lend();
        let mut theta = sender.buffers.take(outer.len());
        self.engine.read_fragment(&self.ranges[fragment], &mut theta)?;
        let steps = std::mem::take(&mut self.unsent_steps[fragment]);
        let finish = move || {
            let bytes = sender.encode(theta, &outer, codec, noise)?;
            sender.check(codec, &bytes, &outer, steps).map(|()| WorkDone::Encoded { slot, bytes })
        };
        Ok(Remainder { slot: Some(slot), finish: Box::new(finish) })
    }

    /// Encodes a fragment's difference on this thread. Without a residual the engine does that, since it may add noise.
    pub(super) fn encode(&mut self, slot: Slot, outer: Array, noise: u64) -> Result<WorkDone, EngineFailure> {
        let (fragment, codec) = (usize::from(slot.stream), self.codec_for(noise)?);
        let ranges = &self.ranges[fragment];
        if self.statistics == Some(fragment) {
            return Ok(WorkDone::Encoded {
                slot,
                bytes: self.engine.encode(ranges, outer.to_vec(), Codec::F32, noise)?,
            });
        }
        if self.method.feedback().is_some() {
            return (self.start_encoding(slot, outer, noise)?.finish)();
        }
        let mut sender = self.senders[fragment].lend();
        if sender.keeps_steps {
            sender.keep_theta(read(&mut self.engine, ranges)?);
        }
        let bytes = self.engine.encode(ranges, outer.to_vec(), codec, noise)?;
        sender.check(codec, &bytes, &outer, std::mem::take(&mut self.unsent_steps[fragment]))?;
        Ok(WorkDone::Encoded { slot, bytes })
    }

    pub(super) fn merge(
        &mut self,
        fragment: usize,
        outer: &Array,
        alpha: f32,
    ) -> Result<WorkDone, EngineFailure> {
        let (alpha, lookahead) =
            if self.looks_ahead && self.statistics != Some(fragment) { (0.0, alpha) } else { (alpha, 0.0) };
        let (ranges, mut sender) = (&self.ranges[fragment], self.senders[fragment].lend());
        self.steps.iter_mut().for_each(|steps| steps.begin(fragment, &outer.to_vec()));
        let buffers = sender.buffers.clone();
        match sender.counted(outer, alpha, lookahead) {
            Some(Correction { mut values, mut complete }) => {
                self.engine.add_pages(ranges, &mut values, &mut complete)?;
                buffers.give_back(values);
            }
            None if alpha == 0.0 => write(&mut self.engine, ranges, &outer.to_vec())?,
            None => self.engine.merge(ranges, &outer.to_vec(), alpha)?,
        }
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
        let step = sender.difference(base, now);
        self.engine.add_correction(&self.ranges[fragment], &step)?;
        sender.buffers.give_back(step);
        Ok(WorkDone::Applied)
    }
}
