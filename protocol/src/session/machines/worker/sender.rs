//! What a peer keeps of one fragment between its contributions. It works on a copy of theta and needs no engine, so it can
//! encode on another thread while training goes on.

use std::borrow::Cow;

use super::EngineFailure;
use super::self_check::SelfCheck;
use crate::agreed::state::{Array, PAGE_VALUES};
use crate::method::Residual;
use crate::method::buffers::Buffers;
use crate::method::codec::{Codec, CodecError};

/// The local state of one fragment's exchanges.
#[derive(Default)]
pub(super) struct Sender {
    /// The error feedback, if the method has it.
    pub feedback: Option<Feedback>,
    /// Whether a merge keeps all steps since the contribution. Streaming DiLoCo's own merge would discard a share of them.
    pub keeps_steps: bool,
    pub check: Option<SelfCheck>,
    pub buffers: Buffers,
    sent: Option<Sent>,
}

pub(super) struct Feedback {
    pub residual: Residual,
    pub beta: f32,
    /// With [TernLoCo](crate::method::tern_loco), the share of the residual that stays in theta.
    pub gamma: Option<f32>,
}

/// The contribution that awaits its merge.
enum Sent {
    /// Theta as it was sent.
    Theta(Vec<f32>),
    TernLoCo(InFlight),
}

/// The residual already includes this contribution. To take it back if it is not counted needs less memory than a second residual.
struct InFlight {
    /// What the new outer parameters replace in theta.
    anchor: Vec<f32>,
    /// It shares its pages with the session's state until the slot closes.
    outer: Array,
    bytes: Vec<u8>,
    codec: Codec,
}

/// What a merge adds to theta, once `complete` has had each page of the `values` with its index.
pub(super) struct Correction<F> {
    pub values: Vec<f32>,
    pub complete: F,
}

fn pages(array: &Array) -> impl Iterator<Item = &[f32]> {
    array.pages().iter().map(|page| page.values())
}

/// Calls `each` with every value of `into`, and with those at the same place of `with` and `outer`.
fn combine(into: &mut [f32], with: &[f32], outer: &Array, each: impl Fn(&mut f32, f32, f32)) {
    for ((into, with), outer) in into.chunks_mut(PAGE_VALUES).zip(with.chunks(PAGE_VALUES)).zip(pages(outer))
    {
        into.iter_mut().zip(with).zip(outer).for_each(|((into, with), outer)| each(into, *with, *outer));
    }
}

/// Calls `each` with every value of `into`, and with the one at the same place of `outer`.
fn update(into: &mut [f32], outer: &Array, each: impl Fn(&mut f32, f32)) {
    for (into, outer) in into.chunks_mut(PAGE_VALUES).zip(pages(outer)) {
        into.iter_mut().zip(outer).for_each(|(into, outer)| each(into, *outer));
    }
}

impl InFlight {
    /// Turns the residual into what it was before this contribution, up to rounding.
    fn take_back(&self, residual: &mut [f32], beta: f32, gamma: f32) {
        if beta < f32::MIN_POSITIVE {
            return residual.fill(0.0);
        }
        combine(residual, &self.anchor, &self.outer, |rest, anchor, outer| {
            *rest = (1.0 - gamma) * *rest + (anchor - outer)
        });
        self.codec.add_checked(&self.bytes, 1.0, residual);
        residual.iter_mut().for_each(|rest| *rest /= beta);
    }
}

