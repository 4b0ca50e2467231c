//! What a peer keeps of one fragment between its contributions. It works on a copy of theta and needs no engine, so it can
//! encode on another thread while training goes on. The arithmetic is in each method's file, and is applied here page by page.

use std::borrow::Cow;
use std::ops::Range;

use super::self_check::SelfCheck;
use super::{Engine, EngineFailure};
use crate::agreed::charter::Charter;
use crate::agreed::state::{Array, PAGE_VALUES};
use crate::method::buffers::Buffers;
use crate::method::codec::{Codec, CodecError};
use crate::method::{Method, Residual, TernLoCo, streaming_diloco};

/// The local state of one fragment's exchanges.
#[derive(Default)]
pub(super) struct Sender {
    rule: Rule,
    pub check: Option<SelfCheck>,
    pub buffers: Buffers,
}

enum Rule {
    /// Sends `outer - theta`, as [`streaming_diloco`] does.
    Difference {
        /// The residual and its decay factor, with error feedback.
        feedback: Option<(Residual, f32)>,
        /// Whether a merge keeps all steps since the contribution.
        keeps_steps: bool,
        /// Theta as it was sent, which such a merge needs.
        sent: Option<Vec<f32>>,
    },
    /// The residual already includes the update in flight. To take that back needs less memory than a second residual.
    TernLoCo { method: TernLoCo, residual: Vec<f32>, sent: Option<InFlight> },
}

impl Default for Rule {
    fn default() -> Rule {
        Rule::Difference { feedback: None, keeps_steps: false, sent: None }
    }
}

struct InFlight {
    anchor: Vec<f32>,
    /// It shares its pages with the session's state until the slot closes.
    outer: Array,
    bytes: Vec<u8>,
    codec: Codec,
}

impl InFlight {
    fn take_back(&self, method: &TernLoCo, residual: &mut [f32]) {
        method.take_back(residual, &self.anchor, pages(&self.outer), self.codec, &self.bytes);
    }
}

/// An array's pages, each with its place in the fragment.
fn pages(array: &Array) -> impl Iterator<Item = (Range<usize>, &[f32])> {
    let pages = array.pages().iter().map(|page| page.values()).zip((0..).step_by(PAGE_VALUES));
    pages.map(|(values, start)| (start..start + values.len(), values))
}

impl Sender {
    pub(super) fn new(charter: &Charter, fragment: usize, length: usize, buffers: Buffers) -> Sender {
        let method = &charter.manifest.method;
        let is_trained = charter.manifest.exact_codec(fragment).is_none();
        let rule = match method {
            Method::TernLoCo(method) => {
                Rule::TernLoCo { method: method.clone(), residual: vec![0.0; length], sent: None }
            }
            _ => {
                let feedback = method.feedback().map(|beta| (Residual::new(length), beta));
                Rule::Difference {
                    feedback,
                    keeps_steps: is_trained && charter.features.keeps_steps,
                    sent: None,
                }
            }
        };
        // Running statistics may leap.
        let is_checked =
            is_trained && charter.features.recovery && !method.sends_gradients() && !method.is_exact();
        Sender { rule, check: is_checked.then(SelfCheck::default), buffers }
    }

