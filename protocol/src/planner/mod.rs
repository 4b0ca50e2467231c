//! Estimates what a session costs before it runs: traffic, time, memory and disk for each role, and
//! whether they fit.
//!
//! The planner only gives advice: it uses no clock or files, and never touches replicated state. It asks
//! a method for its properties (period, streams, window, codec, arrays, feedback, tau, overrun), never
//! for its name, so a new method is planned without changes here. Its byte counts are tested against
//! simulated sessions (`simulations/tests/worlds/planned.rs`).
//!
//! | file | contents |
//! |---|---|
//! | `mod.rs` | the inputs and the resulting plan |
//! | `deliveries.rs` | blob transfers per slot |
//! | `control.rs` | control messages per slot |
//! | `pace.rs` | the duration of an exchange, and compute utilization |
//! | `timed.rs` | the steps of a round that is set by time |
//! | `averaging.rs` | the CPU time for an encoded mean |
//! | `path.rs` | what packet loss costs |
//! | `memory.rs`, `disk.rs` | memory and disk use |
//! | `fit.rs` | exceeded limits, and the nearest configuration that fits |
//! | `advice.rs` | the recommended method |

mod advice;
mod averaging;
mod control;
mod deliveries;
mod disk;
mod fit;
mod memory;
mod pace;
mod path;
mod period;
#[cfg(test)]
mod tests;
mod timed;

pub use advice::recommend;
pub use averaging::averaging_time;
pub use disk::Disk;
pub use disk::{KEPT_CHAIN, LARGE_CHECKPOINT};
pub use fit::{Limits, Misfit, Nearest, misfits, nearest};
pub use memory::{CHECKPOINTS_IN_FILES, Memory, memory};
pub use memory::{memory_to_follow, memory_without_engine, memory_without_recomputation};
pub use pace::blocked_seconds;
pub use pace::{ON_A_LINE, Pace};
pub use path::LossyPath;
pub use period::ShortenedPeriod;

use crate::agreed::manifest::{Manifest, Pacing};
use crate::agreed::membership::can_serve_all;
use crate::basics::rate::Rate;
use crate::basics::time::Span;

/// What a peer does in a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Trains, and has no seat.
    Contributor,
    /// Trains and votes.
    Voter,
    /// Applies blocks and contributes nothing.
    Follower,
}

impl Role {
    /// All of them.
    pub const ALL: [Role; 3] = [Role::Contributor, Role::Voter, Role::Follower];

    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Contributor => "contributor",
            Role::Voter => "voter",
            Role::Follower => "follower",
        }
    }
}

/// One value for each role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ByRole<T> {
    /// The value for a contributor without a seat.
    pub contributor: T,
    /// The value for a voter, which contributes too.
    pub voter: T,
    /// The value for a follower.
    pub follower: T,
}

impl<T> ByRole<T> {
    /// The values that `value` gives.
    pub fn new(mut value: impl FnMut(Role) -> T) -> ByRole<T> {
        ByRole {
            contributor: value(Role::Contributor),
            voter: value(Role::Voter),
            follower: value(Role::Follower),
        }
    }

    /// The value of a role.
    pub fn of(&self, role: Role) -> &T {
        match role {
            Role::Contributor => &self.contributor,
            Role::Voter => &self.voter,
            Role::Follower => &self.follower,
        }
    }
}

/// The number of peers in each role.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peers {
    /// Peers that train, including voters; at least 1.
    pub contributors: u32,
    /// Peers that vote; 1 to `contributors`.
    pub voters: u32,
    /// Peers that only follow.
    pub followers: u32,
}

impl Peers {
    /// This many contributors of whom as many as possible vote.
    pub fn all_voting(contributors: u32) -> Peers {
        let most = crate::agreed::committee::MAX_SEATS as u32;
        Peers { contributors, voters: contributors.min(most), followers: 0 }
    }

    /// All of them.
    pub fn count(&self) -> u32 {
        self.contributors.saturating_add(self.followers)
    }

    /// How many peers have a role.
    pub fn with_role(&self, role: Role) -> u32 {
        match role {
            Role::Contributor => self.contributors - self.voters,
            Role::Voter => self.voters,
            Role::Follower => self.followers,
        }
    }
}

