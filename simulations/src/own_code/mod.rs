//! Runs a researcher's own Python code in a simulation: a training script as every peer, a compressor and an outer step.
//!
//! Virtual time stands still while that code runs, so the machine's speed changes no result. `python/driftless/_simulation/` is the
//! other side.
//!
//! | file | job |
//! |---|---|
//! | `launcher`, `process` | start, watch and kill Python processes |
//! | `script` | gets the session that a script creates |
//! | `running` | stands in for the node of one peer's script |
//! | `pool` | pools the scripts' metrics |
//! | `function` | calls a function of a fragment's values |
//! | `outer_step` | lets a function move the shared parameters |
//! | `compressor` | passes updates through a function, with error feedback |
//! | `events` | connects these to the simulation's events |
//! | `results` | ends the scripts, and gives their metrics, model and output |

mod compressor;
mod events;
mod function;
mod launcher;
mod outer_step;
mod pool;
mod process;
mod results;
mod running;
mod script;

use std::sync::Arc;

use driftless_external_trainer::ScriptEngine;
use driftless_protocol::session::contribute::worker::{Engine, Work, WorkDone, Worker};

pub(crate) use compressor::Compressor;
pub(crate) use events::OwnCode;
pub(crate) use function::Function;
pub(crate) use launcher::Launcher;
pub(crate) use process::Program;
pub(crate) use running::Running;
pub(crate) use script::{Creation, Script, with_placeholders};

use crate::engine::{EngineKind, SimEngine};

/// A peer's worker.
pub(crate) enum AnyWorker {
    BuiltIn(Box<Worker<SimEngine>>),
    Script(Box<Worker<ScriptEngine>>),
}

impl AnyWorker {
    pub(crate) fn execute(&mut self, work: Work) -> WorkDone {
        match self {
            AnyWorker::BuiltIn(worker) => worker.execute(work),
            AnyWorker::Script(worker) => worker.execute(work),
        }
    }

    fn engine(&mut self) -> &mut dyn Engine {
        match self {
            AnyWorker::BuiltIn(worker) => worker.engine(),
            AnyWorker::Script(worker) => worker.engine(),
        }
    }
}

impl EngineKind {
    pub(crate) fn script(&self) -> Option<&Arc<Script>> {
        if let EngineKind::CpuWith(part) = self { part.script.as_ref() } else { None }
    }

    fn compressor(&self) -> Option<&Arc<Compressor>> {
        if let EngineKind::CpuWith(part) = self { part.compressor.as_ref() } else { None }
    }

    fn outer_step(&self) -> Option<&Arc<Function>> {
        if let EngineKind::CpuWith(part) = self { part.outer_step.as_ref() } else { None }
    }
}
