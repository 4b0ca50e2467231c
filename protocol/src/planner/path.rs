//! What random packet loss costs. The figures are fitted to `driftless-measure links`.

use super::{ByRole, Circumstances, Line};
use crate::basics::rate::Rate;
use crate::basics::time::Span;

/// The share of its clean rate that a transfer keeps, by the share of lost packets. Above 6% the congestion control
/// takes the loss for congestion. Nothing above 10% was measured.
const CARRIED: [(f64, f64); 5] = [(0.0, 1.0), (0.05, 0.94), (0.1, 0.8), (0.2, 0.3), (1.0, 0.0)];
/// The one-way trips of an exchange with several voters and other contributors (`pace.rs`).
const TRIPS: f64 = 13.0;

/// A path that loses packets at random.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct LossyPath {
    /// The share of the packets that is lost in each direction.
    pub loss: f64,
}

impl LossyPath {
    /// The share of the bandwidth that transfers get.
    pub fn carried(self) -> f64 {
        let pair = CARRIED.windows(2).find(|pair| self.loss <= pair[1].0).unwrap_or(&CARRIED[3..]);
        let ((from, high), (to, low)) = (pair[0], pair[1]);
        (high + (low - high) * (self.loss - from) / (to - from)).max(0.01)
    }

    /// How much longer the trips of an exchange take. A slot waits for its last transfer, and even a little loss makes one of
    /// them repeat a packet near its end. That adds up to two round trips on the way to the voters, and two on the way back.
    fn stretch(self) -> f64 {
        1.0 + 8.0 / TRIPS * self.loss / (self.loss + 0.002)
    }

    /// The seconds that an exchange takes besides its transfers, with a round trip of `rtt` seconds.
    pub fn exchange_seconds(self, rtt: f64) -> f64 {
        TRIPS * self.stretch() * rtt / 2.0
    }
}

impl Circumstances {
    /// The clean links that are worth as much as these with `loss`, the share of the packets that each path loses.
    #[must_use]
    pub fn with_loss(self, loss: f64) -> Circumstances {
        let path = LossyPath { loss };
        let lower = |rate: Rate| {
            rate.limit()
                .map_or(rate, |limit| Rate::bytes_per_second((limit as f64 * path.carried()).ceil() as u64))
        };
        let lines = ByRole::new(|role| {
            let Line { up, down } = *self.lines.of(role);
            Line { up: lower(up), down: lower(down) }
        });
        Circumstances { lines, latency: Span((self.latency.0 as f64 * path.stretch()) as u64), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clean_path_costs_nothing_and_more_loss_costs_more() {
        let paths = [0.0, 0.005, 0.02, 0.04, 0.1, 0.5].map(|loss| LossyPath { loss });
        assert_eq!((paths[0].carried(), paths[0].stretch()), (1.0, 1.0));
        assert!(paths.is_sorted_by(|a, b| a.carried() > b.carried() && a.stretch() < b.stretch()));
    }
}
