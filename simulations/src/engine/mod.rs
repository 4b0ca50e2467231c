//! The engines of simulated peers: the product's CPU engine, a small stand-in for tests of the protocol,
//! and a cost model for large models.

mod cost;
mod cpu;
pub(crate) mod shared_data;
mod stand_in;
pub(crate) mod task;

use std::ops::Range;
use std::path::PathBuf;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Evaluation, Samples};

pub use cost::{CostEngine, CostModel, LossCurve, Nominal};
pub use cpu::CpuEngine;
pub(crate) use driftless_engine_config::shape_of;
pub use stand_in::{Landscape, StandIn};
pub use task::PeerTask;

/// Which engine a peer has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineKind {
    /// The product's CPU engine on the embedded text.
    Cpu,
    /// A stand-in for tests of the protocol.
    StandIn {
        /// What it descends.
        landscape: Landscape,
        /// The step at which it fails, and how, if ever.
        breaks_at: Option<(u64, EngineFailure)>,
    },
    /// A cost model for a model too large to simulate. All peers must have the same.
    Cost(CostModel),
    /// The product's CPU engine on a text file.
    CpuOn(PathBuf),
    /// The product's CPU engine on a scenario's own dataset or pretrained model.
    CpuWith(PeerTask),
}

impl EngineKind {
    /// The stand-in that learns and never breaks.
    pub(crate) const BOWL: EngineKind = EngineKind::StandIn { landscape: Landscape::Bowl, breaks_at: None };
    /// The stand-in that counts steps.
    pub const SLOPE: EngineKind = EngineKind::StandIn { landscape: Landscape::Slope, breaks_at: None };
}

/// A peer's engine.
#[derive(Debug)]
pub enum SimEngine {
    /// The product's.
    Cpu(Box<CpuEngine>),
    /// The stand-in.
    StandIn(StandIn),
    /// The stand-in of a nominal model.
    Cost(CostEngine),
}

impl SimEngine {
    /// A fresh engine for a session.
    pub fn new(kind: &EngineKind, charter: &Charter) -> Result<SimEngine, EngineFailure> {
        Ok(match kind {
            EngineKind::Cpu => SimEngine::Cpu(Box::new(CpuEngine::new(charter)?)),
            EngineKind::CpuOn(text) => {
                SimEngine::Cpu(Box::new(CpuEngine::on_files(charter, std::slice::from_ref(text), 1)?))
            }
            EngineKind::CpuWith(task) if task.script.is_some() => {
                return Err(EngineFailure::Other("only its script can run this model".into()));
            }
            EngineKind::CpuWith(task) => SimEngine::Cpu(Box::new(CpuEngine::on_task(charter, task)?)),
            EngineKind::StandIn { landscape, breaks_at } => {
                SimEngine::StandIn(StandIn::new(charter, *landscape, breaks_at.clone()))
            }
            EngineKind::Cost(model) => SimEngine::Cost(CostEngine::new(charter, model.losses.clone())),
        })
    }

    fn inner(&mut self) -> &mut dyn Engine {
        match self {
            SimEngine::Cpu(engine) => engine.as_mut(),
            SimEngine::StandIn(engine) => engine,
            SimEngine::Cost(engine) => engine,
        }
    }
}

impl Engine for SimEngine {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        match self {
            SimEngine::Cpu(engine) => engine.tensors(),
            SimEngine::StandIn(engine) => engine.tensors(),
            SimEngine::Cost(engine) => engine.tensors(),
        }
    }

    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        self.inner().train(samples, progress)
    }

    fn scale_learning_rates(&mut self, factor: f32) -> Result<(), EngineFailure> {
        match self {
            SimEngine::Cpu(engine) => engine.scale_learning_rates(factor),
            // These have no learning rate schedule.
            SimEngine::StandIn(_) | SimEngine::Cost(_) => Ok(()),
        }
    }

    fn reset_optimizer(&mut self) -> Result<(), EngineFailure> {
        self.inner().reset_optimizer()
    }

    fn loss(&mut self, samples: &Samples) -> Result<f32, EngineFailure> {
        self.inner().loss(samples)
    }

    fn gradient(&mut self, samples: &Samples, into: &mut [f32]) -> Result<f32, EngineFailure> {
        self.inner().gradient(samples, into)
    }

    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        self.inner().read(range, into)
    }

    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        self.inner().write(range, values)
    }

    fn evaluate(&mut self, windows: Option<u64>) -> Result<Evaluation, EngineFailure> {
        self.inner().evaluate(windows)
    }

    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        self.inner().save()
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), EngineFailure> {
        self.inner().load(bytes)
    }
}
