//! Chooses a random method and its hyperparameters for a generated simulation.

use driftless_protocol::agreed::manifest::{Admission, Pacing};
use driftless_protocol::method::codec::{Codec, Ternary, TopK};
use driftless_protocol::method::one_byte::{Directions, Estimator};
use driftless_protocol::method::{
    Co2, Combine, Ef21, EncodedMean, Method, OneByte, SparseLoCo, StreamingDiLoCo, TernLoCo,
};

use driftless_protocol::agreed::manifest::TimedRounds;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::Options;

use crate::random::Random;
use crate::setup::{Lie, PeerSetup, Setup};

/// Randomly enables error feedback, delayed rounds, other aggregation rules and decoupled pacing.
pub(super) fn method(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "method");
    let top = Codec::TopK(TopK { keep: 8, of: 64, whole: false, statistical: random.chance(500) });
    if random.chance(250) {
        let (period, eta, beta) = (setup.method().period, 0.8, 0.95);
        setup.manifest.method = Method::SparseLoCo(SparseLoCo { period, eta, beta, codec: top });
    } else if random.chance(250) {
        let (period, codec) = (setup.method().period, setup.method().codec);
        let (eta, beta, phi, penalty) = (0.8, 0.2, 1.0, random.chance(500));
        setup.manifest.method = Method::Co2(Co2 { period, eta, beta, phi, penalty, codec });
        // With two open slots, a smaller value is rejected.
        setup.manifest.max_lag = setup.manifest.max_lag.max(3);
    } else if random.chance(150) {
        setup.method().codec = [Codec::Sign, Codec::Statistical, top][random.below(3) as usize];
        setup.method().feedback = Some(1.0);
    } else if random.chance(150) && !setup.elected && setup.peers.iter().filter(|peer| peer.seat).count() > 1
    {
        let ways = [Combine::Median, Combine::TrimmedMean { trim: 0.2 }, Combine::RadialDirectional];
        setup.manifest.combine = ways[random.below(3) as usize];
    }
    if random.chance(150) && setup.manifest.pacing == Pacing::Uniform && !setup.elected {
        setup.manifest.pacing = Pacing::Decoupled { quorum_percent: 30 + random.below(60) as u8 };
        setup.manifest.max_lag = setup.manifest.pacing.max_lag();
    }
}

/// Peers may keep training for several periods during an exchange (TernLoCo).
pub(super) fn training_on(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "training on");
    let manifest = &mut setup.manifest;
    let Method::StreamingDiLoCo(StreamingDiLoCo { period, .. }) = manifest.method else { return };
    if !random.chance(300) || manifest.combine != Combine::Mean {
        return;
    }
    let (fragments, overrun) = (1 + random.below(2) as u16, random.below(4) as u32);
    let (eta, gamma, beta, codec) = (1.4, 0.7, 0.25, Codec::Ternary(Ternary { bytes: 336 }));
    manifest.method = Method::TernLoCo(TernLoCo { fragments, period, eta, gamma, beta, codec, overrun });
    (manifest.rules, manifest.max_lag) = (manifest.needed_rules(), manifest.max_lag + overrun);
}

/// Contributions may be gradients.
pub(super) fn gradients(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "gradients");
    if !random.chance(150) || setup.manifest.combine != Combine::Mean {
        return;
    }
    let codec = Codec::TopK(TopK { keep: 8, of: 64, whole: false, statistical: random.chance(300) });
    let eta = if random.chance(500) { 1.0 } else { 0.5 };
    let (batches, gamma) = (setup.manifest.method.period(), 0.2);
    setup.manifest.method = Method::Ef21(Ef21 { batches, gamma, eta, members: 8, codec });
}

