//! Generates sessions without an end that stop or fork until their users act.

use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::manifest::{Admission, EXTENSIBLE_RULES};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::Command;

use super::{Draw, UserCommand, at, detection, methods};
use crate::faults::Fault;
use crate::random::Random;
use crate::setup::{PeerSetup, Setup};

pub(super) fn mishap(seed: u64) -> Draw {
    let (mut random, mut setup) = (Random::new(seed, "mishaps"), Setup::small(seed, 1));
    let creator = setup.signers()[0].key();
    setup.elected = true;
    (setup.manifest.rules, setup.manifest.stop_at) = (EXTENSIBLE_RULES, None);
    setup.manifest.admission = Admission::Invitation { issuer: creator };
    setup.manifest.set_owner(Some(creator));
    setup.manifest.snapshot_every = [2, 16, 1_000][random.below(3) as usize];
    setup.link.latency = Span::millis(1 + random.below(60));
    let mut draw = Draw { setup, commands: Vec::new(), everybody: false };
    match random.chance(500) {
        true => restored_sole_voter(&mut random, &mut draw.setup),
        false => lost_quorum(&mut random, &mut draw),
    }
    draw.setup.peers.iter_mut().for_each(|peer| peer.step = Span::millis(200 + random.below(60)));
    methods::full_work(&mut draw.setup);
    detection(&mut draw.setup);
    draw
}

fn crash(random: &mut Random, peer: usize, down: Option<Span>) -> Fault {
    Fault::Crash { peer, outputs: random.below(20) as u32, down }
}

fn up_to(random: &mut Random, seconds: u64) -> Span {
    random.span(Span::millis(1), Span::seconds(seconds))
}

/// The members come back before the voter signs again, before it has reached their height, or long after that.
fn restored_sole_voter(random: &mut Random, setup: &mut Setup) {
    setup.peers.extend(vec![PeerSetup::contributor(); 1 + random.below(3) as usize]);
    let copied = at(4_000) + up_to(random, 8);
    let lost = copied + up_to(random, 30);
    setup.faults =
        vec![(copied, Fault::Copy { peer: 0 }), (lost, Fault::Restore { peer: 0, down: up_to(random, 5) })];
    for peer in 1..setup.peers.len() {
        let down = Some(up_to(random, 120));
        setup.faults.push((Time(lost.0 - up_to(random, 3).0), crash(random, peer, down)));
    }
}

/// Two or three of four voters leave, or are gone for long or for good. The others may restart, and the owner may be new.
fn lost_quorum(random: &mut Random, Draw { setup, commands, .. }: &mut Draw) {
    setup.peers.extend(vec![PeerSetup::candidate(); 3]);
    setup.peers.extend(vec![PeerSetup::contributor(); random.below(2) as usize]);
    let (owner, lost) = (random.below(2) as usize, at(20_000) + up_to(random, 5));
    setup.faults.push((at(12_000), Fault::Change(Change::Owner(setup.signers()[owner].key()))));
    let gone = &[1 - owner, 2, 3][..2 + random.below(2) as usize];
    for peer in 0..setup.peers.len() {
        let (at, down) = match (gone.contains(&peer), random.below(6)) {
            (true, 0) => {
                commands.push(UserCommand { at: lost + up_to(random, 2), peer, command: Command::Leave });
                continue;
            }
            (true, 1 | 2) => (lost + up_to(random, 2), Some(Span::seconds(40) + up_to(random, 80))),
            (true, _) => (lost + up_to(random, 2), None),
            (false, 0..4) => (lost + up_to(random, 60), Some(up_to(random, 10))),
            (false, _) => continue,
        };
        setup.faults.push((at, crash(random, peer, down)));
    }
    if random.chance(300) {
        setup.faults.push((lost + up_to(random, 60), Fault::rollback(1 + random.below(15))));
    }
}
