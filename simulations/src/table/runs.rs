//! Runs a whole training, in a session or on one engine, for the tables that compare losses.

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::basics::time::Time;
use driftless_protocol::session::contribute::worker::{Engine, Samples, Work, WorkDone, Worker};

use super::Progress;
use crate::engine::{EngineKind, SimEngine};
use crate::setup::Setup;
use crate::world::World;

/// One run's result.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Outcome {
    /// Validation loss of the outer parameters, nats per byte or row.
    pub loss: f64,
    /// The validation accuracy, for classification.
    pub accuracy: Option<f64>,
    /// Counted tokens.
    pub tokens: u64,
    /// Contributions counted.
    pub contributions: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Synchronous data parallelism, as one engine with the whole batch: the setup's first peer trains all
/// `tokens` without a session, on the same samples from the same start.
///
/// # Errors
/// A description of the failure.
pub(crate) fn one_engine(setup: &Setup, tokens: u64, progress: &Progress) -> Result<Outcome, String> {
    one_engine_with(setup, tokens, None, progress)
}

/// Runs [`one_engine`], and validates on at most this many `windows`.
pub(crate) fn one_engine_with(
    setup: &Setup,
    tokens: u64,
    windows: Option<u64>,
    progress: &Progress,
) -> Result<Outcome, String> {
    let charter = Charter::new(setup.sealed_manifest()).map_err(|error| error.to_string())?;
    let own = setup
        .peers
        .iter()
        .map(|peer| &peer.engine)
        .find(|kind| matches!(kind, EngineKind::CpuOn(_) | EngineKind::CpuWith(_)));
    let engine =
        SimEngine::new(own.unwrap_or(&EngineKind::Cpu), &charter).map_err(|error| error.to_string())?;
    let mut worker = Worker::new(engine, &charter).map_err(|error| error.to_string())?;
    let genesis = setup.genesis(&charter).map_err(|error| error.to_string())?;
    worker.execute(Work::Reset { outer: genesis.arrays[0].clone(), forget: true });
    let batch = u64::from(setup.manifest.training.batch);
    let per_step = batch * charter.tokens_per_sample();
    let steps = tokens / per_step;
    for step in 0..steps {
        let samples = Samples::Leased((step * batch..(step + 1) * batch).collect());
        let share = step as f32 / steps as f32;
        if let WorkDone::Failed(failure) = worker.execute(Work::Train { samples, progress: vec![share] }) {
            return Err(failure.to_string());
        }
        progress.add(per_step);
    }
    let found = worker.engine().evaluate(windows).map_err(|error| error.to_string())?;
    let (loss, accuracy) = (found.loss, found.accuracy);
    Ok(Outcome { loss, accuracy, tokens: steps * per_step, contributions: 0, bytes: 0 })
}

/// A session in virtual time, to its end.
///
/// # Errors
/// An invariant is violated, or the session does not finish.
pub fn session(setup: Setup, progress: &Progress) -> Result<Outcome, String> {
    let mut world = World::new(setup).map_err(|error| error.to_string())?;
    let mut booked = 0;
    let evaluated = world.run_until(Time(u64::MAX), |world| {
        let counted = world.certified().control.counted_tokens;
        progress.add(counted - booked);
        booked = counted;
        world.peers().iter().any(|peer| peer.validation_loss().is_some())
    });
    let peers = world.peers();
    let loss = peers.iter().find_map(|peer| Some((peer.validation_loss()?, peer.disk())));
    let (loss, disk) = match (evaluated, loss) {
        (Err(violation), _) => return Err(violation.to_string()),
        (Ok(_), None) => return Err("the session did not finish".into()),
        (Ok(_), Some(found)) => found,
    };
    let closings = disk.blocks().values().flat_map(|certified| certified.block.closings());
    let (mut contributions, mut bytes) = (0, 0);
    for counted in closings.flat_map(|closing| &closing.counted) {
        contributions += 1;
        bytes += counted.payload.bytes();
    }
    let accuracy = world.peers().iter().find_map(crate::peer::Peer::accuracy);
    Ok(Outcome { loss, accuracy, tokens: booked, contributions, bytes })
}
