//! The peers that a session is planned for, with the defaults for all that its creator does not say.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::OneByte;
use driftless_protocol::planner::{ByRole, Circumstances, Line, Peers, Role};
use driftless_protocol::session::WRITES_PER_DAY;

/// The number of training peers if none is given.
pub const PEERS: u32 = 4;
/// The one-way latency between peers if none is given, in milliseconds.
pub const LATENCY: u64 = 25;
/// A home link, in bytes per second up and down: 20 and 100 Mbit/s.
const HOME: [u64; 2] = [2_500_000, 12_500_000];
/// The default of a manifest's `slowest_link`.
const USUAL_MINIMUM: u64 = 125_000;
/// Without a speed, a peer is taken to compute this many operations per second, like a gaming GPU, ...
const FLOPS: f64 = 6e12;
/// ... but to take at most this many steps.
const MAX_STEPS: f64 = 10.0;
/// The size that is assumed for a script's sample, which the manifest does not tell: a short text, or an image's patches.
const SCRIPT_TOKENS: f64 = 256.0;
/// A session whose creator does not say who will come is planned for this many peers, ...
const MANY_PEERS: u32 = 16;
/// ... with this many times the assumed speed. Fewer or slower peers lose little by that, whereas more or faster ones would starve.
const HEADROOM: f64 = 5.0;
/// Neither is needed if a peer uploads one bit per parameter within this many seconds.
const SMALL_SECONDS: f64 = 0.2;
/// A job cannot use so many peers that they would finish before its members have uploaded this many bits per parameter.
const MANY_PEERS_BITS: f64 = 50.0;

/// What the creator has said about its peers.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ExpectedPeers {
    /// The number of peers that train.
    pub count: Option<u32>,
    /// The number of them that vote, if that does not follow from the committee.
    pub voters: Option<u32>,
    /// The number of peers that only follow.
    pub followers: u32,
    /// A peer's upload bandwidth.
    pub peer_up: Option<Rate>,
    /// A peer's download bandwidth.
    pub peer_down: Option<Rate>,
    /// A voter's upload bandwidth, if it is not a peer's.
    pub voter_up: Option<Rate>,
    /// A voter's download bandwidth, if it is not a peer's.
    pub voter_down: Option<Rate>,
    /// The one-way latency.
    pub latency: Option<Span>,
    /// A peer's speed in steps, which fixes the batch size.
    pub steps_per_second: Option<f64>,
    /// A peer's speed in tokens, at the given or the model's usual batch size.
    pub tokens_per_second: Option<f64>,
    /// A quarter of the peers is this many times as fast as the others. The speeds above are then their mean.
    pub spread: Option<f64>,
}

impl ExpectedPeers {
    /// The peers and links of these circumstances, at an unknown speed.
    #[must_use]
    pub fn from_links(around: &Circumstances) -> ExpectedPeers {
        let (Peers { contributors, voters, followers }, lines) = (around.peers, around.lines);
        let peer = if around.peers.count() > voters { lines.contributor } else { lines.voter };
        ExpectedPeers {
            count: Some(contributors),
            voters: Some(voters),
            followers,
            peer_up: Some(peer.up),
            peer_down: Some(peer.down),
            voter_up: Some(lines.voter.up),
            voter_down: Some(lines.voter.down),
            latency: Some(around.latency),
            ..ExpectedPeers::default()
        }
    }

    /// The number of training peers.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count.unwrap_or(PEERS)
    }

    /// Whether the creator has said anything.
    #[must_use]
    pub fn is_given(&self) -> bool {
        *self != ExpectedPeers::default()
    }

    /// Whether the peers' speed is known, and not assumed.
    #[must_use]
    pub fn has_speed(&self) -> bool {
        self.steps_per_second.or(self.tokens_per_second).is_some()
    }

    /// Fills in the links. They are slower than a home's by as much as the `draft`'s minimum bandwidth is below the usual one.
    pub(super) fn with_links(self, draft: &Manifest) -> ExpectedPeers {
        let minimum = draft.slowest_link.clamp(1, USUAL_MINIMUM);
        let [up, down] = HOME.map(|rate| Some(Rate::bytes_per_second(rate * minimum / USUAL_MINIMUM)));
        ExpectedPeers { peer_up: self.peer_up.or(up), peer_down: self.peer_down.or(down), ..self }
    }

    /// The peers to plan the planned method for, so that it suits any number and speed of peers.
    pub(super) fn with_headroom(self, draft: &Manifest) -> ExpectedPeers {
        let around = self.circumstances(draft);
        let up = around.lines.contributor.up.limit();
        let seconds_per_bit = up.map_or(0.0, |up| draft.model.parameters() as f64 / 8.0 / up as f64);
        if seconds_per_bit < SMALL_SECONDS {
            return self;
        }
        let speed = around.steps_per_second;
        let speed = if self.has_speed() { speed } else { MAX_STEPS.min(HEADROOM * speed) };
        let steps = around.tokens as f64 / f64::from(draft.training.batch) / f64::from(draft.model.context());
        let is_short = steps / speed / f64::from(MANY_PEERS) < MANY_PEERS_BITS * seconds_per_bit;
        let count = self.count.or(Some(if is_short { PEERS } else { MANY_PEERS }));
        ExpectedPeers { count, steps_per_second: Some(speed), ..self }
    }

    /// The planner's input for these peers in this session, once its committee has grown.
    #[must_use]
    pub fn circumstances(&self, manifest: &Manifest) -> Circumstances {
        let [up, down] = HOME.map(Rate::bytes_per_second);
        let peer = Line { up: self.peer_up.unwrap_or(up), down: self.peer_down.unwrap_or(down) };
        let voter = Line { up: self.voter_up.unwrap_or(peer.up), down: self.voter_down.unwrap_or(peer.down) };
        let tokens = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        // With LoRA the frozen weights take the time.
        let parameters =
            manifest.model.language().map_or(manifest.own_parameters(), |model| model.family.parameters());
        let per_step = if manifest.model.is_external() { SCRIPT_TOKENS * tokens } else { tokens };
        let cost = manifest.method.one_byte().map_or(1.0, OneByte::step_cost);
        let usual_speed = (FLOPS / (6.0 * cost * parameters as f64 * per_step)).min(MAX_STEPS);
        let contributors = self.count();
        let voters = self.voters.unwrap_or(match &manifest.committee {
            Committee::Elected { .. } => contributors.min(manifest.max_seats() as u32),
            Committee::Named { keys, .. } => (keys.len() as u32).min(contributors),
            Committee::SoleVoter { .. } => 1,
        });
        Circumstances {
            peers: Peers { contributors, voters, followers: self.followers },
            lines: ByRole::new(|role| if role == Role::Voter { voter } else { peer }),
            latency: self.latency.unwrap_or(Span::millis(LATENCY)),
            steps_per_second: self
                .steps_per_second
                .or(self.tokens_per_second.map(|speed| speed / tokens))
                .unwrap_or(usual_speed),
            threads: 1,
            tokens: manifest.training.budget_tokens,
            writes_per_day: WRITES_PER_DAY,
        }
    }
}
