//! Estimates what a crowd is worth: the time that one tuned machine needs for the crowd's final loss, over the crowd's time.
//!
//! The crowd needs more tokens than that machine for the same loss. The excess falls with the number of rounds, and grows with
//! the number of peers, the delay of an exchange and the codec's error. The constants are fitted to `driftless-sim table worth`.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::planner::{Circumstances, Plan};

/// Training in this many steps takes twice the tokens of training in very many.
const CRITICAL_STEPS: f64 = 100.0;
/// In more steps than this, a batch is too noisy for Muon's momentum.
const MOST_STEPS: f64 = 30_000.0;
/// The largest sessions with which the estimate has been compared, as parameters and peers.
const MEASURED: [(u64, u32); 2] = [(300_000, 64), (850_000, 16)];
/// No measured session had fewer rounds than this.
const FEWEST_ROUNDS: f64 = 100.0;

/// What a session is estimated to achieve.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Worth {
    /// The number of machines that it is worth.
    pub machines: f64,
    /// The outer steps of the whole model.
    pub rounds: f64,
    /// Whether no measured session had so large a model with so many peers, or so few rounds.
    pub is_extrapolated: bool,
}

/// The time of a run in this many `steps` of `batch` tokens, relative to the time of its tokens in an ideal one.
fn inner_cost(steps: f64, batch: f64, overhead: f64) -> f64 {
    (1.0 + CRITICAL_STEPS / steps + steps / MOST_STEPS) * (1.0 + overhead / batch)
}

fn is_measured(parameters: u64, peers: u32, rounds: f64) -> bool {
    rounds >= FEWEST_ROUNDS && MEASURED.iter().any(|&(largest, most)| parameters <= largest && peers <= most)
}

impl Worth {
    /// The estimate for a manifest of [`choose`](super::choose). A step takes as long as `overhead` further tokens would.
    pub(super) fn of(manifest: &Manifest, around: &Circumstances, plan: &Plan, overhead: f64) -> Worth {
        let (tokens, peers) = (around.tokens as f64, f64::from(plan.drawn));
        let batch = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        let rounds = plan.slots / plan.blobs.len() as f64;
        let bits = 8.0 * plan.blobs.iter().sum::<u64>() as f64 / plan.parameters as f64;
        let delay = (plan.pace.exchange / plan.pace.period).min(1.0);
        let result_bits =
            manifest.combine.encoding().map_or(32.0, |result| result.codec.encoded_len(4096) as f64 / 512.0);
        // In a large crowd, a coarse result costs less than the rounds that it saves.
        let coarseness = 0.15 * (16.0 / peers).min(1.0).powi(2) / (result_bits * result_bits);
        let codecs = bits.min(1.5).powf(-0.5) * (1.0 + coarseness);
        let crowding = (1.0 - 1.0 / peers).powi(3) * (peers / 16.0).max(1.0).powf(0.25);
        let excess = 115.0 * crowding * codecs * (1.0 + 0.85 * delay) / rounds.powf(0.8)
            * f64::from(plan.steps).powf(0.1);

        let alone = (0..40).map(|doublings| f64::from(manifest.model.context()) * 2_f64.powi(doublings));
        let alone =
            alone.map(|batch| inner_cost(tokens / batch, batch, overhead)).fold(f64::INFINITY, f64::min);
        let cost = inner_cost(tokens / (peers * batch), batch, overhead) + excess * (1.0 + overhead / batch);
        Worth {
            machines: peers * plan.pace.utilization * alone / cost,
            rounds,
            is_extrapolated: !is_measured(plan.parameters, plan.drawn, rounds),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes are those of the Llama and `gpt:tiny` in docs/research/benchmarks.md.
    #[test]
    fn only_sessions_within_a_measured_one_count_as_measured() {
        assert!(is_measured(275_424, 64, 300.0));
        assert!(is_measured(834_304, 16, 826.0));
        assert!(!is_measured(834_304, 64, 826.0));
        assert!(!is_measured(834_304, 16, 50.0));
    }
}
