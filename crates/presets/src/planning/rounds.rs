//! The least length of a session's rounds, and the limits that go with it. The links lengthen rounds while the session runs.

use driftless_protocol::agreed::manifest::{FastRounds, Manifest, TimedRounds};
use driftless_protocol::basics::time::Span;
use driftless_protocol::planner::{ON_A_LINE, Plan, ShortenedPeriod, blocked_seconds};

use super::{Choice, Recipe, Search};
use crate::settings::derive_extensions;

/// A round usually takes at least this many seconds, so that encoding and merging stay a small part of it, ...
const MIN_ROUND: f64 = 0.5;
/// ... always at least this long for each of its blocks, which every peer has to fetch and store, ...
const MIN_BLOCK: Span = Span::millis(150);
/// ... and this many times as long as its copies block training.
const BLOCKED_PARTS: f64 = 20.0;
/// A script that would have fewer rounds than this gets shorter ones. Its warm-up and learning rate are not tuned to its rounds, and
/// its peers drift apart within few steps if that rate is high.
const SCRIPT_ROUNDS: f64 = 250.0;
/// More rounds than this are not worth their traffic.
const ENOUGH_ROUNDS: f64 = 2000.0;
const DAY: Span = Span::seconds(86_400);

impl Search {
    /// The seconds of the shortest round that is worth its CPU time.
    pub(super) fn least_seconds(&self) -> f64 {
        let (given, around) = (&self.given, &self.space.around);
        let samples = f64::from(given.training.batch) * f64::from(around.peers.contributors);
        let end = given.stop_at.filter(|_| self.recipe == Recipe::Script);
        let session = end.map_or(f64::INFINITY, |end| end as f64 / samples / around.steps_per_second);
        let blocked = if self.space.counts_optimizer { blocked_seconds(given) } else { 0.0 };
        MIN_ROUND.min(session / SCRIPT_ROUNDS).max(BLOCKED_PARTS * blocked)
    }

    /// The chosen manifest with rounds that are set by time, if it can have them.
    pub(crate) fn with_timed_rounds(&self, choice: Choice) -> Manifest {
        // Muon's formulas are for the planned rounds. Only a speed that was given tells their time.
        let is_short = self.has_short_rounds(&choice.manifest, &choice.plan);
        let is_planned = self.recipe == Recipe::Scratch && self.knows_speed && !is_short;
        let Choice { manifest, around, plan, speedup } = choice;
        let seconds = |plan| if is_planned { planned_seconds(plan) } else { self.least_seconds() };
        let enough = (speedup.rounds * f64::from(plan.steps) / ENOUGH_ROUNDS) as u32;
        let steps = match self.recipe {
            Recipe::Preset => self.given.method.period(),
            // A script's end may be unknown, and a single step gains nothing with its optimizer.
            Recipe::Script => 2,
            _ if is_planned || is_short => 1,
            _ => enough.clamp(1, plan.steps),
        };
        let mut manifest = timed(manifest, seconds(&plan), steps);
        if let Some((FastRounds { update, result, .. }, fast)) = &self.for_fast_voters(&manifest, &around) {
            let rounds = FastRounds::new(*update, *result, bounded(&manifest, seconds(&fast.plan)));
            manifest.fast_rounds = Some(rounds);
        }
        manifest
    }

    /// Raises the deadline and the minimum bandwidth as far as the plan needs. A slot may take twice the planned period.
    pub(super) fn set_limits(&self, Choice { manifest, around, plan, .. }: &mut Choice) {
        let step = Span((1e6 / around.steps_per_second) as u64);
        let steps =
            ShortenedPeriod::of(manifest, step).map_or(Span::ZERO, |shortened| shortened.needed.times(2));
        let period = Span::seconds((2.0 * plan.pace.period).min(1e6) as u64);
        let deadline = manifest.deadline.maximum.max(period).max(steps).min(DAY);
        let needed = match manifest.combine.encoding() {
            // A guess is no reason to refuse a link.
            Some(_) if self.is_for_any_count => 0.0,
            // The swarm's timeouts follow from the minimum bandwidth, so that is half of what a member uses.
            Some(_) => {
                plan.roles.contributor.bytes.blobs_sent * plan.blobs.len() as f64 / plan.pace.period / 2.0
            }
            // All contributions must fit into the deadline.
            None => {
                (u64::from(plan.drawn) * plan.largest_blob()) as f64 * ON_A_LINE * 1e6 / deadline.0 as f64
            }
        };
        manifest.deadline.maximum = deadline;
        manifest.slowest_link = self.admitted_link(manifest.slowest_link.max(needed as u64));
    }

    /// Lowers a minimum bandwidth, so that links of half the expected bandwidth are not refused.
    pub(super) fn admitted_link(&self, minimum: u64) -> u64 {
        let lines = self.space.around.lines;
        let rates = [lines.voter.up, lines.contributor.up].into_iter().filter_map(|up| up.limit());
        rates.map(|rate| rate.div_ceil(2)).fold(minimum, u64::min)
    }
}

/// The manifest with rounds of at least these `seconds` and `steps`, if it can have timed rounds.
pub(super) fn timed(mut manifest: Manifest, seconds: f64, steps: u32) -> Manifest {
    let rounds = TimedRounds::new(bounded(&manifest, seconds), steps);
    manifest.timed_rounds = Some(rounds);
    derive_extensions(&mut manifest);
    manifest
}

/// The least time that gives a plan's period. Members add an eighth of their exchanges to it.
fn planned_seconds(Plan { pace, blobs, .. }: &Plan) -> f64 {
    let exchanges = pace.period.min(pace.exchange * blobs.len() as f64);
    MIN_ROUND.max(pace.period - exchanges / 8.0)
}

/// The nearest time that a round of this session may have.
fn bounded(manifest: &Manifest, seconds: f64) -> Span {
    let blocks = MIN_BLOCK.times(manifest.method.fragments().into());
    Span::millis((1e3 * seconds.min(1e6)) as u64).max(blocks).min(manifest.deadline.maximum)
}
