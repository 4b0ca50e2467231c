//! Trains with several peers, or finds that run among the stored ones.

use driftless_protocol::Hash;
use driftless_protocol::basics::time::Time;
use serde::{Deserialize, Serialize};

use super::super::results::{Results, Run};
use super::Finished;
use super::task::Task;
use crate::fingerprint;
use crate::scenario::Plan;
use crate::table::Progress;
use crate::world::Validator;

/// A distributed run that is ready to train.
pub(super) struct Planned {
    pub plan: Plan,
    /// What tells it from other runs with the same manifest.
    pub row: String,
    pub model: String,
    /// The tokens per second of one machine.
    pub speed: f64,
    /// The speedup that the planner expects.
    pub estimate: Option<f64>,
    /// Whether a peer counts as present before it has joined.
    pub counts_all_peers: bool,
}

/// The result of one distributed run.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Distributed {
    pub loss: f64,
    /// The tokens that one machine trains in the peers' time.
    pub tokens_of_one: f64,
    /// The machines that had joined, on average. Those that are down after a failure count too.
    pub present: f64,
    pub counted_share: f64,
    pub rounds: f64,
    /// The planner's estimate, which is not stored because it needs no run.
    #[serde(skip)]
    pub estimate: Option<f64>,
    pub settings: String,
}

impl Planned {
    /// Trains, unless the `results` have that run with these `values` of `--set`.
    pub(super) fn run(
        self,
        task: &dyn Task,
        values: &[String],
        seed: u64,
        results: Option<&Results<Finished>>,
        progress: &Progress,
    ) -> Result<Distributed, String> {
        let Some(results) = results else { return self.train(task, progress) };
        let session =
            Hash::of(format!("{:?}", (self.plan.setup.manifest.id(), &self.row, values)).as_bytes());
        let fingerprint = fingerprint::of_peers(&self.plan)?;
        if let Some(Finished::Distributed(distributed)) = results.find(session, fingerprint)? {
            progress.add(task.tokens());
            return Ok(Distributed { estimate: self.estimate, ..distributed });
        }
        let distributed = self.train(task, progress)?;
        let (Planned { row, model, .. }, outcome) = (self, Finished::Distributed(distributed.clone()));
        let run = Run { row, model, seed, outcome, session, fingerprint: Some(fingerprint) };
        results.add(&run).map_err(|error| error.to_string())?;
        Ok(distributed)
    }

    fn train(&self, task: &dyn Task, progress: &Progress) -> Result<Distributed, String> {
        let (mut world, mut booked) = (self.plan.world().map_err(|error| error.to_string())?, 0);
        let ended = world.run_until(Time(8760 * 3_600_000_000), |world| {
            let counted = world.certified().control.counted_tokens;
            progress.add(counted - std::mem::replace(&mut booked, counted));
            counted >= task.tokens()
        });
        if !ended.map_err(|violation| violation.to_string())? {
            return Err("the session did not finish".into());
        }
        let validation =
            Validator::new(task.validation_windows()).validate(&world).map_err(|error| error.to_string())?;
        let manifest = &world.charter().manifest;
        let (method, batch) = (&manifest.method, manifest.training.batch);
        let steps =
            world.peers().iter().map(|peer| peer.setup.possible_steps(world.now().since(peer.setup.start)));
        let possible = steps.sum::<f64>() * f64::from(batch) * f64::from(manifest.model.context());
        let tokens_of_one = validation.seconds * self.speed;
        Ok(Distributed {
            loss: validation.loss.ok_or("training diverged")?,
            tokens_of_one,
            present: if self.counts_all_peers {
                world.peers().len() as f64
            } else {
                possible / tokens_of_one
            },
            counted_share: booked as f64 / possible,
            rounds: f64::from(world.certified().control.closed[0]),
            estimate: self.estimate,
            settings: format!(
                "batch {batch}, period {}, {} fragments, {}, {}, {} voters",
                method.period(),
                method.fragments(),
                method.encoding(),
                manifest.combine,
                world.certified().control.seats.len()
            ),
        })
    }
}
