//! The schedule on which a session's members send their updates. `session::contribute::training` has one type for each.

use super::manifest::{Features, Manifest};
use crate::method::{Co2, Method};

/// A session's schedule, with the settings that only it has.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ScheduleSettings {
    Steps(StepSettings),
    Timed { steps: StepSettings, overlapping_slots: usize },
    Co2 { open_slots: u32 },
    Batches { max_steps: u32 },
    Assignments,
}

/// The settings of a schedule that sends an update after a number of local steps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StepSettings {
    /// The steps between an update and its merge.
    pub tau: u64,
    /// The further steps that a peer takes while a certificate is late, at the manifest's period. `None` sets no limit.
    pub overrun: Option<u64>,
    /// Whether a peer keeps training while a due update cannot be sent yet.
    pub trains_on: bool,
    /// Whether an update is a gradient at the outer parameters, so that it is useless once they have changed.
    pub stays_at_outer: bool,
}

impl ScheduleSettings {
    pub(super) fn new(manifest: &Manifest, features: &Features) -> ScheduleSettings {
        let method = &manifest.method;
        let is_unlimited = features.growing_leases && method.trains_on();
        let steps = StepSettings {
            tau: method.tau().into(),
            overrun: (!is_unlimited).then(|| method.overrun_steps().into()),
            trains_on: method.trains_on(),
            stays_at_outer: method.sends_gradients() || method.sums_gradients(),
        };
        match method {
            Method::StreamingDiLoCo(_) | Method::TernLoCo(_) if features.timed_rounds.is_some() => {
                ScheduleSettings::Timed { steps, overlapping_slots: manifest.overlapping_slots() }
            }
            Method::StreamingDiLoCo(_)
            | Method::TernLoCo(_)
            | Method::SparseLoCo(_)
            | Method::Ef21(_)
            | Method::FedAdam(_)
            | Method::Newton(_) => ScheduleSettings::Steps(steps),
            Method::Co2(_) => ScheduleSettings::Co2 { open_slots: Co2::WINDOW },
            Method::OneByte(method) => ScheduleSettings::Batches { max_steps: method.batch_steps },
            Method::FedCompass(_) => ScheduleSettings::Assignments,
        }
    }
}