/// The bandwidth of a peer's link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Line {
    /// Upload bandwidth.
    pub up: Rate,
    /// Download bandwidth.
    pub down: Rate,
}

/// The conditions under which a session runs.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Circumstances {
    /// Who takes part.
    pub peers: Peers,
    /// Their links.
    pub lines: ByRole<Line>,
    /// The one-way latency between two peers.
    pub latency: Span,
    /// Inner steps that a contributor takes in a second while it waits for nothing.
    pub steps_per_second: f64,
    /// Compute threads of each.
    pub threads: u32,
    /// Tokens to count.
    pub tokens: u64,
    /// Bytes that each may write in a day.
    pub writes_per_day: u64,
}

/// Bytes of one slot, on average over slots and peers.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Bytes {
    /// Encoded bytes of the blobs sent.
    pub blobs_sent: f64,
    /// Encoded bytes of the blobs received.
    pub blobs_received: f64,
    /// Encoded bytes of the messages sent.
    pub control_sent: f64,
    /// Encoded bytes of the messages received.
    pub control_received: f64,
}

/// What a peer of one role needs.
#[derive(Clone, PartialEq, Debug)]
pub struct Needs {
    /// Bytes of a slot.
    pub bytes: Bytes,
    /// Bytes of memory.
    pub memory: Memory,
    /// The most bytes on the disk.
    pub disk: Disk,
}

/// The estimated cost of a session.
#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    /// The model's parameters.
    pub parameters: u64,
    /// Inner steps between two exchanges of a fragment.
    pub steps: u32,
    /// Encoded bytes of one contribution to each stream.
    pub blobs: Vec<u64>,
    /// The number of contributors selected for a slot.
    pub drawn: u32,
    /// What each role needs.
    pub roles: ByRole<Needs>,
    /// Times.
    pub pace: Pace,
    /// Slots until the tokens are counted, all streams together.
    pub slots: f64,
}

impl Plan {
    /// The longest contribution to a stream.
    pub fn largest_blob(&self) -> u64 {
        self.blobs.iter().copied().max().unwrap_or(0)
    }

    /// The fraction of all contributors' compute that is counted.
    pub fn counted_share(&self, peers: &Peers) -> f64 {
        self.pace.utilization * f64::from(self.drawn) / f64::from(peers.contributors)
    }

    /// Bytes that a peer of a role sends and receives until the tokens are counted, on the wire.
    pub fn total(&self, role: Role) -> (f64, f64) {
        let bytes = &self.roles.of(role).bytes;
        let sum = |blobs: f64, control: f64| self.slots * (blobs * pace::WIRE + control);
        (sum(bytes.blobs_sent, bytes.control_sent), sum(bytes.blobs_received, bytes.control_received))
    }
}

/// Plans a session from its manifest.
///
/// # Panics
/// If there are no voters, or more than contributors.
pub fn plan(manifest: &Manifest, around: &Circumstances) -> Plan {
    plan_with(manifest, around, true)
}

/// Plans a session whose messages take no bandwidth and whose exchanges block no training, as in the simulator.
pub fn plan_of_blobs(manifest: &Manifest, around: &Circumstances) -> Plan {
    plan_with(manifest, around, false)
}

