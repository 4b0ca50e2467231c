//! Generates simulations in which one member does not deliver and nothing else goes wrong, so that the
//! checker of stalls watches them to their end.

use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::Overrun;
use driftless_protocol::session::event::Command;

use super::methods::{gradients, method, training_on};
use super::{Draw, UserCommand};
use crate::faults::Fault;
use crate::flows::Access;
use crate::network::Link;
use crate::random::Random;
use crate::setup::{PeerSetup, Setup};

/// One seed in this many has such a simulation.
const EVERY: u64 = 20;
/// Slots until the end, if all other members are counted in each.
const SLOTS: u64 = 30;
/// A blocked member stays blocked for longer than the session lasts. Its driver hangs on a write while its connections live.
const BLOCKED: Span = Span::seconds(600);
/// The link of a member that gets messages but no blobs: every transfer hangs.
const NO_BLOBS: Access = Access { up: Some(1), down: Some(1) };

/// The simulation of a seed, if it is one of these. The last peer is the one that does not deliver.
pub(super) fn straggler(seed: u64) -> Option<Draw> {
    if seed % EVERY != EVERY - 1 {
        return None;
    }
    let mut random = Random::new(seed, "stragglers");
    let mut setup = healthy(&mut random, seed);
    let (peer, from) = (setup.peers.len() - 1, Time(random.below(Span::seconds(10).0)));
    let mut commands = Vec::new();
    match random.below(4) {
        0 => commands.push(UserCommand { at: from, peer, command: Command::Pause }),
        1 => {
            setup.faults = vec![(from, Fault::Full { peer, lasting: BLOCKED }), (from + BLOCKED, Fault::Heal)]
        }
        2 => setup.peers[peer].access = NO_BLOBS,
        _ => setup.peers[peer].access.up = Some((setup.manifest.slowest_link / 20).max(1)),
    }
    Some(Draw { setup, commands, everybody: false })
}

/// Two to six peers on links of the admitted bandwidth. The voters can decide without the last one.
fn healthy(random: &mut Random, seed: u64) -> Setup {
    let voters = [1, 3, 4][random.below(3) as usize];
    let mut setup = Setup::small(seed, voters);
    let contributors = random.below(2) as usize + usize::from(voters < 4);
    setup.peers.extend(vec![PeerSetup::contributor(); contributors]);
    let step = Span::millis(100 + random.below(400));
    setup.peers.iter_mut().for_each(|peer| peer.step = step + Span(random.below(step.0 / 8)));
    let (latency, jitter) = (Span::millis(1 + random.below(20)), Span::millis(random.below(10)));
    setup.link = Link { latency, jitter, ..Link::default() };
    setup.method().max_overrun = [Overrun::Strict, Overrun::Slot][random.below(2) as usize];
    let peers = setup.peers.len() as u64;
    setup.manifest.stop_at = Some(8 * 6 * (peers - 1) * SLOTS);
    method(&mut setup);
    gradients(&mut setup);
    training_on(&mut setup);
    let fragments = setup.manifest.layout().fragments;
    let blobs: u64 = fragments.iter().map(|one| setup.manifest.method.usual_bytes(one.len as usize)).sum();
    // An exchange takes one to four steps.
    let rate = (blobs * peers * 1_000_000 / step.times(1 + random.below(4)).0).max(1_000);
    setup.manifest.slowest_link = rate;
    setup.peers.iter_mut().for_each(|peer| peer.access = Access { up: Some(rate), down: Some(4 * rate) });
    setup
}

impl Draw {
    /// Whether a peer is blocked or without blobs for good, and so cannot reach the end of the session.
    pub(in crate::search) fn is_cut_off(&self, peer: usize) -> bool {
        let blocked = Fault::Full { peer, lasting: BLOCKED };
        self.setup.peers[peer].access == NO_BLOBS
            || self.setup.faults.iter().any(|(_, fault)| *fault == blocked)
    }
}
