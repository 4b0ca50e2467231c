//! The `peers` of a scenario: groups of peers with the same role, speed, link and failure rate.

use std::path::PathBuf;

use driftless_protocol::agreed::manifest::text;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::Options;
use driftless_protocol::session::event::Command;
use serde::Deserialize;

use super::faults::FACTORS;
use super::{Duration, ScenarioError, moment, wrong};
use crate::engine::EngineKind;
use crate::faults::Fault;
use crate::flows::Access;
use crate::network::Reach;
use crate::random::Random;
use crate::search::UserCommand;
use crate::setup::{Lie, PeerSetup};
use crate::updates::ValueLie;

/// Peers of one kind.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct PeersForm {
    #[serde(default = "one")]
    pub count: usize,
    role: Role,
    #[serde(default)]
    pub region: String,
    /// Virtual time of an inner step.
    step: Option<Duration>,
    /// Their speed in the place of `step`, whatever the batch size.
    pub tokens_per_second: Option<f64>,
    /// Each is slower or faster by up to this share.
    #[serde(default)]
    spread: f64,
    /// Each step takes longer or shorter by up to this share.
    #[serde(default)]
    jitter: f64,
    /// The mean time between two slow periods of a peer.
    #[serde(default)]
    slow_every: Option<Duration>,
    /// The mean duration of a slow period.
    #[serde(with = "text::span", default = "one_minute")]
    slow_for: Span,
    /// The slowdown factor during a slow period.
    #[serde(default = "four")]
    slow_factor: u32,
    /// The largest clock drift, in parts per million.
    #[serde(default)]
    drift_ppm: u32,
    #[serde(default)]
    up: Rate,
    #[serde(default)]
    down: Rate,
    #[serde(default)]
    reach: ReachForm,
    /// When the first starts.
    #[serde(with = "text::span", default)]
    start: Span,
    /// The others follow one after the other.
    #[serde(with = "text::span", default)]
    every: Span,
    /// When they leave.
    #[serde(default)]
    leave: Option<Duration>,
    /// Mean time between two failures of one.
    #[serde(default)]
    pub fails_every: Option<Duration>,
    /// Mean time until it is back.
    #[serde(with = "text::span", default = "one_minute")]
    repair: Span,
    /// A CSV file with their availability and bandwidth over time.
    #[serde(default)]
    pub trace: Option<PathBuf>,
    /// The time after which the trace starts again.
    #[serde(default)]
    pub trace_repeat: Option<Duration>,
    /// Never forget a contribution.
    #[serde(default = "yes")]
    keep_history: bool,
    #[serde(default)]
    lie: Option<LieForm>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Role {
    Voter,
    Candidate,
    Contributor,
    Follower,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ReachForm {
    #[default]
    Dialable,
    BehindNat,
    RelayOnly,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum LieForm {
    Equivocates,
    Boasts,
    StaleBase,
    Certifies,
    Invents,
    Zeros,
    Noise,
    Flipped,
    Copies,
    Spikes,
    Adaptive,
}

impl LieForm {
    fn lie(self) -> Lie {
        match self {
            LieForm::Equivocates => Lie::Equivocates,
            LieForm::Boasts => Lie::Boasts,
            LieForm::StaleBase => Lie::StaleBase,
            LieForm::Certifies => Lie::Certifies,
            LieForm::Invents => Lie::Invents,
            LieForm::Zeros => Lie::Values(ValueLie::Zeros),
            LieForm::Noise => Lie::Values(ValueLie::Noise),
            LieForm::Flipped => Lie::Values(ValueLie::Flipped),
            LieForm::Copies => Lie::Values(ValueLie::Copies),
            LieForm::Spikes => Lie::Values(ValueLie::Spikes),
            LieForm::Adaptive => Lie::Values(ValueLie::Adaptive),
        }
    }
}

fn one() -> usize {
    1
}

fn four() -> u32 {
    4
}

fn yes() -> bool {
    true
}

fn one_minute() -> Span {
    Span::seconds(60)
}

/// With `tokens-per-second`, a step has this many tokens until the batch size is known.
pub(super) const NOMINAL_TOKENS: u64 = 4096;
/// The lowest bandwidth, in bytes per second: one kilobit.
pub(super) const SLOWEST_LINK: u64 = 125;
/// Clocks of computers are better than this, in millionths.
const MAX_DRIFT: u32 = 500;

impl PeersForm {
    /// The peers of this group, the `index`-th.
    pub(super) fn peers(
        &self,
        random: &mut Random,
        engine: &EngineKind,
        index: usize,
    ) -> Result<Vec<PeerSetup>, ScenarioError> {
        let field = |name: &str| format!("peers[{index}].{name}");
        if !(0.0..=0.9).contains(&self.spread) {
            return Err(wrong(&field("spread"), "must be a fraction of the step time from 0 to 0.9"));
        }
        if !(0.0..=0.9).contains(&self.jitter) {
            return Err(wrong(&field("jitter"), "must be a fraction of the step time from 0 to 0.9"));
        }
        if self.slow_every.is_some_and(|Duration(mean)| mean < Span::seconds(1)) {
            return Err(wrong(&field("slow-every"), "must be at least a second"));
        }
        if self.drift_ppm > MAX_DRIFT {
            return Err(wrong(
                &field("drift-ppm"),
                format!("must be 0 to {MAX_DRIFT} parts per million, fast or slow"),
            ));
        }
        if !FACTORS.contains(&self.slow_factor) {
            return Err(wrong(&field("slow-factor"), "must be 1 to 1000"));
        }
        let step = match (self.step, self.tokens_per_second) {
            (Some(Duration(step)), None) => step,
            (None, Some(speed @ 0.1..=1e8)) => Span((1e6 * NOMINAL_TOKENS as f64 / speed) as u64),
            (None, Some(_)) => return Err(wrong(&field("tokens-per-second"), "must be 0.1 to 100000000")),
            _ => return Err(wrong(&field("step"), "give either `step` or `tokens-per-second`")),
        };
        if step == Span::ZERO || step > Span::seconds(24 * 3600) {
            return Err(wrong(&field("step"), "must be above zero and at most a day"));
        }
        for (name, rate) in [("up", &self.up), ("down", &self.down)] {
            if rate.limit().is_some_and(|limit| limit < SLOWEST_LINK) {
                return Err(wrong(&field(name), "must be at least 1kbit"));
            }
        }
        if self.fails_every.is_some_and(|Duration(mean)| mean < Span::seconds(1))
            || self.repair < Span::millis(1)
        {
            return Err(wrong(&field("fails-every"), "must be at least a second, and `repair` at least 1ms"));
        }
        if self.role == Role::Voter && !matches!(self.reach, ReachForm::Dialable) {
            return Err(wrong(
                &field("reach"),
                "a voter must be dialable, because voters have to reach each other",
            ));
        }
        let spread = (step.0 as f64 * self.spread) as u64;
        let peer = |number: u64| PeerSetup {
            seat: self.role == Role::Voter,
            options: Options {
                contribute: self.role != Role::Follower,
                stand: matches!(self.role, Role::Voter | Role::Candidate).then_some(true),
                keep_history: self.keep_history,
                ..Options::default()
            },
            start: moment(self.start + self.every.times(number)),
            step: Span(step.0 - spread + random.below(2 * spread + 1)),
            jitter: (self.jitter * 1000.0).round() as u32,
            access: Access { up: self.up.limit(), down: self.down.limit() },
            reach: match self.reach {
                ReachForm::Dialable => Reach::Dialable,
                ReachForm::BehindNat => Reach::BehindNat,
                ReachForm::RelayOnly => Reach::RelayOnly,
            },
            engine: engine.clone(),
            lie: self.lie.map(LieForm::lie),
            ..PeerSetup::default()
        };
        Ok((0..self.count as u64).map(peer).collect())
    }

    /// Sets the clocks of these peers.
    pub(super) fn clocks(&self, random: &mut Random, peers: &mut [PeerSetup]) {
        let most = i64::from(self.drift_ppm);
        for peer in peers {
            let drift = random.below(2 * most.unsigned_abs() + 1) as i64 - most;
            peer.drift = drift as i32;
        }
    }

    /// Slow periods of these peers, until `limit`.
    pub(crate) fn spells(
        &self,
        random: &mut Random,
        peers: std::ops::Range<usize>,
        limit: Span,
        faults: &mut Vec<(Time, Fault)>,
    ) {
        let Some(Duration(mean)) = self.slow_every else { return };
        for peer in peers {
            let mut at = random.exponential(mean);
            while at < limit {
                let lasting = random.exponential(self.slow_for);
                faults.push((moment(at), Fault::Slow { peer, factor: self.slow_factor, lasting }));
                at = at + lasting + random.exponential(mean);
            }
        }
    }

    /// Failures and departures of these peers, until `limit`.
    pub(crate) fn churn(
        &self,
        random: &mut Random,
        peers: std::ops::Range<usize>,
        limit: Span,
        faults: &mut Vec<(Time, Fault)>,
        commands: &mut Vec<UserCommand>,
    ) {
        for peer in peers {
            if let Some(Duration(leave)) = self.leave {
                commands.push(UserCommand { at: moment(leave), peer, command: Command::Leave });
            }
            let Some(Duration(mean)) = self.fails_every else { continue };
            let mut at = random.exponential(mean);
            while at < limit {
                let down = random.exponential(self.repair).max(Span::millis(1));
                faults.push((moment(at), Fault::Crash { peer, outputs: 0, down: Some(down) }));
                at = at + down + random.exponential(mean);
            }
        }
    }
}