/// Slots may be batches of steps that all take together.
pub(super) fn batches_of_steps(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "batches of steps");
    if !random.chance(150) {
        return;
    }
    let estimator = [Estimator::Spsa, Estimator::Fzoo][random.below(2) as usize];
    let (samples, batch_steps) = (2 + random.below(3) as u16, 1 + random.below(12) as u32);
    let staleness = random.below(3) as u32;
    let directions = [Directions::Rademacher, Directions::Gaussian][random.below(2) as usize];
    let audit = [0.0, 1.0 / 32.0, 1.0 / 8.0][random.below(3) as usize];
    setup.manifest.method = Method::OneByte(OneByte {
        directions,
        samples,
        batch_steps,
        staleness,
        audit,
        ..OneByte::of(estimator, 1e-2)
    });
    (setup.manifest.pacing, setup.manifest.combine) = (Pacing::Uniform, Combine::Mean);
    let honest = |peer: &&mut PeerSetup| !peer.seat && peer.lie.is_none();
    if let Some(peer) = setup.peers.iter_mut().find(honest).filter(|_| random.chance(300)) {
        peer.lie = Some(Lie::Invents);
        // The Byzantine peer is removed and rejoins repeatedly, which takes two heights each time.
        setup.manifest.stop_at = setup.manifest.stop_at.map(|tokens| tokens / 2);
    }
}

/// Batches of steps get the extension of new sessions. Half of those without a liar are invited, and may have a very slow member.
pub(super) fn flexible_steps(setup: &mut Setup) {
    if !setup.manifest.method.is_lockstep() {
        return;
    }
    let mut random = Random::new(setup.seed, "flexible steps");
    setup.manifest.flexible_steps = true;
    // Lists are paced for the slowest link, on which a step may then take several times as long.
    if setup.manifest.slowest_link < 4_000 {
        setup.manifest.stop_at = setup.manifest.stop_at.map(|tokens| tokens / 3);
    }
    if setup.peers.iter().all(|peer| peer.lie.is_none()) && random.chance(500) {
        setup.manifest.admission = Admission::Invitation { issuer: setup.signers()[0].key() };
        if let Some(peer) = setup.peers.iter_mut().rfind(|peer| !peer.seat) {
            peer.step = peer.step.times(1 + random.below(10));
        }
    }
}

/// TernLoCo's outer step may grow with the number of updates.
pub(super) fn outer_gain(setup: &mut Setup) {
    let manifest = &mut setup.manifest;
    let is_mean = matches!(manifest.combine, Combine::Mean | Combine::EncodedMean(_));
    manifest.outer_gain = is_mean
        && manifest.method.kept_in_theta().is_some()
        && Random::new(setup.seed, "outer gain").chance(500);
}

/// Voters that encode the mean may forward the updates to each other.
pub(super) fn forwarding(setup: &mut Setup) {
    setup.manifest.forwarding =
        setup.manifest.combine.encoding().is_some() && Random::new(setup.seed, "forwarding").chance(500);
}

/// Members' work may count in full, and most such sessions set their rounds by time.
pub(super) fn full_work(setup: &mut Setup) {
    let (mut random, manifest) = (Random::new(setup.seed, "full work"), &mut setup.manifest);
    manifest.full_work = random.chance(700);
    let rounds =
        TimedRounds::new(random.span(Span::millis(100), Span::seconds(2)), 1 + random.below(6) as u32);
    manifest.timed_rounds = (manifest.full_work && random.chance(800)).then_some(rounds);
}

/// Voters may encode the mean. Such a session gets more peers without a seat, for its swarm.
pub(super) fn encoded_mean(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "encoded mean");
    let manifest = &mut setup.manifest;
    let averages = manifest.method.averaged_codec().is_some() && manifest.combine == Combine::Mean;
    if !random.chance(300) || !averages {
        return;
    }
    let codec = [Codec::Statistical, Codec::E3M0, Codec::Uniform { bits: 4 }][random.below(3) as usize];
    manifest.combine = Combine::EncodedMean(EncodedMean { codec, pieces: 1 + random.below(8) as u8 });
    manifest.rules = manifest.needed_rules();
    // With error feedback at both ends and the usual momentum, the model may diverge, and then all peers stop.
    if let Method::StreamingDiLoCo(StreamingDiLoCo { feedback: Some(_), mu, .. }) = &mut manifest.method {
        *mu = 0.5;
    }
    for _ in 0..random.below(4) {
        let peer = if random.chance(700) { PeerSetup::contributor() } else { PeerSetup::follower() };
        let options = Options { keep_history: random.chance(300), ..peer.options };
        setup.peers.push(PeerSetup { step: Span::millis(50 + random.below(200)), options, ..peer });
    }
}
