//! Lets the Python package train a session: finds the package, decides whether to use it, and runs its trainer beside the node.

mod inputs;
mod options;
mod package;
mod trainer;
mod watchdog;

use std::ffi::OsString;

use driftless_compute::AdapterChoice;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_runtime::engine::device::Device;
use driftless_runtime::engine::gpu_driver;
use driftless_runtime::store::SessionFolder;
use serde::{Deserialize, Serialize};

use crate::error::CommandError;
pub(crate) use inputs::{Inputs, model_flags};
pub(crate) use options::{Precision, TrainerOptions};
pub(crate) use package::Package;
pub(crate) use trainer::{Failure, Trainer};
pub(crate) use watchdog::Awaited;

/// This file in a session's folder says that PyTorch has failed to start.
const FAILED: &str = "pytorch-failed";

/// The value of `--engine`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum EngineName {
    /// PyTorch if the Python package is installed and finds CUDA, or if only it can train the model
    #[default]
    Auto,
    /// The program's own engine, on any GPU or the CPU
    BuiltIn,
    /// The Python package's trainer
    Pytorch,
}

/// The decision to train with PyTorch.
#[derive(Clone, Copy)]
pub(crate) struct Choice {
    pub package: &'static Package,
    /// Whether the built-in engine may take over.
    pub has_fallback: bool,
    pub is_on_cpu: bool,
}

/// Whether both engines can train this session.
pub(crate) fn suits_both(manifest: &Manifest) -> bool {
    manifest.model.is_of_texts() && manifest.method.takes_optimizer_steps()
}

/// The choice for a model that only PyTorch can train. The error says what is missing.
pub(crate) async fn required(wanted: EngineName, device: &Device) -> Result<Choice, String> {
    if wanted == EngineName::BuiltIn {
        return Err("leave out --engine built-in".into());
    }
    let package = Package::find().await?;
    Ok(Choice { package, has_fallback: false, is_on_cpu: *device == Device::Cpu || package.gpu.is_none() })
}

/// Chooses the engine of a peer that trains. `None` is the built-in one, or the user's script.
pub(crate) async fn choose(
    manifest: &Manifest,
    folder: &SessionFolder,
    wanted: Option<EngineName>,
    (device, may_vote): (&Device, bool),
) -> Result<Option<Choice>, CommandError> {
    // A voter of an open session checks the others' updates, which only the built-in engine can.
    let is_equal = suits_both(manifest) && !(may_vote && manifest.features().spot_checks);
    let refused = |why: &str, remedy| CommandError::Failed(format!("{why}; {remedy}"));
    match wanted.unwrap_or_default() {
        wanted if manifest.recipe.is_some() => {
            let why = "only PyTorch can train this session's model";
            required(wanted, device).await.map(Some).map_err(|remedy| refused(why, remedy))
        }
        _ if manifest.model.is_external() => Ok(None),
        EngineName::Pytorch if !suits_both(manifest) => Err(refused(
            "PyTorch cannot train this session's model and method",
            "use --engine built-in".into(),
        )),
        EngineName::Pytorch => {
            let why = "--engine pytorch cannot be used";
            required(EngineName::Pytorch, device).await.map(Some).map_err(|remedy| refused(why, remedy))
        }
        EngineName::Auto if is_equal && may_have_cuda(device) && !has_failed(folder) => {
            let package = Package::find()
                .await
                .ok()
                .filter(|package| package.gpu.as_ref().is_some_and(|gpu| gpu.is_cuda));
            Ok(package.map(|package| Choice { package, has_fallback: true, is_on_cpu: false }))
        }
        EngineName::Auto | EngineName::BuiltIn => Ok(None),
    }
}

/// Asking PyTorch takes seconds. A GPU that the user has named is one of the built-in engine's list.
fn may_have_cuda(device: &Device) -> bool {
    matches!(device, Device::Auto | Device::Gpu(AdapterChoice::Best))
        && !cfg!(target_os = "macos")
        && gpu_driver::may_have_gpu()
}

pub(crate) fn has_failed(folder: &SessionFolder) -> bool {
    folder.path().join(FAILED).exists()
}

impl Choice {
    /// The trainer's flag for the user's choice of a device. The trainer has its own list of GPUs, so it gets a name.
    pub(crate) fn device_flag(&self, device: &Device) -> Option<OsString> {
        match device {
            Device::Cpu => Some("--device=cpu".into()),
            Device::Auto | Device::Gpu(AdapterChoice::Best) => None,
            Device::Gpu(_) => Some(format!("--gpu={}", gpu_driver::find(device).ok()??.adapter.name).into()),
        }
    }

    /// What PyTorch computes on.
    pub(crate) fn device(&self) -> &str {
        self.package.gpu.as_ref().filter(|_| !self.is_on_cpu).map_or("the CPU", |gpu| &gpu.name)
    }
}
