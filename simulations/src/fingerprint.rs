//! Fingerprints of how this program trains a run. A stored result is reused only while its fingerprint stays the same.
//!
//! A fingerprint hashes what happens in a short trial of the run. It therefore follows the protocol, the presets and the engine,
//! and survives a refactoring. It misses a change that shows in no trial, and may differ between types of CPU, as the results do.

use std::fmt::Debug;
use std::sync::LazyLock;

use driftless_engine_config::LearningRates;
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::Time;

use crate::scenario::Plan;
use crate::search::{Draw, trace};
use crate::setup::Setup;
use crate::table::{Progress, runs};
use crate::world::{Validator, World};

/// The trial of one engine has this many steps, which span its whole schedule.
const STEPS: u64 = 8;
/// The trial of a session is the first of this many parts of its budget, ...
const PARTS: u64 = 32;
/// ... and has at least this many slots, so that residuals and momenta take effect.
const SLOTS: u32 = 3;
/// A trial ends with a validation on this many windows or rows.
const WINDOWS: Option<u64> = Some(4);
/// The seeds of two simulations of the search: one with fast rounds, and one with the defaults for a large session.
const SMALL_SESSIONS: [u64; 2] = [123, 277];

/// The fingerprint of [`runs::one_engine`]. It does not depend on the protocol.
pub(crate) fn of_engine(setup: &Setup) -> Result<Hash, String> {
    let manifest = &setup.manifest;
    let tokens = STEPS * u64::from(manifest.training.batch) * u64::from(manifest.model.context());
    let outcome = runs::one_engine_with(setup, tokens, WINDOWS, &Progress::new(tokens))?;
    Ok(hash(&(outcome.loss, learning_rates(manifest))))
}

/// The fingerprint of a session, whose trial stops at `end` at the latest. A violated invariant is a part of it, and no error.
pub(crate) fn of_session(plan: &Plan, end: Time) -> Result<Hash, String> {
    let Setup { manifest, peers, faults, .. } = &plan.setup;
    let mut world = plan.world().map_err(|error| error.to_string())?;
    let tokens = manifest.training.budget_tokens.min(manifest.stop_at.unwrap_or(u64::MAX));
    let has_begun = |world: &World| {
        let control = &world.certified().control;
        let has_slots = manifest.method.is_asynchronous() || control.closed.iter().sum::<u32>() >= SLOTS;
        control.counted_tokens > tokens / PARTS && has_slots || world.charter().is_complete(control)
    };
    let held = world.run_until(end, has_begun).is_ok();
    let loss = Validator::new(WINDOWS).validate(&world).ok().and_then(|validation| validation.loss);
    let trial = (held, world.trace().0, world.certified().digest().0, loss);
    let peers: Vec<_> = peers.iter().map(|peer| (peer.start, peer.step, peer.access)).collect();
    Ok(hash(&(
        trial,
        world.charter().manifest.id().0,
        learning_rates(manifest),
        peers,
        faults,
        &plan.commands,
    )))
}

/// The fingerprint of a distributed run. Its elections, fast rounds and failures may come after its trial, so this adds the whole traces of two
/// small simulations that have them.
pub(crate) fn of_peers(plan: &Plan) -> Result<Hash, String> {
    static LATER_ROUNDS: LazyLock<[Option<[u8; 32]>; 2]> =
        LazyLock::new(|| SMALL_SESSIONS.map(|seed| trace(&Draw::new(seed)).ok().map(|trace| trace.0)));
    Ok(hash(&(of_session(plan, Time(u64::MAX))?.0, *LATER_ROUNDS)))
}

/// The learning rate at each percent of the schedule.
fn learning_rates(manifest: &Manifest) -> Vec<f32> {
    let rates = LearningRates::of(manifest);
    (0..=100).map(|percent| rates.learning_rate(f64::from(percent) / 100.0)).collect()
}

fn hash(value: &dyn Debug) -> Hash {
    Hash::of(format!("{value:?}").as_bytes())
}

#[cfg(test)]
mod tests {
    use driftless_protocol::basics::time::Span;

    use super::*;
    use crate::engine::EngineKind;
    use crate::faults::Fault;

    fn changed(change: fn(&mut Setup)) -> Setup {
        let mut setup = Setup::real(1, 2, "gpt:1-1-4-4", 20_000).unwrap();
        change(&mut setup);
        setup
    }

    #[test]
    fn the_small_sessions_have_what_a_trial_lacks() {
        let [fast, large] = SMALL_SESSIONS.map(|seed| Draw::new(seed).setup);
        assert!(fast.manifest.fast_rounds.is_some() && large.manifest.lookahead.is_some());
        for setup in [fast, large] {
            assert!(setup.elected && setup.manifest.features().timed_rounds.is_some());
            assert!(setup.faults.iter().any(|(_, fault)| matches!(fault, Fault::Crash { .. })));
        }
    }

    #[test]
    fn one_engine_follows_its_arithmetic_but_not_the_exchanges() {
        let of = |change| of_engine(&changed(change)).unwrap();
        let usual = of(|_| {});
        assert_ne!(of(|setup| setup.manifest.training.weight_decay *= 1.1), usual);
        assert_eq!(of(|setup| setup.method().eta = 0.3), usual);
    }

    #[test]
    fn a_session_follows_what_its_manifest_does_not_show() {
        let plan = |change| Plan { setup: changed(change), commands: Vec::new(), regions: Vec::new() };
        let of = |change| of_session(&plan(change), Time(u64::MAX)).unwrap();
        let usual = of(|_| {});
        assert_eq!(of(|_| {}), usual);
        assert_ne!(of(|setup| setup.link.latency = Span::millis(7)), usual);
        assert_ne!(of(|setup| setup.peers[1].engine = EngineKind::BOWL), usual);
        assert_ne!(of(|setup| setup.faults.push((Time(Span::seconds(900).0), Fault::Loss(5)))), usual);
    }
}
