//! Generates simulations of volunteers at home: steps are slow, an exchange takes about as long as the
//! steps between two, and machines are off overnight, including when the last block comes.

use driftless_protocol::agreed::manifest::DeadlineBounds;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::one_byte::Estimator;
use driftless_protocol::method::{Co2, Method, OneByte, Overrun};

use super::draw::Draw;
use crate::faults::Fault;
use crate::flows::Access;
use crate::network::Link;
use crate::random::Random;
use crate::setup::{Lie, PeerSetup, Setup};

/// The number of seeds per 1000 that generate such a simulation.
const SHARE: u32 = 100;
/// The number of slots until the end, if every peer is counted in each.
const SLOTS: u64 = 12;

/// The simulation of a seed, if it is of this kind.
pub(super) fn volunteers(seed: u64) -> Option<Draw> {
    let mut random = Random::new(seed, "volunteers");
    if !random.chance(SHARE) {
        return None;
    }
    let mut setup = Setup::small(seed, 3 + random.below(3) as usize);
    setup.peers.extend(vec![PeerSetup::contributor(); 1 + random.below(6) as usize]);
    let step = Span::millis(200 + random.below(800));
    for peer in &mut setup.peers {
        peer.step = step + Span(random.below(step.0 / 4));
    }
    setup.link = Link {
        latency: Span::millis(5 + random.below(60)),
        jitter: Span::millis(random.below(40)),
        ..Link::default()
    };
    setup.manifest.deadline = DeadlineBounds { minimum: Span::seconds(2), maximum: Span::seconds(600) };
    let steps = method(&mut random, &mut setup);
    let slot = step.times(steps.into());
    adsl_links(&mut random, &mut setup, slot);
    setup.manifest.stop_at = Some(8 * u64::from(steps) * setup.peers.len() as u64 * SLOTS);
    nights(&mut random, &mut setup, slot.times(SLOTS));
    if setup.manifest.method.is_lockstep() && random.chance(500) {
        // A batch may take longer than a slot may.
        setup.manifest.deadline.maximum = Span::seconds(15);
        // Such short batches count about half as many steps in the same time, and the nights must fall near the end.
        setup.manifest.stop_at = setup.manifest.stop_at.map(|tokens| tokens / 2);
    }
    Some(Draw { setup, commands: Vec::new(), everybody: true })
}

/// Chooses the method; returns the steps between two contributions.
fn method(random: &mut Random, setup: &mut Setup) -> u32 {
    match random.below(3) {
        0 => {
            let (period, penalty) = (6 + random.below(10) as u32, random.chance(500));
            let (eta, beta, phi, codec) = (1.0, 0.2, 1.0, Codec::E3M0);
            setup.manifest.method = Method::Co2(Co2 { period, eta, beta, phi, penalty, codec });
            period
        }
        1 => {
            let period = 6 + random.below(10) as u32;
            setup.method().period = period;
            setup.method().max_overrun = Overrun::Slot;
            period
        }
        _ => {
            let (samples, batch_steps) = (8, 8 + random.below(32) as u32);
            let audit = [1.0 / 64.0, 1.0 / 16.0][random.below(2) as usize];
            let one_byte = OneByte { samples, batch_steps, audit, ..OneByte::of(Estimator::Spsa, 1e-3) };
            setup.manifest.method = Method::OneByte(one_byte);
            let liar = setup.peers.iter_mut().find(|peer| !peer.seat);
            liar.into_iter().for_each(|liar| liar.lie = Some(Lie::Invents));
            batch_steps
        }
    }
}

/// ADSL links, which upload an exchange in half to twice a slot's time (unless that is tiny) and
/// download 16 times as fast. One may be far below the session's minimum bandwidth.
fn adsl_links(random: &mut Random, setup: &mut Setup, slot: Span) {
    let lengths = setup.manifest.layout().fragments;
    let blobs: u64 = lengths.iter().map(|one| setup.manifest.method.usual_bytes(one.len as usize)).sum();
    let exchange = Span(slot.0 / 2 * [1, 2, 4][random.below(3) as usize]);
    let least = if setup.manifest.method.is_lockstep() { 1_000 } else { 1 };
    let up = (blobs * setup.peers.len() as u64 * 1_000_000 / exchange.0).max(least);
    setup.manifest.slowest_link = up;
    for peer in &mut setup.peers {
        peer.access = Access { up: Some(up), down: Some(16 * up) };
    }
    let last = setup.peers.last_mut().filter(|_| random.chance(400));
    last.into_iter().for_each(|thin| thin.access.up = Some((up / 20).max(1)));
}

/// Some who have no seat are off for a while, until shortly before the end or beyond it.
fn nights(random: &mut Random, setup: &mut Setup, length: Span) {
    for peer in 0..setup.peers.len() {
        if !setup.peers[peer].seat && random.chance(600) {
            let at = Time(length.0 / 4 + random.below(length.0));
            let down = Some(random.span(Span::seconds(5), Span::seconds(120)));
            setup.faults.push((at, Fault::Crash { peer, outputs: random.below(20) as u32, down }));
        }
    }
}
