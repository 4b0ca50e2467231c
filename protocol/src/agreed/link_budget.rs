//! How long a session's transfers take on the link that it is planned for. Peers pace themselves by these times, and no replicated
//! rule depends on them.

use super::limits::seeded_copies;
use super::manifest::{Manifest, PlannedLink, TimedRounds};
use super::membership::ControlPage;
use crate::basics::time::Span;

/// A peer that catches up gets the time for this many blocks between two new ones.
pub(crate) const CATCH_UP_SPEED: u64 = 3;
/// A member that has missed more slots in a row is gone, or too slow to matter.
pub(crate) const MAX_MISSED: u16 = 2;
/// A result reaches all peers in about this many times its transfer time.
pub(crate) const SWARM_TRANSFERS: u64 = 3;
/// A creator's first round lasts this many times as long while it is alone, since most peers join at the start.
const OPENING_ROUNDS: u64 = 4;
/// With `forwarding`, a contributor uploads its update to this many voters.
const FORWARDERS: u64 = 2;

/// The peers among which a round is exchanged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub members: u64,
    pub voters: u64,
    pub has_fast_voters: bool,
}

impl Load {
    /// The members that are present in a state.
    pub(crate) fn of(control: &ControlPage) -> Load {
        let present = control.members.iter().filter(|member| member.missed.first() <= Some(&MAX_MISSED));
        let members = present.count().max(1) as u64;
        let voters = (control.seats.len() as u64).clamp(1, members);
        Load { members, voters, has_fast_voters: control.has_fast_voters() }
    }
}

/// The bytes of one round, for all fragments together.
#[derive(Clone, Copy, Debug)]
struct RoundBytes {
    update: u64,
    /// Zero with an exact mean.
    result: u64,
}

/// A session's planned link, with the lengths of what it has to carry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkBudget {
    link: PlannedLink,
    /// The bytes of a usual round, and of one with fast voters.
    rounds: [RoundBytes; 2],
    snapshot: u64,
    max_contributors: u64,
    forwarding: bool,
}

impl LinkBudget {
    /// The budget for fragments with these numbers of values, if the session has a planned link.
    pub(crate) fn new(manifest: &Manifest, lengths: &[usize]) -> Option<LinkBudget> {
        let features = manifest.features();
        let bytes = |of: &Manifest| RoundBytes {
            update: lengths.iter().map(|values| of.method.usual_bytes(*values)).sum(),
            result: lengths.iter().filter_map(|values| Some(of.combine.encoding()?.bytes(*values))).sum(),
        };
        Some(LinkBudget {
            link: features.planned_link?,
            rounds: [manifest, manifest.with_fast_rounds().as_ref().unwrap_or(manifest)].map(bytes),
            snapshot: (4 * manifest.arrays() * lengths.iter().sum::<usize>()) as u64,
            max_contributors: manifest.max_contributors.into(),
            forwarding: manifest.forwarding,
        })
    }

    /// The least length of a timed round. It counts only the payload on a member's own link, so members that wait for each other's
    /// updates take longer anyway. A lone member leaves room for a joiner, which it cannot see while that downloads the model,
    /// unless a `session` of this length would then have too few rounds.
    pub(crate) fn least_round(&self, load: Load, session: Span) -> Span {
        let (up, down) = self.member_bytes(load);
        let alone =
            self.one_copy(load).times(CATCH_UP_SPEED).min(Span(session.0 / TimedRounds::WANTED_ROUNDS));
        if load.members == 1 { alone } else { self.time(up, down) }
    }

    /// The time in which one peer sends another the blocks of a round.
    pub(crate) fn one_copy(&self, load: Load) -> Span {
        self.time(self.followed_bytes(load), self.followed_bytes(load))
    }

    /// The least length of the timed round that is open in a state.
    pub(crate) fn open_round(&self, control: &ControlPage, session: Span) -> Span {
        let is_opening = control.members.len() == 1 && control.closed.contains(&0);
        self.least_round(Load::of(control), session).times(if is_opening { OPENING_ROUNDS } else { 1 })
    }

    /// The length of a round in which the contributors also upload this many `copies` of its blocks to other peers, each of which
    /// downloads up to `speed` of them.
    pub(crate) fn serving_round(&self, load: Load, copies: u64, speed: u64) -> Span {
        let bytes = self.followed_bytes(load);
        let served = (bytes / self.selected(load)).saturating_mul(copies);
        with_overhead(self.time(self.member_bytes(load).0.saturating_add(served), bytes * speed))
    }

    /// The time of a round's exchanges if none of them overlap, and the voters have no better links than the members.
    pub(crate) fn exchanges(&self, load: Load) -> Span {
        let RoundBytes { update, result } = self.bytes(load);
        // With an exact mean, some mirrors serve more peers than others.
        let up = if result == 0 {
            update * (load.members + 1)
        } else {
            update * load.voters + SWARM_TRANSFERS * result
        };
        with_overhead(self.time(up, 0) + self.time(0, (update * self.selected(load)).max(result)))
    }

    /// The time in which all contributors push a round's updates to the voters of an encoded mean.
    pub(crate) fn pushes(&self, load: Load) -> Span {
        let update = self.bytes(load).update;
        self.time(update * load.voters, update * self.selected(load))
    }

    /// The time in which this many `peers` download a snapshot from the members.
    pub(crate) fn snapshot_time(&self, load: Load, peers: u64) -> Span {
        with_overhead(self.time(self.snapshot.saturating_mul(peers.div_ceil(load.members)), self.snapshot))
    }

    /// The number of rounds whose blocks take as many bytes as a snapshot.
    pub(crate) fn rounds_per_snapshot(&self, load: Load) -> u64 {
        self.snapshot / self.followed_bytes(load).max(1)
    }

    /// The bytes that a peer needs to apply the blocks of a round.
    fn followed_bytes(&self, load: Load) -> u64 {
        match self.bytes(load) {
            RoundBytes { update, result: 0 } => update * self.selected(load),
            RoundBytes { result, .. } => result,
        }
    }

    /// The bytes that a contributor uploads and downloads in a round, at the least.
    fn member_bytes(&self, load: Load) -> (u64, u64) {
        let (RoundBytes { update, result }, selected) = (self.bytes(load), self.selected(load));
        let others = load.members - load.voters;
        if result == 0 || others == 0 {
            return (update * (selected - 1), update * (selected - 1));
        }
        if load.has_fast_voters {
            return (update, result);
        }
        let uploads = if self.forwarding { load.voters.min(FORWARDERS) } else { load.voters };
        let seeded = others.min(seeded_copies(load.voters as usize) as u64);
        (update * uploads + result / others * (others - seeded), result)
    }

    fn bytes(&self, load: Load) -> RoundBytes {
        self.rounds[usize::from(load.has_fast_voters)]
    }

    fn selected(&self, load: Load) -> u64 {
        load.members.min(self.max_contributors).max(1)
    }

    /// The time in which the link carries these bytes in its two directions at once.
    fn time(&self, up: u64, down: u64) -> Span {
        let time = |bytes: u64, rate: u64| Span(bytes.saturating_mul(1_000_000) / rate.max(1));
        time(up, self.link.up).max(time(down, self.link.down))
    }
}

/// Adds the fifth that headers and retransmissions take on a saturated link.
fn with_overhead(time: Span) -> Span {
    time + Span(time.0 / 5)
}
