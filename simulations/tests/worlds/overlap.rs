//! Tests that CO2 overlaps whole rounds: where an exchange takes no longer than a round's steps it costs
//! nothing, and where it takes longer a round takes as long as the exchange.
//!
//! The overlap of Sun et al., ICLR 2024, arXiv 2401.16265 (their tau is our `period`).

use driftless_protocol::agreed::manifest::Preset;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use driftless_protocol::model::Model;
use driftless_sim::Setup;
use driftless_sim::engine::{CostModel, EngineKind, LossCurve};
use driftless_sim::flows::Access;
use driftless_sim::network::Link;

use crate::support::{report, until, world};

/// tau.
const PERIOD: u32 = 12;
/// How far from the law a round may be.
const ALLOWED: f64 = 0.01;
/// Warm-up rounds before the steady state, and rounds that are measured.
const BEFORE: usize = 10;
const COUNTED: usize = 30;

/// A model of gpt:gpt2's size in rounds of 12 steps, over links that take `share` of these for a round's
/// bytes. Returns the seconds of the steps, of the bytes and of a round.
fn round(peers: usize, share: f64) -> [f64; 3] {
    let mut setup = Setup::small(11, peers);
    let manifest = &mut setup.manifest;
    let (model, method, training) = (manifest.model, manifest.method.clone(), manifest.training.clone());
    let Preset { method, .. } = Preset { model, method, training }.with_method(MethodName::Co2);
    manifest.method = method;
    manifest.method.set_period(PERIOD);
    manifest.stop_at = None;
    let step = setup.peers[0].step.0 as f64 / 1e6;
    let steps = f64::from(PERIOD) * step;

    let large = Model::named("gpt:gpt2").unwrap();
    // Each peer sends its update of 4.125 bits per parameter to all others, and receives theirs.
    let bytes = (peers - 1) as f64 * large.parameters() as f64 * 4.125 / 8.0;
    let rate = (bytes / (share * steps)) as u64;
    setup.manifest.slowest_link = rate;
    setup.link = Link { latency: Span::millis(1), ..Link::default() };
    let losses = LossCurve::new(&[(0, 1)]).unwrap();
    let engine = EngineKind::Cost(CostModel { parameters: large.parameters(), losses });
    let access = Access { up: Some(rate), down: Some(rate) };
    setup.peers.iter_mut().for_each(|peer| (peer.access, peer.engine) = (access, engine.clone()));

    let mut world = world(setup);
    let mut at = |rounds: usize| {
        assert!(until(&mut world, 3_600_000, |world| world.decided().len() >= rounds), "{}", report(&world));
        world.now().0 as f64 / 1e6
    };
    let begun = at(BEFORE);
    let took = at(BEFORE + COUNTED) - begun;
    [steps, bytes / rate as f64, took / COUNTED as f64]
}

#[test]
fn a_round_takes_its_steps_or_its_exchange_whichever_is_longer() {
    for peers in [3, 4, 5, 7] {
        for share in [0.2, 0.5, 0.8, 1.25, 2.0] {
            let [steps, exchange, round] = round(peers, share);
            let over = round / steps.max(exchange) - 1.0;
            println!(
                "{peers} peers, exchange {exchange:.3} s, tau steps {steps:.3} s: a round takes {round:.4} s, {:+.2}%",
                100.0 * over
            );
            assert!(over.abs() <= ALLOWED, "{peers} peers, {share}: {over}");
        }
    }
}
