//! FedHyper: learning rates that follow the hypergradient.
//!
//! Source: Wang, Wang and Li 2024, arXiv 2310.03156. A learning rate grows while successive rounds'
//! updates point the same way, and shrinks when they oppose each other.
//!
//! | paper | here |
//! |---|---|
//! | FedHyper-G: the server's learning rate alpha_t | [`Rate::global`] |
//! | FedHyper-SL: the clients' learning rate beta_t, set by the server | [`Rate::local`] |
//! | FedHyper-CL: a client's own learning rate at each local step | [`OwnRate`] |
//!
//! [`Follows`] selects which of them a session adapts.
//!
//! The paper's inner products grow with the square of the learning rate and the number of parameters, so
//! that they do nothing at small learning rates and diverge at large ones ([`Signal::Product`]). Cosines
//! do not ([`Signal::Cosine`]).

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Which learning rates a session adapts, using the cosine signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Follows {
    /// The server's learning rate (G).
    Global,
    /// The learning rate of all members (SL).
    ServerLocal,
    /// Each member's own learning rate, at each of its steps (CL).
    ClientLocal,
    /// Both G and CL.
    GlobalAndClientLocal,
}

impl Follows {
    /// Whether members need the history of rounds to train.
    pub(crate) fn concerns_members(self) -> bool {
        self != Follows::Global
    }

    /// Whether each member has its own learning rate.
    pub fn has_own_rates(self) -> bool {
        matches!(self, Follows::ClientLocal | Follows::GlobalAndClientLocal)
    }

    /// Applies a round's aggregated update (old minus new) to the outer parameters. The second of the
    /// `arrays` holds the history: the last update's direction, scaled to a norm equal to the relative
    /// learning rate. It is zero before the first round.
    pub(crate) fn step(self, arrays: &mut [Vec<f32>], eta: f32, update: &[f32]) {
        let [outer, rounds] = arrays else { panic!("{} arrays, not two", arrays.len()) };
        let rate = self.follow(rounds, update);
        let eta = if matches!(self, Follows::Global | Follows::GlobalAndClientLocal) {
            eta * rate as f32
        } else {
            eta
        };
        outer.iter_mut().zip(update).for_each(|(outer, update)| *outer -= eta * update);
    }

    fn follow(self, rounds: &mut [f32], update: &[f32]) -> f64 {
        let range = match self {
            Follows::Global | Follows::GlobalAndClientLocal => GLOBAL_RANGE,
            Follows::ServerLocal => LOCAL_RANGE,
            Follows::ClientLocal => 1.0,
        };
        let rate = grown(rate(rounds), cosine(update, rounds)).clamp(1.0 / range, range);
        let length = dot(update, update).sqrt();
        if length > 0.0 {
            let scale = rate / length;
            rounds.iter_mut().zip(update).for_each(|(known, new)| *known = (f64::from(*new) * scale) as f32);
        }
        rate
    }
}

/// The learning rate stored in the history array, relative to the initial one.
pub fn rate(rounds: &[f32]) -> f64 {
    match dot(rounds, rounds) {
        0.0 => 1.0,
        square => square.sqrt(),
    }
}

fn grown(rate: f64, cosine: f64) -> f64 {
    rate * (1.0 + GAIN * cosine)
}

/// How the agreement of two updates is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Signal {
    /// The cosine of the angle between them.
    #[default]
    Cosine,
    /// Their inner product, as in the paper.
    Product,
}

/// The gains by which the cosine changes a learning rate: at the server, and at each step of a client.
const GAIN: f64 = 0.1;
const OWN_GAIN: f64 = 0.05;
/// Learning rates stay within these factors of their initial values: the server's and the clients'.
const GLOBAL_RANGE: f64 = 5.0;
const LOCAL_RANGE: f64 = 10.0;
/// The largest factor by which a client's learning rate changes in one step.
const OWN_STEP: f64 = 1.1;
/// The weight of the last round's update in a client's hypergradient.
const EPSILON: f64 = 0.1;
/// Values whose products are added up before their sum is added to the others.
const BLOCK: usize = 4096;

/// A learning rate that adapts once per round.
#[derive(Clone, PartialEq, Debug)]
pub struct Rate {
    signal: Signal,
    first: f64,
    range: f64,
    /// What it is now.
    pub value: f64,
    last: Option<Vec<f32>>,
}

impl Rate {
    /// What the server multiplies updates by; 1 at first.
    pub fn global(signal: Signal) -> Rate {
        Rate { signal, first: 1.0, range: GLOBAL_RANGE, value: 1.0, last: None }
    }

    /// What clients train with in the next round.
    pub fn local(signal: Signal, first: f64) -> Rate {
        Rate { signal, first, range: LOCAL_RANGE, value: first, last: None }
    }

    /// Adapts to a round's unscaled parameter change, and returns the new learning rate.
    pub fn follow(&mut self, delta: &[f32]) -> f64 {
        if let Some(last) = &self.last {
            let grown = match self.signal {
                Signal::Cosine => grown(self.value, cosine(delta, last)),
                Signal::Product => self.value + self.first * dot(delta, last),
            };
            self.value = grown.clamp(self.first / self.range, self.first * self.range);
        }
        self.last = Some(delta.to_vec());
        self.value
    }
}

