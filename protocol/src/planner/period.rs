//! Detects periods that do not fit into a slot's deadline.
//!
//! A peer contributes after at most three quarters of `deadline.maximum`, even if it has not finished its
//! period (`session/contribute/training/phase.rs`).

use std::fmt;

use crate::agreed::manifest::{Manifest, Pacing};
use crate::basics::time::Span;

/// A period that the deadline cuts short.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShortenedPeriod {
    /// The steps that the manifest asks for.
    pub period: u64,
    /// The steps that fit.
    pub steps: u64,
    /// The manifest's `deadline.maximum`.
    pub deadline: Span,
    /// The shortest `deadline.maximum`, in whole seconds, with which the period fits.
    pub needed: Span,
}

impl ShortenedPeriod {
    /// Returns `None` if a peer that takes `step` for one step finishes its periods. FedCompass and the
    /// one-byte methods decide the length of their rounds in other ways.
    pub fn of(manifest: &Manifest, step: Span) -> Option<ShortenedPeriod> {
        let method = &manifest.method;
        if !method.has_periodic_slots() {
            return None;
        }
        let period = match manifest.pacing {
            Pacing::Uniform | Pacing::Decoupled { .. } => u64::from(method.period()),
            Pacing::Proportional { slot_time, minimum, maximum } => {
                slot_time.0.checked_div(step.0)?.min(maximum.into()).max(minimum.into())
            }
        };
        let (deadline, open) = (manifest.deadline.maximum, step.0.saturating_mul(method.window().into()));
        let steps = (deadline.0 / 4 * 3).checked_div(open)?;
        let micros = open.saturating_mul(period).div_ceil(3).saturating_mul(4);
        let needed = Span(micros.div_ceil(1_000_000).saturating_mul(1_000_000));
        (steps < period).then_some(ShortenedPeriod { period, steps, deadline, needed })
    }
}

impl fmt::Display for ShortenedPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "with a `deadline.maximum` of {} s, peers contribute after {} steps instead of {}; the full \
             period needs at least {} s",
            self.deadline.0 as f64 / 1e6,
            self.steps.max(1),
            self.period,
            self.needed.0 / 1_000_000
        )
    }
}
