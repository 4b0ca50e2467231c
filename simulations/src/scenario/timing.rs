//! The times of a scenario: when it ends, when its model is validated, and how long a slot may take.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::OneByte;
use driftless_protocol::planner::ShortenedPeriod;

use super::peers::NOMINAL_TOKENS;
use super::{Duration, MAX_LIMIT, Scenario, ScenarioError, wrong};
use crate::real_costs;
use crate::setup::{PeerSetup, Setup};

/// The number of intervals between validations, unless the scenario sets their length.
const INTERVALS: u64 = 10;
const MAX_INTERVALS: u64 = 10_000;
/// The largest token budget that a manifest allows.
const MAX_BUDGET: u64 = 1 << 60;

/// When a run ends, and what is measured on the way.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Timing {
    /// The run stops then at the latest.
    pub end: Span,
    /// Whether stopping then is no error.
    pub ends_normally: bool,
    /// The interval between two validations.
    pub every: Option<Span>,
    /// The largest number of windows or rows in a validation.
    pub windows: Option<u64>,
    /// The target loss.
    pub target: Option<f64>,
}

impl Timing {
    /// The defaults for a run with a duration, or else with a time limit.
    pub(crate) fn new(duration: Option<Span>, limit: Span) -> Timing {
        let every = duration.map(|duration| Span(duration.0.div_ceil(INTERVALS).max(1)));
        let (end, ends_normally) = (duration.unwrap_or(limit), duration.is_some());
        Timing { end, ends_normally, every, windows: None, target: None }
    }

    /// The times of the validations: the start and each interval if there is one, and the end.
    pub(crate) fn validations(&self) -> impl Iterator<Item = Time> + use<> {
        let end = self.end.0;
        let before = self.every.into_iter().flat_map(move |every| (0..end).step_by(every.0 as usize));
        before.chain([end]).map(Time)
    }
}

impl Scenario {
    /// Checks the fields that say when the run ends. `written` has the fields that the file names.
    pub(super) fn with_end(mut self, written: &toml::Table) -> Result<Scenario, ScenarioError> {
        if written.contains_key("tokens") && self.tokens == 0 {
            return Err(wrong("tokens", "must be at least 1"));
        }
        match self.duration {
            None if self.tokens == 0 && self.script.is_none() => {
                return Err(wrong(
                    "tokens",
                    "is missing: set `tokens` or `duration` to say when the run ends",
                ));
            }
            None => {}
            Some(Duration(duration)) if duration == Span::ZERO || duration > MAX_LIMIT => {
                return Err(wrong("duration", "must be above zero and at most a year (8760h)"));
            }
            Some(Duration(duration)) if written.contains_key("limit") && self.limit < duration => {
                return Err(wrong("limit", "is shorter than `duration`: remove it, or shorten `duration`"));
            }
            Some(Duration(duration)) => self.limit = duration,
        }
        Ok(self)
    }

    pub(crate) fn timing(&self) -> Timing {
        let usual = Timing::new(self.duration.map(|Duration(duration)| duration), self.limit);
        let every = self.validate_every.map(|Duration(every)| every).or(usual.every);
        Timing { every, windows: self.validation_windows, target: self.target_loss, ..usual }
    }

    pub(super) fn check_validation(&self) -> Result<(), ScenarioError> {
        let Timing { end, every, windows, target, .. } = self.timing();
        if every.is_some_and(|every| every.0 == 0 || end.0 / every.0 > MAX_INTERVALS) {
            let reason =
                format!("must be at least 1/{MAX_INTERVALS} of `duration`, or of `limit` without one");
            return Err(wrong("validate-every", reason));
        }
        if windows == Some(0) {
            return Err(wrong("validation-windows", "must be at least 1"));
        }
        match target {
            Some(target) if !target.is_finite() => Err(wrong("target-loss", "must be a finite number")),
            Some(_) if every.is_none() && self.script.is_none() => Err(wrong(
                "target-loss",
                "needs validations at intervals: set `validate-every` or `duration`",
            )),
            _ => Ok(()),
        }
    }

    /// The peers whose speed is given in tokens per second.
    pub(super) fn timed_by_tokens(&self) -> impl Iterator<Item = bool> {
        self.peers
            .iter()
            .flat_map(|group| std::iter::repeat_n(group.tokens_per_second.is_some(), group.count))
    }

    /// The peers with the duration of their steps under this manifest. A speed in tokens is that at the `measured` batch size.
    /// A scenario's speeds are those of backpropagation, so SPSA and FZOO are charged for their forward passes here.
    pub(super) fn with_step_times(
        &self,
        setup: &Setup,
        manifest: &Manifest,
        measured: u32,
    ) -> Vec<PeerSetup> {
        let tokens = match self.real_costs {
            true => real_costs::step_tokens(manifest, measured),
            false => f64::from(manifest.training.batch) * f64::from(manifest.model.context()),
        };
        let cost = manifest.method.one_byte().map_or(1.0, OneByte::step_cost);
        let timed = |(peer, by_tokens): (&PeerSetup, bool)| {
            let factor = cost * if by_tokens { tokens / NOMINAL_TOKENS as f64 } else { 1.0 };
            PeerSetup { step: Span((peer.step.0 as f64 * factor).ceil() as u64), ..peer.clone() }
        };
        setup.peers.iter().zip(self.timed_by_tokens()).map(timed).collect()
    }

    /// Without `tokens` the session has no end, and the learning-rate schedule spans what all peers could
    /// compute.
    pub(super) fn fit_budget(&self, setup: &mut Setup) {
        if self.tokens > 0 {
            return;
        }
        let manifest = &mut setup.manifest;
        manifest.stop_at = None;
        if !self.sets("training.budget_tokens") {
            let steps = setup.peers.iter().map(|peer| peer.possible_steps(self.limit));
            // FedCompass and sites with tables count the mean of the sites' tokens.
            let counts_rounds = manifest.method.is_asynchronous() || manifest.data.site_settings().is_some();
            let sites = setup.peers.iter().filter(|peer| peer.options.contribute).count().max(1);
            let steps = steps.sum::<f64>() / if counts_rounds { sites as f64 } else { 1.0 };
            let tokens = steps * f64::from(manifest.training.batch) * f64::from(manifest.model.context());
            manifest.training.budget_tokens = (tokens as u64).clamp(1, MAX_BUDGET);
        }
    }

    /// Makes sure that the deadline lets a typical peer finish its period. A default deadline is raised, with
    /// room for peers that are half as fast, and one that the scenario sets is refused.
    pub(super) fn fit_deadline(&self, setup: &mut Setup) -> Result<(), ScenarioError> {
        let contributes = |peer: &&PeerSetup| peer.options.contribute;
        let mut steps: Vec<Span> = setup.peers.iter().filter(contributes).map(|peer| peer.step).collect();
        steps.sort_unstable();
        let Some(median) = steps.get(steps.len().saturating_sub(1) / 2) else { return Ok(()) };
        let shortened = ShortenedPeriod::of(&setup.manifest, *median).filter(|_| !self.allow_short_periods);
        let Some(shortened) = shortened else { return Ok(()) };
        // Timed rounds keep within the deadline by themselves, whatever period the planner expects.
        if setup.manifest.features().timed_rounds.is_some() {
            return Ok(());
        }
        if self.sets("deadline.maximum") {
            let reason = format!(
                "{shortened}. Raise or remove it, shorten the period, or set `allow-short-periods = true`"
            );
            return Err(wrong("session.deadline", reason));
        }
        setup.manifest.deadline.maximum = shortened.needed.times(2);
        Ok(())
    }
}
