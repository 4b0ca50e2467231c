//! Measures goodput with one kill per minute, and compares it with a simulation of the same configuration and
//! kills.
//!
//! Steps are slowed down so that the processes do not compete for cores; otherwise the others would gain what
//! one loses.

use std::time::{Duration, Instant};

use driftless_protocol::agreed::manifest::{Admission, Manifest};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::model::{GptShape, Model};
use driftless_sim::faults::Fault;
use driftless_sim::{Setup, World};
use driftless_tests::peers::failure::Failure;

use super::Stage;
use super::args::Arguments;
use crate::random::Random;

/// What a step takes.
pub const STEP: Duration = Duration::from_millis(500);
/// Seconds until a killed process is started again.
const DOWN: u64 = 20;

/// Kills peers for this many minutes, and reports real and simulated goodput as shares of all possible steps.
pub fn measure(stage: &mut Stage<'_>, args: &Arguments, minutes: u64) -> Result<(), Failure> {
    let mut random = Random::new(args.seed, "goodput");
    let kill = |minute| (60 * minute + random.below(20), random.below(args.peers.into()) as usize);
    let kills: Vec<(u64, usize)> = (0..minutes).map(kill).collect();
    let manifest = stage.cluster.session.charter.manifest.clone();
    let per_step = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
    let most = f64::from(args.peers) * per_step / STEP.as_secs_f64();
    let real = real(stage, &kills, 60 * minutes)? / most;
    let simulated = simulated(manifest, args, &kills, 60 * minutes)? / most;
    stage.report.goodput(real, simulated);
    Ok(())
}

/// Counted tokens a second, from one block that counts some to the first after `seconds`.
fn real(stage: &mut Stage<'_>, kills: &[(u64, usize)], seconds: u64) -> Result<f64, Failure> {
    stage.reach(stage.cluster.transcript.tokens + 1)?;
    let (begun, before) = (Instant::now(), stage.cluster.transcript.tokens);
    let until = |second| Duration::from_secs(second).saturating_sub(begun.elapsed());
    for (second, peer) in kills {
        stage.cluster.pass(until(*second))?;
        stage.cluster.end(&[*peer], libc::SIGKILL)?;
        stage.cluster.pass(until(second + DOWN))?;
        stage.cluster.start(&[*peer])?;
    }
    stage.cluster.pass(until(seconds))?;
    stage.reach(stage.cluster.transcript.tokens + 1)?;
    Ok((stage.cluster.transcript.tokens - before) as f64 / begun.elapsed().as_secs_f64())
}

/// The same in virtual time, with a stand-in for the model.
fn simulated(
    manifest: Manifest,
    args: &Arguments,
    kills: &[(u64, usize)],
    seconds: u64,
) -> Result<f64, Failure> {
    let mut setup = Setup::small(args.seed, args.peers.into());
    let (layers, context) = (manifest.model.layers(), manifest.model.context());
    let model = Model::Gpt(GptShape { layers, heads: 1, width: 4, context, vocabulary: 256 });
    setup.manifest =
        Manifest { model, admission: Admission::Open, rules: manifest.needed_rules(), ..manifest };
    setup.peers.iter_mut().for_each(|peer| peer.step = Span(STEP.as_micros() as u64));
    let mut world = World::new(setup).map_err(Failure::setup)?;
    let (begun, before) = next_count(&mut world, Time(0))?;
    for (second, peer) in kills {
        let crash = Fault::Crash { peer: *peer, outputs: 0, down: Some(Span::seconds(DOWN)) };
        world.inject(begun + Span::seconds(*second), crash);
    }
    let (end, after) = next_count(&mut world, begun + Span::seconds(seconds))?;
    Ok((after - before) as f64 * 1e6 / end.since(begun).0 as f64)
}

/// When tokens are next counted after a moment, and how many they are then.
fn next_count(world: &mut World, after: Time) -> Result<(Time, u64), Failure> {
    let tokens = |world: &World| world.certified().control.counted_tokens;
    world.run_until(after, |_| false).map_err(Failure::setup)?;
    let before = tokens(world);
    world.run_until(after + Span::seconds(600), |world| tokens(world) > before).map_err(Failure::setup)?;
    Ok((world.now(), tokens(world)))
}