/// A client's learning rate within a round.
#[derive(Clone, PartialEq, Debug)]
pub struct OwnRate {
    signal: Signal,
    first: f64,
    value: f64,
    last: Option<Vec<f32>>,
}

impl OwnRate {
    /// Starts a round at that round's learning rate.
    pub fn new(signal: Signal, first: f64) -> OwnRate {
        OwnRate { signal, first, value: first, last: None }
    }

    /// The learning rate for a step with this gradient. `round` has the last round's parameter change
    /// and number of clients.
    pub fn follow(&mut self, gradient: &[f32], round: Option<(&[f32], usize)>) -> f64 {
        if let Some(last) = &self.last {
            let with_round =
                |of: fn(&[f32], &[f32]) -> f64| round.map_or(0.0, |(delta, _)| of(gradient, delta));
            let hypergradient = match self.signal {
                Signal::Cosine => OWN_GAIN * (cosine(gradient, last) - EPSILON * with_round(cosine)),
                Signal::Product => {
                    let clients = round.map_or(1, |(_, clients)| clients) as f64;
                    self.value * self.value * dot(gradient, last)
                        - EPSILON / clients * self.value * with_round(dot)
                }
            };
            let grown = self.value * (1.0 + hypergradient).clamp(1.0 / OWN_STEP, OWN_STEP);
            self.value = grown.clamp(self.first / LOCAL_RANGE, self.first * LOCAL_RANGE);
        }
        self.last = Some(gradient.to_vec());
        self.value
    }
}

/// The inner product in f64, block by block in a fixed order.
fn dot(one: &[f32], other: &[f32]) -> f64 {
    let block = |(one, other): (&[f32], &[f32])| {
        one.iter().zip(other).fold(0.0, |sum, (one, other)| sum + f64::from(*one) * f64::from(*other))
    };
    one.chunks(BLOCK).zip(other.chunks(BLOCK)).map(block).fold(0.0, |sum, block| sum + block)
}

/// The cosine similarity, or 0 if either vector is zero.
fn cosine(one: &[f32], other: &[f32]) -> f64 {
    let lengths = dot(one, one).sqrt() * dot(other, other).sqrt();
    if lengths > 0.0 { dot(one, other) / lengths } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(mut rate: Rate, rounds: [[f32; 2]; 3]) -> [f64; 3] {
        rounds.map(|delta| rate.follow(&delta))
    }

    fn near(found: [f64; 3], expected: [f64; 3]) {
        assert!(found.iter().zip(expected).all(|(a, b)| (a - b).abs() < 1e-6), "{found:?} {expected:?}");
    }

    /// The paper's rule, worked out by hand.
    #[test]
    fn rates_grow_while_updates_agree_and_shrink_when_they_turn_back() {
        let turning = [[1.0, 0.0], [1.0, 1.0], [-1.0, 0.0]];
        near(rates(Rate::global(Signal::Product), turning), [1.0, 2.0, 1.0]);
        near(rates(Rate::global(Signal::Cosine), turning), [1.0, 1.0707107, 0.995]);
        near(rates(Rate::global(Signal::Product), [[3.0, 0.0]; 3]), [1.0, 5.0, 5.0]);
        near(rates(Rate::local(Signal::Product, 0.01), turning), [0.01, 0.02, 0.01]);
    }

    /// The same rule on the replicated state. A zero update leaves the learning rate unchanged.
    #[test]
    fn a_session_knows_the_rate_by_the_length_of_the_last_direction() {
        let turning = [[1.0, 0.0], [0.0, 0.0], [1.0, 1.0], [-1.0, 0.0]];
        let run = |follows: Follows| {
            let mut arrays = [vec![0.0f32; 2], vec![0.0; 2]];
            let rates = turning.map(|update| {
                follows.step(&mut arrays, 1.0, &update);
                rate(&arrays[1])
            });
            (rates, arrays[0].clone())
        };
        let ([first, idle, second, third], outer) = run(Follows::Global);
        assert_eq!((first, idle), (1.0, 1.0));
        near([first, second, third], [1.0, 1.0707107, 0.995]);
        assert!((outer[0] + 1.0 + 1.0707107 - 0.995).abs() < 1e-6, "{outer:?}");
        let ([.., third], outer) = run(Follows::ServerLocal);
        assert!((third - 0.995).abs() < 1e-6 && outer == [-1.0, -1.0], "{third} {outer:?}");
        let ([.., third], _) = run(Follows::ClientLocal);
        assert!((third - 1.0).abs() < 1e-6, "{third}");
    }

    #[test]
    fn a_clients_rate_is_bounded_in_each_step_and_in_all() {
        for signal in [Signal::Product, Signal::Cosine] {
            let mut rate = OwnRate::new(signal, 0.5);
            assert_eq!(rate.follow(&[4.0, 0.0], None), 0.5);
            let next = rate.follow(&[4.0, 0.0], None);
            assert!(next > 0.5 && next <= 0.5 * OWN_STEP, "{next}");
            for _ in 0..200 {
                rate.follow(&[4.0, 0.0], None);
            }
            assert!((rate.follow(&[4.0, 0.0], None) - 5.0).abs() < 1e-9);
            assert_eq!(rate.follow(&[0.0, 0.0], None), 5.0);
        }
    }
}
