//! Generates the sessions that users get: their settings are decided as in `driftless new`, and their faults are the usual ones.

mod request;

use driftless_presets::planning::muon_tokens;
use driftless_protocol::basics::time::{Span, Time};

use super::{
    Draw, a_byzantine_peer, a_faulty_cpu, changes, commands, links, peers, random_faults, slow_links,
    surroundings,
};
use crate::faults::Fault;
use crate::random::Random;
use crate::setup::{PeerSetup, Setup};
use request::Request;

pub(super) fn decided(seed: u64) -> Draw {
    let mut random = Random::new(seed, "decided");
    let request = Request::new(&mut random);
    let elected = !request.needs_sole_voter() && random.chance(650);
    let voters = if elected || request.needs_sole_voter() { 1 } else { 1 + random.below(4) as usize };
    let mut setup = Setup::small(seed, voters);
    setup.peers.extend(match elected {
        true => vec![PeerSetup::candidate(); 1 + random.below(4) as usize],
        false => vec![PeerSetup::contributor()],
    });
    peers(&mut random, &mut setup);
    links(&mut random, &mut setup);
    random_faults(&mut random, &mut setup);
    slow_links(&mut setup);
    a_byzantine_peer(&mut setup);
    a_faulty_cpu(&mut setup);
    surroundings(&mut setup);
    setup.manifest = request.manifest(&mut random, &Setup { elected, ..setup.clone() });
    time_steps(&mut setup, request.usual_batch());
    if setup.manifest.drift_correction.is_some() {
        // These updates have 16 kB, ten times as much as the slow links are made for.
        let rates = setup.peers.iter_mut().flat_map(|peer| [&mut peer.access.up, &mut peer.access.down]);
        rates.flatten().for_each(|rate| *rate *= 10);
    }
    let mut draw = Draw { commands: commands(&mut random, &setup), setup, everybody: false };
    changes::changes(&mut draw);
    if random.chance(300) {
        wait_for_members(&mut draw);
    }
    // Invited candidates get their seats within a few slots, so the faults above were not to be postponed for an election.
    draw.setup.elected = elected;
    draw
}

/// Scales the peers' step times from the `usual` batch size to the decided one, as the planner does.
fn time_steps(setup: &mut Setup, usual: u32) {
    let model = setup.manifest.model;
    let cost = |batch: u32| u64::from(batch * model.context()) + muon_tokens(&model) as u64;
    for peer in &mut setup.peers {
        peer.step = Span(peer.step.0 * cost(setup.manifest.training.batch) / cost(usual));
    }
}

/// Makes training wait for all members that are sure to join and to stay, as `--min-members` does.
fn wait_for_members(Draw { setup, commands, .. }: &mut Draw) {
    let stays = |(index, peer): &(usize, &PeerSetup)| {
        let halts = |(_, fault): &(Time, Fault)| matches!(fault, Fault::Unreadable { peer } | Fault::Miscompute { peer } if peer == index);
        peer.options.contribute
            && !setup.faults.iter().any(halts)
            && commands.iter().all(|give| give.peer != *index)
    };
    setup.manifest.min_members = setup.peers.iter().enumerate().filter(stays).count() as u16;
}
