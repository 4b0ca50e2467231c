//! Generates large sessions on unequal links, whose fastest candidates take the seats and change the codecs, among crashes and partitions.

use driftless_protocol::agreed::manifest::{Admission, EXTENSIBLE_RULES, FastRounds};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, EncodedMean, Method, TernLoCo};
use driftless_protocol::session::event::Command;

use super::{Draw, FAULTS, PARTITION, UserCommand, at, detection, methods};
use crate::faults;
use crate::flows::Access;
use crate::random::Random;
use crate::setup::{PeerSetup, Setup};

/// A home's link and a fast one, in bytes per second.
const HOME: Access = Access { up: Some(2_000), down: Some(10_000) };
const FAST: Access = Access { up: Some(100_000), down: Some(100_000) };

pub(super) fn fast_voters(seed: u64) -> Draw {
    let (mut random, mut setup) = (Random::new(seed, "fast voters"), Setup::small(seed, 1));
    let (creator, fast) = (setup.signers()[0].key(), 2 + random.below(4) as usize);
    setup.elected = true;
    setup.peers.extend(vec![PeerSetup::candidate(); 2 * fast + 1 + random.below(2) as usize]);
    let count = setup.peers.len();
    for (index, peer) in setup.peers.iter_mut().enumerate() {
        peer.step = Span::millis(100 + random.below(50));
        peer.access = if index + fast >= count { FAST } else { HOME };
        peer.options.keep_history = random.chance(300);
    }
    setup.link.latency = Span::millis(1 + random.below(3));
    let ternary = |bytes| Codec::Ternary(Ternary { bytes });
    let (manifest, fragments) = (&mut setup.manifest, 1 + random.below(2) as u16);
    let (codec, period) = (ternary(336), 6);
    manifest.method =
        Method::TernLoCo(TernLoCo { fragments, period, eta: 1.0, gamma: 0.2, beta: 0.8, codec, overrun: 16 });
    manifest.combine = Combine::EncodedMean(EncodedMean { codec, pieces: 1 + random.below(4) as u8 });
    (manifest.rules, manifest.admission) = (EXTENSIBLE_RULES, Admission::Invitation { issuer: creator });
    (manifest.max_lag, manifest.slowest_link) = (manifest.usual_max_lag(), 1_000);
    (manifest.stop_at, manifest.snapshot_every) =
        (Some(2_400 * count as u64), [4, 16, 1_000][random.below(3) as usize]);
    manifest.set_owner(Some(creator));
    (manifest.seats, manifest.fast_voters) = (Some(4), true);
    manifest.fast_rounds = Some(FastRounds::new(ternary(768), ternary(520), Span::millis(100)));
    if random.chance(250) {
        (manifest.reserves, manifest.max_contributors) = (true, count as u16 - 2);
    }
    methods::full_work(&mut setup);
    detection(&mut setup);
    setup.faults = faults::crashes(seed, count, random.below(8) as usize, FAULTS, Span::seconds(6));
    setup.faults.extend(faults::partitions(seed, count, random.below(2) as usize, FAULTS, PARTITION));
    let leaving =
        UserCommand { at: at(10_000 + random.below(15_000)), peer: count - 1, command: Command::Leave };
    Draw { setup, commands: random.chance(400).then_some(leaving).into_iter().collect(), everybody: false }
}