    /// Encodes the update for `theta`. Any earlier contribution was not counted.
    pub(super) fn encode(
        &mut self,
        mut theta: Vec<f32>,
        outer: &Array,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, CodecError> {
        self.not_counted();
        let mut bytes = Vec::with_capacity(codec.encoded_len(theta.len()) as usize);
        match &mut self.rule {
            Rule::TernLoCo { method, residual, sent } => {
                method.contribute(&mut theta, pages(outer), residual, codec, noise, &mut bytes)?;
                *sent = Some(InFlight { anchor: theta, outer: outer.clone(), bytes: bytes.clone(), codec });
            }
            Rule::Difference { feedback, keeps_steps, sent } => {
                if *keeps_steps {
                    sent.insert(self.buffers.take(theta.len())).copy_from_slice(&theta);
                }
                pages(outer).for_each(|(at, outer)| streaming_diloco::to_difference(&mut theta[at], outer));
                if let Some((residual, beta)) = feedback {
                    residual.encode(*beta, theta, codec, noise, &mut bytes)?;
                } else {
                    codec.encode(&theta, noise, &mut bytes)?;
                    self.buffers.give_back(theta);
                }
            }
        }
        Ok(bytes)
    }

    /// Remembers the parameters of a contribution that the engine encodes itself, if its merge needs them.
    pub(super) fn keep_theta(
        &mut self,
        engine: &mut impl Engine,
        ranges: &[Range<usize>],
    ) -> Result<(), EngineFailure> {
        if let Rule::Difference { keeps_steps: true, sent, .. } = &mut self.rule {
            *sent = Some(super::read(engine, ranges)?);
        }
        Ok(())
    }

    /// Refuses an update of these `steps` that looks damaged.
    pub(super) fn check(
        &mut self,
        codec: Codec,
        update: &[u8],
        outer: &Array,
        steps: u64,
    ) -> Result<(), EngineFailure> {
        self.check.as_mut().map_or(Ok(()), |check| check.check(codec, update, outer, steps))
    }

    /// The last contribution was counted and has led to `outer`, which is merged into the parameters at `ranges`.
    pub(super) fn merge(
        &mut self,
        engine: &mut impl Engine,
        ranges: &[Range<usize>],
        outer: &Array,
        alpha: f32,
        lookahead: f32,
    ) -> Result<(), EngineFailure> {
        if let Rule::Difference { feedback: Some((residual, _)), .. } = &mut self.rule {
            residual.counted();
        }
        let now = |page: usize| outer.pages()[page].values();
        let correction = if let Rule::Difference { sent, .. } = &mut self.rule
            && let Some(mut theta) = sent.take()
        {
            engine.add_pages(ranges, &mut theta, &mut |page, theta| {
                streaming_diloco::to_correction(theta, now(page), alpha);
            })?;
            theta
        } else if let Rule::TernLoCo { method, residual, sent } = &mut self.rule
            && let Some(InFlight { mut anchor, outer: before, .. }) = sent.take()
        {
            engine.add_pages(ranges, &mut anchor, &mut |page, anchor| {
                let (before, residual) = (before.pages()[page].values(), &mut residual[page * PAGE_VALUES..]);
                method.correct(anchor, before, now(page), lookahead, residual);
            })?;
            anchor
        } else if alpha == 0.0 {
            return super::write(engine, ranges, &outer.to_vec());
        } else {
            return engine.merge(ranges, &outer.to_vec(), alpha);
        };
        self.buffers.give_back(correction);
        Ok(())
    }

    /// The last contribution will not be counted, so its work goes into the next one.
    pub(super) fn not_counted(&mut self) {
        let copy = match &mut self.rule {
            Rule::Difference { sent, .. } => sent.take(),
            Rule::TernLoCo { method, residual, sent } => {
                sent.take().inspect(|sent| sent.take_back(method, residual)).map(|sent| sent.anchor)
            }
        };
        copy.into_iter().for_each(|copy| self.buffers.give_back(copy));
    }

    /// What a rebase adds to theta, in one of the buffers.
    pub(super) fn rebase(&self, base: &Array, now: &Array) -> Vec<f32> {
        let mut correction = self.buffers.take(now.len());
        for ((at, now), (_, base)) in pages(now).zip(pages(base)) {
            streaming_diloco::rebase(&mut correction[at], now, base);
        }
        correction
    }

    /// The residual as of the last counted contribution.
    pub(super) fn counted_residual(&self) -> Option<Cow<'_, [f32]>> {
        match &self.rule {
            Rule::Difference { feedback, .. } => Some(feedback.as_ref()?.0.values().into()),
            Rule::TernLoCo { method, residual, sent } => {
                let mut values = Cow::from(residual);
                sent.iter().for_each(|sent| sent.take_back(method, values.to_mut()));
                Some(values)
            }
        }
    }

    /// Replaces the residual, if there is one, and forgets the last contribution.
    pub(super) fn set_residual(&mut self, values: impl FnOnce() -> Vec<f32>) {
        match &mut self.rule {
            Rule::Difference { feedback, sent, .. } => {
                *sent = None;
                if let Some((residual, _)) = feedback {
                    *residual = Residual::kept(values());
                }
            }
            Rule::TernLoCo { residual, sent, .. } => (*sent, *residual) = (None, values()),
        }
    }
}
