//! Plans ahead for the case that members with fast lines turn up and are elected.

use driftless_protocol::agreed::manifest::{FastRounds, Manifest};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Span;
use driftless_protocol::planner::{ByRole, Circumstances, Line, has_fast_voters};

use super::search::{RESULTS, ternary};
use super::{Choice, Search};

/// A fast line carries this many times a member's uplink in each direction: 800 Mbit/s beside 20.
const FAST_LINE: u64 = 40;
/// Fast rounds cost every member more traffic, so they must be worth this factor.
const LEAST_GAIN: f64 = 1.05;

impl Search {
    /// The best codecs for the `usual` session with timed rounds while its voters are fast, and that session, if it gains from them.
    pub(super) fn for_fast_voters(
        &self,
        usual: &Manifest,
        around: &Circumstances,
    ) -> Option<(FastRounds, Choice)> {
        let fast = around.lines.contributor.up.limit()?.saturating_mul(FAST_LINE);
        let at_least_fast =
            |rate: Rate| rate.limit().map_or(rate, |limit| Rate::bytes_per_second(limit.max(fast)));
        let voter =
            Line { up: at_least_fast(around.lines.voter.up), down: at_least_fast(around.lines.voter.down) };
        let around = Circumstances { lines: ByRole { voter, ..around.lines }, ..*around };
        let time = usual.features().timed_rounds?.time;
        if !self.space.aggregation || !self.has_open_codec || !has_fast_voters(usual, &around) {
            return None;
        }
        let is_finer = |bytes: &u16| ternary(*bytes).encoded_len(4096) > usual.method.usual_bytes(4096);
        let codecs =
            self.update_bytes().filter(is_finer).flat_map(|update| RESULTS.map(|result| (update, result)));
        let options = codecs.flat_map(|(update, result)| {
            [1, 2, 4, 8].map(|part| FastRounds::new(ternary(update), ternary(result), Span(time.0 / part)))
        });
        let choices = options
            .map(|fast| (fast, self.evaluate(Manifest { fast_rounds: Some(fast), ..usual.clone() }, around)));
        let least = LEAST_GAIN * self.evaluate(usual.clone(), around).speedup.machines;
        choices
            .max_by(|(_, a), (_, b)| self.merit(a).total_cmp(&self.merit(b)))
            .filter(|(_, best)| best.speedup.machines >= least)
    }
}