impl Sender {
    /// Encodes `outer - theta` with the residual. Any earlier contribution was not counted.
    pub(super) fn encode(
        &mut self,
        mut theta: Vec<f32>,
        outer: &Array,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, CodecError> {
        self.not_counted();
        let mut bytes = Vec::with_capacity(codec.encoded_len(theta.len()) as usize);
        if let Some(Feedback { residual, beta, gamma: Some(gamma) }) = &mut self.feedback {
            let (residual, beta, gamma) = (residual.values_mut(), *beta, *gamma);
            combine(residual, &theta, outer, |rest, theta, outer| *rest = outer - theta + beta * *rest);
            codec.encode(residual, noise, &mut bytes).inspect_err(|_| residual.fill(0.0))?;
            codec.add_checked(&bytes, -1.0, residual);
            theta.iter_mut().zip(&*residual).for_each(|(theta, rest)| *theta += gamma * rest);
            self.sent = Some(Sent::TernLoCo(InFlight {
                anchor: theta,
                outer: outer.clone(),
                bytes: bytes.clone(),
                codec,
            }));
            return Ok(bytes);
        }
        if self.keeps_steps {
            let mut kept = self.buffers.take(theta.len());
            kept.copy_from_slice(&theta);
            self.keep_theta(kept);
        }
        let mut delta = theta;
        update(&mut delta, outer, |theta, outer| *theta = outer - *theta);
        match &mut self.feedback {
            Some(Feedback { residual, beta, .. }) => {
                residual.encode(*beta, delta, codec, noise, &mut bytes)?
            }
            None => {
                codec.encode(&delta, noise, &mut bytes)?;
                self.buffers.give_back(delta);
            }
        }
        Ok(bytes)
    }

    /// Remembers the parameters of a contribution that the engine encodes itself.
    pub(super) fn keep_theta(&mut self, theta: Vec<f32>) {
        self.sent = Some(Sent::Theta(theta));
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

    /// The last contribution was counted, and gave these outer parameters. Returns what has to be added to theta, if the merge keeps
    /// the steps since then. Theta also gets `lookahead` times the outer step, which the next contribution leaves out again.
    pub(super) fn counted(
        &mut self,
        outer: &Array,
        alpha: f32,
        lookahead: f32,
    ) -> Option<Correction<impl FnMut(usize, &mut [f32])>> {
        self.feedback.iter_mut().for_each(|feedback| feedback.residual.counted());
        let (sent, before) = match self.sent.take()? {
            Sent::Theta(theta) => (theta, None),
            Sent::TernLoCo(InFlight { anchor, outer, .. }) => (anchor, Some(outer)),
        };
        let mut feedback = self.feedback.as_mut().filter(|_| lookahead > 0.0);
        let complete = move |page: usize, values: &mut [f32]| {
            let values = values.iter_mut().zip(outer.pages()[page].values());
            match (&before, &mut feedback) {
                (None, _) => values.for_each(|(theta, now)| *theta = now - (*theta + alpha * (now - *theta))),
                (Some(_), None) => values.for_each(|(anchor, now)| *anchor = now - *anchor),
                (Some(before), Some(Feedback { residual, beta, .. })) => {
                    let (rests, beta) = (&mut residual.values_mut()[page * PAGE_VALUES..], *beta);
                    for (((anchor, now), before), rest) in
                        values.zip(before.pages()[page].values()).zip(rests)
                    {
                        let ahead = lookahead * (now - before);
                        (*anchor, *rest) = (now - *anchor + ahead, *rest + ahead / beta);
                    }
                }
            }
        };
        Some(Correction { values: sent, complete })
    }

    /// The last contribution will not be counted, so its work goes into the next one.
    pub(super) fn not_counted(&mut self) {
        match (self.sent.take(), &mut self.feedback) {
            (Some(Sent::TernLoCo(sent)), Some(Feedback { residual, beta, gamma: Some(gamma) })) => {
                sent.take_back(residual.values_mut(), *beta, *gamma);
                self.buffers.give_back(sent.anchor);
            }
            (Some(Sent::Theta(theta)), _) => self.buffers.give_back(theta),
            _ => {}
        }
    }

    /// `now - base`, in one of the buffers.
    pub(super) fn difference(&self, base: &Array, now: &Array) -> Vec<f32> {
        let mut values = self.buffers.take(now.len());
        for (values, (now, base)) in values.chunks_mut(PAGE_VALUES).zip(pages(now).zip(pages(base))) {
            values.iter_mut().zip(now.iter().zip(base)).for_each(|(value, (now, base))| *value = now - base);
        }
        values
    }

    /// The residual as of the last counted contribution.
    pub(super) fn counted_residual(&self) -> Option<Cow<'_, [f32]>> {
        let Feedback { residual, beta, gamma } = self.feedback.as_ref()?;
        let mut values = Cow::Borrowed(residual.values());
        if let (Some(Sent::TernLoCo(sent)), Some(gamma)) = (&self.sent, gamma) {
            sent.take_back(values.to_mut(), *beta, *gamma);
        }
        Some(values)
    }

    /// Replaces the residual, if there is one, and forgets the last contribution.
    pub(super) fn set_residual(&mut self, residual: impl FnOnce() -> Residual) {
        self.sent = None;
        if let Some(feedback) = &mut self.feedback {
            feedback.residual = residual();
        }
    }
}
