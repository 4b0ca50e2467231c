//! Estimates the speedup of several peers: the time that one tuned machine needs for the peers' final loss, over the peers' time.
//!
//! The peers need more tokens than that machine for the same loss. The excess falls with the number of rounds, and grows with
//! the number of peers, the delay of an exchange and the codec's error. The constants are fitted to `driftless-sim table worth`.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::planner::{Circumstances, Plan, has_fast_voters};

/// Training in this many steps takes twice the tokens of training in very many.
const CRITICAL_STEPS: f64 = 100.0;
/// In more steps than this, a batch is too noisy for Muon's momentum.
const MOST_STEPS: f64 = 30_000.0;
/// What each peer beyond 16 adds to the excess of a session with very many rounds.
const LEAST_EXCESS: f64 = 0.025;
/// The largest sessions with which the estimate has been compared, as parameters and peers.
const MEASURED: [(u64, u32); 2] = [(300_000, 64), (850_000, 16)];
/// The most trained parameters and peers with which it has been compared for fine-tuning.
const MEASURED_TUNING: (u64, u32) = (50_000, 16);
/// No measured session had fewer rounds than this.
const FEWEST_ROUNDS: f64 = 100.0;

/// What a session is estimated to achieve.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Speedup {
    /// The speedup over one machine.
    pub machines: f64,
    /// The outer steps of the whole model.
    pub rounds: f64,
    /// Whether no measured session had so large a model with so many peers, or so few rounds.
    pub is_extrapolated: bool,
}

/// What the estimate needs to know besides the plan.
#[derive(Debug, Clone, Copy)]
pub(super) struct Workload {
    /// A step takes as long as this many further tokens would.
    pub overhead: f64,
    /// A quarter of the peers is this many times as fast as the others.
    pub spread: f64,
    /// Whether a pretrained model is fine-tuned.
    pub is_pretrained: bool,
}

/// The time of a run in this many `steps` of `batch` tokens, relative to the time of its tokens in an ideal one.
fn inner_cost(steps: f64, batch: f64, overhead: f64) -> f64 {
    (1.0 + CRITICAL_STEPS / steps + steps / MOST_STEPS) * (1.0 + overhead / batch)
}

/// The number of equally fast peers whose mean is as noisy as that of these, a quarter of whom is `spread` times as fast. The fast
/// ones take more steps and weigh more, so such a session behaves like a smaller one of faster machines.
fn effective_peers(peers: u32, spread: f64) -> f64 {
    let (fast, slow) = (f64::from(peers / 4), f64::from(peers - peers / 4));
    (slow + fast * spread).powi(2) / (slow + fast * spread * spread)
}

fn is_measured(parameters: u64, peers: u32, rounds: f64) -> bool {
    rounds >= FEWEST_ROUNDS && MEASURED.iter().any(|&(largest, most)| parameters <= largest && peers <= most)
}

impl Speedup {
    /// The estimate for a manifest of [`choose`](super::choose).
    pub(super) fn of(
        manifest: &Manifest,
        around: &Circumstances,
        plan: &Plan,
        workload: Workload,
    ) -> Speedup {
        let Workload { overhead, spread, is_pretrained } = workload;
        let fast = manifest.with_fast_rounds().filter(|_| has_fast_voters(manifest, around));
        let manifest = fast.as_ref().unwrap_or(manifest);
        let (tokens, selected) = (around.tokens as f64, f64::from(plan.drawn));
        let peers = effective_peers(plan.drawn, spread);
        let batch = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        let rounds = plan.slots / plan.blobs.len() as f64;
        let bits = 8.0 * plan.blobs.iter().sum::<u64>() as f64 / plan.parameters as f64;
        // A result waits for the end of a step.
        let delay = ((plan.pace.exchange + 0.5 / around.steps_per_second) / plan.pace.period).min(1.25);
        let result_bits =
            manifest.combine.encoding().map_or(32.0, |result| result.codec.encoded_len(4096) as f64 / 512.0);
        if is_pretrained {
            // These are the bits per parameter that a peer sends in the whole session.
            let sent = rounds * bits;
            let each =
                (0.125 + (8.0 + 2.0 * delay) / rounds + 1.8 / sent) * (1.0 + 0.15 / result_bits.powi(2));
            let machines =
                selected * plan.pace.utilization / (1.0 + 0.3 / sent + (peers - 1.0).powf(0.85) * each);
            let is_extrapolated = plan.parameters > MEASURED_TUNING.0
                || plan.drawn > MEASURED_TUNING.1
                || rounds < FEWEST_ROUNDS;
            return Speedup { machines, rounds, is_extrapolated };
        }
        // In a large session, a coarse result costs less than the rounds that it saves.
        let coarseness = 0.25 * (16.0 / peers).min(1.0).sqrt() / result_bits.powf(1.6);
        // A residual holds work back for a number of rounds that is inverse to the bits.
        let codecs = (1.0 + 0.2 / bits) * (1.0 + coarseness);
        let crowding = (1.0 - 1.0 / peers).powi(2) * (peers / 16.0).max(1.0).powf(0.3);
        let excess = 55.0 * crowding * codecs * (1.0 + 0.5 * delay) / rounds.powf(0.8)
            * f64::from(plan.steps).powf(0.1);
        // Even exact and immediate means fall short of one optimizer on all gradients, the more so the fewer steps each peer takes.
        let steps = tokens / (peers * batch);
        let excess = excess + 10.0 * (peers - 1.0).powf(0.7) / steps;
        // Beyond 16 peers, further rounds remove only a part of the excess.
        let excess = excess.hypot(LEAST_EXCESS * (peers - 16.0).max(0.0));

        let alone = (0..40).map(|doublings| f64::from(manifest.model.context()) * 2_f64.powi(doublings));
        let alone =
            alone.map(|batch| inner_cost(tokens / batch, batch, overhead)).fold(f64::INFINITY, f64::min);
        let cost = inner_cost(steps, batch, overhead) + excess * (1.0 + overhead / batch);
        Speedup {
            machines: selected * plan.pace.utilization * alone / cost,
            rounds,
            is_extrapolated: !is_measured(plan.parameters, plan.drawn, rounds),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fast_peer_among_four_leaves_fewer_than_two_effective_ones() {
        assert_eq!(
            [effective_peers(16, 1.0), effective_peers(4, 3.0), effective_peers(3, 10.0)],
            [16.0, 3.0, 3.0]
        );
        assert_eq!(effective_peers(4, 10.0), 169.0 / 103.0);
    }

    /// The sizes are those of the Llama and the `gpt:tiny` that the estimate was fitted to.
    #[test]
    fn only_sessions_within_a_measured_one_count_as_measured() {
        assert!(is_measured(275_424, 64, 300.0));
        assert!(is_measured(834_304, 16, 826.0));
        assert!(!is_measured(834_304, 64, 826.0));
        assert!(!is_measured(834_304, 16, 50.0));
    }
}