fn plan_with(manifest: &Manifest, around: &Circumstances, has_overheads: bool) -> Plan {
    if let Some(fast) = manifest.with_fast_rounds().filter(|_| has_fast_voters(manifest, around)) {
        return plan_with(&fast, around, has_overheads);
    }
    let Peers { contributors, voters, .. } = around.peers;
    assert!((1..=contributors).contains(&voters), "there must be 1 to `contributors` voters");
    let steps = steps(manifest, around.steps_per_second);
    let lengths: Vec<usize> =
        manifest.layout().fragments.iter().map(|fragment| fragment.len as usize).collect();
    let blobs: Vec<u64> =
        lengths.iter().map(|values| manifest.method.usual_bytes(*values) + manifest.wide_bytes()).collect();
    let selected = contributors.min(u32::from(manifest.max_contributors));
    let mean = blobs.iter().sum::<u64>() as f64 / blobs.len() as f64;

    let result = result_bytes(manifest);
    let deliveries = match (manifest.method.one_byte(), manifest.combine.encoding()) {
        (Some(_), _) => deliveries::deliveries_beside_lists(&around.peers, selected),
        (_, Some(encoding)) => {
            let (result, forwarding) = (result / mean, manifest.forwarding);
            let serving = has_fast_voters(manifest, around);
            deliveries::deliveries_of_results(
                &around.peers,
                selected,
                result,
                encoding.pieces,
                forwarding,
                serving,
            )
        }
        _ => deliveries::deliveries(&around.peers, selected),
    };
    let messages = control::messages(manifest, &around.peers, selected);
    let bytes = |again| if has_overheads { messages.bytes(&around.peers, again) } else { ByRole::default() };
    let streams = pace::streams(manifest, &around.peers, selected, &blobs);
    let blocked = if has_overheads { blocked_seconds(manifest) } else { 0.0 };
    let once = pace::pace(manifest, around, (steps, blocked), &streams, &deliveries, &bytes(false));
    let again = once.exchange > control::RESENT_AFTER;
    let messages = bytes(again);
    let cycle = pace::cycle(around, &streams, &deliveries, &messages).max(once.exchange);
    let tokens = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
    let steps = match manifest.features().timed_rounds {
        Some(rounds) => timed::steps(manifest, around, rounds, &lengths, (once.exchange, cycle)),
        None => stretched(
            manifest,
            steps,
            once.exchange * around.steps_per_second,
            cycle * around.steps_per_second,
        ),
    };
    let round = f64::from(steps) * tokens * f64::from(selected);
    let slots = around.tokens as f64 / round * blobs.len() as f64;
    let pace = pace::pace(manifest, around, (steps, blocked), &streams, &deliveries, &messages);
    let roles = ByRole::new(|role| {
        let (blob, message_bytes) = (deliveries.per_peer.of(role), messages.of(role));
        let bytes = Bytes {
            blobs_sent: blob.sent * mean,
            blobs_received: blob.received * mean,
            control_sent: message_bytes.sent,
            control_received: message_bytes.received,
        };
        let is_averaging = role == Role::Voter || result == 0.0;
        let memory = (if role == Role::Follower { memory_to_follow } else { memory })(
            manifest,
            if is_averaging { selected } else { (result / mean).ceil() as u32 },
            around.threads,
        );
        let disk = disk::disk(manifest, around, role, slots, &pace, selected, &blobs);
        Needs { bytes, memory, disk }
    });
    Plan { parameters: manifest.own_parameters(), steps, blobs, drawn: selected, roles, pace, slots }
}

/// Whether the voters will find their links fast enough to forward the updates and to serve the results.
pub fn has_fast_voters(manifest: &Manifest, Circumstances { peers, lines, .. }: &Circumstances) -> bool {
    let [voter, usual] = [lines.voter, lines.contributor].map(|line| line.up.limit().unwrap_or(u64::MAX));
    manifest.fast_voters
        && peers.contributors >= 2 * peers.voters
        && can_serve_all(voter, usual, peers.contributors.into(), peers.voters.into())
}

/// The mean length of a slot's result; zero if the mean is not encoded.
fn result_bytes(manifest: &Manifest) -> f64 {
    let (Some(encoding), fragments) = (manifest.combine.encoding(), manifest.layout().fragments) else {
        return 0.0;
    };
    fragments.iter().map(|fragment| encoding.bytes(fragment.len as usize) as f64).sum::<f64>()
        / fragments.len() as f64
}

/// Inner steps between two contributions of a peer of this speed to a stream.
fn steps(manifest: &Manifest, per_second: f64) -> u32 {
    match manifest.pacing {
        Pacing::Uniform | Pacing::Decoupled { .. } => manifest.method.period(),
        Pacing::Proportional { slot_time, minimum, maximum } => {
            let steps = per_second * slot_time.0 as f64 / 1e6;
            (steps as u32).clamp(minimum, maximum)
        }
    }
}

/// If peers keep training during an exchange, a period stretches to the `cycle` of all streams' exchanges, as long as the
/// leases cover two periods. They need not cover the steps from a certificate to the next contribution twice. Both
/// durations are in steps.
fn stretched(manifest: &Manifest, steps: u32, exchange: f64, cycle: f64) -> u32 {
    let leased = steps * manifest.method.leased_slots() + steps.saturating_sub(exchange as u32);
    if manifest.method.trains_on() { (cycle.ceil() as u32).clamp(steps, leased / 2) } else { steps }
}
