//! The `faults` of a scenario: faults and user commands at given times.

use std::ops::RangeInclusive;

use driftless_protocol::agreed::manifest::text;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::Command;
use serde::Deserialize;

use super::changes::ChangeForm;
use super::{Duration, ScenarioError, moment, per_mille, wrong};
use crate::faults::{self, Fault};
use crate::random::Random;
use crate::search::UserCommand;
use crate::setup::Setup;

/// The allowed slowdown factors.
pub(super) const FACTORS: RangeInclusive<u32> = 1..=1000;

/// The most crashes that one line asks for.
const MAX_CRASHES: usize = 100_000;

/// One thing that happens.
#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum FaultForm {
    /// Peers lose power at once.
    PowerCut {
        #[serde(with = "text::span")]
        at: Span,
        peers: Vec<usize>,
        /// Until the power is back; for good if not given.
        #[serde(default)]
        down: Option<Duration>,
    },
    /// This many power cuts of single peers, at random moments.
    Crashes {
        count: usize,
        #[serde(with = "text::span")]
        until: Span,
        /// The longest until one is back.
        #[serde(with = "text::span")]
        down: Span,
    },
    /// A region is cut off from all others.
    Partition {
        #[serde(with = "text::span")]
        at: Span,
        region: String,
        #[serde(with = "text::span")]
        until: Span,
    },
    /// From now on this share of messages is lost.
    Loss {
        #[serde(with = "text::span")]
        at: Span,
        share: f64,
    },
    /// A peer's steps are slowed by a factor for a while.
    Slow {
        #[serde(with = "text::span")]
        at: Span,
        #[serde(with = "text::span")]
        until: Span,
        peer: usize,
        factor: u32,
    },
    /// Nothing more can be written on a peer's disk.
    FullDisk {
        #[serde(with = "text::span")]
        at: Span,
        #[serde(with = "text::span")]
        until: Span,
        peer: usize,
    },
    /// A bit of a peer's memory changes while it starts again.
    Flip {
        #[serde(with = "text::span")]
        at: Span,
        peer: usize,
    },
    /// The owner changes the session.
    Change(ChangeForm),
    /// A user command.
    #[serde(rename = "wish")]
    UserCommand {
        #[serde(with = "text::span")]
        at: Span,
        peer: usize,
        #[serde(rename = "wish")]
        command: CommandForm,
    },
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CommandForm {
    Pause,
    Resume,
    Leave,
    Finish,
    Reset,
}

impl FaultForm {
    /// The start and end of a fault that has both.
    fn span(&self) -> Option<(Span, Span)> {
        match self {
            FaultForm::Partition { at, until, .. }
            | FaultForm::Slow { at, until, .. }
            | FaultForm::FullDisk { at, until, .. } => Some((*at, *until)),
            _ => None,
        }
    }

    /// Adds the fault to a simulation whose peers are in these regions.
    pub(crate) fn happen(
        &self,
        random: &mut Random,
        regions: &[String],
        setup: &mut Setup,
        commands: &mut Vec<UserCommand>,
    ) -> Result<(), ScenarioError> {
        if self.span().is_some_and(|(at, until)| until <= at) {
            return Err(wrong("faults", "`until` must be later than `at`"));
        }
        let (count, faults) = (regions.len(), &mut setup.faults);
        let there = |peer: usize| match peer < count {
            true => Ok(peer),
            false => Err(wrong(
                "faults",
                format!("there is no peer {peer}: peers are numbered 0 to {}", count - 1),
            )),
        };
        match self {
            FaultForm::PowerCut { peers, .. } if peers.is_empty() => {
                return Err(wrong("faults", "a power cut needs `peers`, such as [0, 3]"));
            }
            FaultForm::PowerCut { at, peers, down } => {
                for peer in peers {
                    let (peer, down) = (there(*peer)?, down.map(|Duration(down)| down));
                    faults.push((moment(*at), Fault::Crash { peer, outputs: 0, down }));
                }
            }
            FaultForm::Crashes { count: cuts, .. } if *cuts > MAX_CRASHES => {
                return Err(wrong(
                    "faults",
                    format!("at most {MAX_CRASHES} crashes are allowed, not {cuts}"),
                ));
            }
            FaultForm::Crashes { count: cuts, until, down } => {
                let seed = random.below(u64::MAX);
                faults.extend(faults::crashes(seed, count, *cuts, moment(*until), *down));
            }
            FaultForm::Partition { at, region, until } => {
                if !regions.contains(region) {
                    return Err(wrong("faults", format!("no group is in region {region:?}")));
                }
                let parts = regions.iter().map(|other| u32::from(other == region)).collect();
                faults.push((moment(*at), Fault::Partition(parts)));
                faults.push((moment(*until), Fault::Heal));
            }
            FaultForm::Loss { at, share } => {
                faults.push((moment(*at), Fault::Loss(per_mille("faults", *share)?)));
            }
            FaultForm::Slow { factor, .. } if !FACTORS.contains(factor) => {
                return Err(wrong("faults", "the slowdown factor must be 1 to 1000"));
            }
            FaultForm::Slow { at, until, peer, factor } => {
                let (peer, lasting) = (there(*peer)?, *until - *at);
                faults.push((moment(*at), Fault::Slow { peer, factor: *factor, lasting }));
            }
            FaultForm::FullDisk { at, until, peer } => {
                faults.push((moment(*at), Fault::Full { peer: there(*peer)?, lasting: *until - *at }));
            }
            FaultForm::Flip { at, peer } => {
                let seed = random.below(u64::MAX);
                faults.push((moment(*at), Fault::Flip { peer: there(*peer)?, seed }));
            }
            FaultForm::Change(changes) => changes.add_to(setup)?,
            FaultForm::UserCommand { at, peer, command } => {
                let command = match command {
                    CommandForm::Pause => Command::Pause,
                    CommandForm::Resume => Command::Resume,
                    CommandForm::Leave => Command::Leave,
                    CommandForm::Finish => Command::Finish,
                    CommandForm::Reset => Command::Reset,
                };
                commands.push(UserCommand { at: moment(*at), peer: there(*peer)?, command });
            }
        }
        Ok(())
    }
}
