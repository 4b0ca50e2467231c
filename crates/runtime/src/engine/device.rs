//! Selects the CPU or GPU that a session trains on, and its resource limits.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use driftless_compute::huggingface::MappedModel;
use driftless_compute::{
    AdapterChoice, CpuEngine, DetectedGpu, Engine, EngineError, EngineOptions, GpuEngine, GpuOptions,
    Optimizer, Shape, SharedBudget, TrainedShape,
};
use driftless_protocol::basics::quantity;
use serde::{Deserialize, Serialize};

use super::advice::has_nvidia_device;
use super::gpu_driver::{self, DriverError, Fallback};
use super::preparation;

const NO_VULKAN: &str = "an NVIDIA GPU is present, but has no Vulkan driver; training on the CPU. Start a container with \
                         NVIDIA_DRIVER_CAPABILITIES=all and install libvulkan1, or install the Python package to use CUDA";

/// A device as given on the command line: `auto`, `cpu`, `gpu`, or `gpu:` with a GPU's number or part of its
/// name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Device {
    /// The first GPU that can train the language model, unless it is integrated and slower than the CPU.
    #[default]
    Auto,
    /// The CPU.
    Cpu,
    /// A GPU.
    Gpu(AdapterChoice),
}

impl FromStr for Device {
    type Err = String;

    fn from_str(text: &str) -> Result<Device, String> {
        match text.split_once(':') {
            None if text == "auto" => Ok(Device::Auto),
            None if text == "cpu" => Ok(Device::Cpu),
            None if text == "gpu" => Ok(Device::Gpu(AdapterChoice::Best)),
            Some(("gpu", gpu)) if !gpu.is_empty() => match gpu.parse() {
                Ok(choice) => Ok(Device::Gpu(choice)),
                Err(never) => match never {},
            },
            _ => {
                Err("expected auto, cpu, gpu, or gpu:NAME with a name or number from `driftless devices`"
                    .into())
            }
        }
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Device::Auto => write!(f, "auto"),
            Device::Cpu => write!(f, "cpu"),
            Device::Gpu(AdapterChoice::Best) => write!(f, "gpu"),
            Device::Gpu(AdapterChoice::Number(number)) => write!(f, "gpu:{number}"),
            Device::Gpu(AdapterChoice::Named(name)) => write!(f, "gpu:{name}"),
        }
    }
}

impl TryFrom<String> for Device {
    type Error = String;

    fn try_from(text: String) -> Result<Device, String> {
        text.parse()
    }
}

impl From<Device> for String {
    fn from(device: Device) -> String {
        device.to_string()
    }
}

/// A limit on GPU utilization, in percent: 1 to 100.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String")]
pub struct Share(#[serde(deserialize_with = "quantity::field::percent")] u8);

impl Share {
    /// No limit.
    pub const WHOLE: Share = Share(100);

    /// The share as a number from 0 to 1.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / 100.0
    }
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Share, String> {
        quantity::percent(text).map(Share)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", self.0)
    }
}

impl TryFrom<String> for Share {
    type Error = String;

    fn try_from(text: String) -> Result<Share, String> {
        text.parse()
    }
}

impl From<Share> for String {
    fn from(share: Share) -> String {
        share.to_string()
    }
}

/// The compute resources that an engine may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compute {
    /// The device.
    pub device: Device,
    /// Number of CPU threads.
    pub threads: usize,
    /// Limit on GPU utilization.
    pub gpu_share: Share,
    /// Whether a GPU's products read float16. By default they do on its matrix units.
    pub gpu_f16: Option<bool>,
    /// Whether a GPU may use its matrix units.
    pub matrix_units: bool,
    /// The file that caches the GPU's autotuned tile sizes.
    pub tiles: Option<PathBuf>,
}

impl Compute {
    /// The CPU with this many threads.
    pub fn cpu(threads: usize) -> Compute {
        Compute {
            device: Device::Cpu,
            threads,
            gpu_share: Share::WHOLE,
            gpu_f16: None,
            matrix_units: true,
            tiles: None,
        }
    }

    /// Checks that the selected device can train the model.
    ///
    /// # Errors
    /// Fails if a GPU was chosen, and the GPU engine does not train this kind of model.
    pub fn check(&self, shape: &Shape) -> Result<(), EngineError> {
        match &self.device {
            Device::Gpu(_) if !GpuEngine::trains(shape) => Err(EngineError::NotOnGpu { model: shape.name() }),
            _ => Ok(()),
        }
    }

    /// How a GPU would train this model at best.
    pub fn gpu_options(&self, shape: &Shape, optimizer: Optimizer) -> GpuOptions {
        let (share, f16, tiles) = (f32::from(self.gpu_share.0) / 100.0, self.gpu_f16, self.tiles.clone());
        GpuOptions { share, f16, matrix_units: self.matrix_units, tiles, ..GpuOptions::default() }
            .for_training(shape, optimizer)
    }

    /// An engine on the chosen device, for a model that may have trained token rows and a frozen base.
    pub(super) fn engine_for(
        &self,
        trained: TrainedShape,
        options: EngineOptions,
        base: Option<MappedModel>,
        budget: SharedBudget,
        fallback: &mut Fallback,
    ) -> Result<Engine, EngineError> {
        let device = self.device_for(trained.shape());
        let start = |gpu: &DetectedGpu, on: &GpuOptions| {
            let started = preparation::publishing(|report| {
                GpuEngine::start(&trained, options, on, base.as_ref(), budget, report)
            });
            let engine = started.map_err(DriverError::Failed)?;
            if gpu.is_shared && *device == Device::Auto { faster_than_the_cpu(engine) } else { Ok(engine) }
        };
        let (engine, mut refusals) = match gpu_driver::allowed(device) {
            Ok(gpus) => {
                fallback.first(&gpus, &self.gpu_options(trained.shape(), options.optimizer), |gpu, on| {
                    gpu_driver::open(gpu, on, self.dir(), || start(gpu, on))
                })
            }
            Err(DriverError::Failed(error)) => return Err(error.into()),
            Err(DriverError::Crash(reason) | DriverError::Slow(reason)) => {
                (None, vec![DriverError::Crash(reason)])
            }
        };
        match (engine, refusals.pop()) {
            (Some(engine), refusal) => {
                say(&engine, refusal);
                return Ok(engine.into());
            }
            (None, None) if *device == Device::Cpu => {}
            (None, None) if has_nvidia_device() => gpu_driver::warn_of_fallback(NO_VULKAN.into()),
            (None, None) => tracing::info!("no GPU was found; training on the CPU"),
            // The node is stopping, and closes the session in order with any engine.
            (None, Some(DriverError::Failed(EngineError::Ending))) => {}
            // A crash is no error even with `--device gpu`, since a service would otherwise restart without end.
            (None, Some(DriverError::Failed(error))) if *device != Device::Auto => return Err(error),
            (None, Some(last)) => explain("on the CPU", refusals.into_iter().chain([last])),
        }
        let mut engine = CpuEngine::new(trained, options)?;
        base.into_iter().for_each(|base| engine.map_base(base.into()));
        Ok(engine.into())
    }

    /// Steps of tabular models often take microseconds on the CPU, so they use a GPU only on request.
    pub(super) fn device_for(&self, shape: &Shape) -> &Device {
        match &self.device {
            Device::Auto if shape.text().is_none() || !GpuEngine::trains(shape) => &Device::Cpu,
            device => device,
        }
    }

    /// The data folder, which holds the tuned tile sizes.
    fn dir(&self) -> Option<&Path> {
        self.tiles.as_deref()?.parent()
    }
}

/// Most desktop CPUs have a GPU that is far slower than they are.
fn faster_than_the_cpu(mut engine: GpuEngine) -> Result<GpuEngine, DriverError<EngineError>> {
    match engine.speedup_over_cpu().map_err(DriverError::Failed)? {
        Some(speedup) if speedup < 1.0 => Err(DriverError::Slow(format!(
            "the CPU is {:.1} times as fast as {}",
            1.0 / speedup,
            engine.adapter().name
        ))),
        _ => Ok(engine),
    }
}

/// Says why training happens `place`. That is a warning, unless the GPUs are merely slow.
fn explain(place: &str, refusals: impl IntoIterator<Item = DriverError<EngineError>>) {
    let mut has_failed = false;
    let mut reasons = Vec::from_iter(refusals.into_iter().map(|refusal| {
        has_failed |= !matches!(refusal, DriverError::Slow(_));
        match refusal {
            DriverError::Crash(reason) | DriverError::Slow(reason) => reason,
            DriverError::Failed(error) => error.to_string(),
        }
    }));
    reasons.dedup();
    let text = format!("training {place}, because {}", reasons.join(". Also, "));
    if has_failed { gpu_driver::warn_of_fallback(text) } else { tracing::info!("{text}") }
}

fn say(engine: &GpuEngine, refusal: Option<DriverError<EngineError>>) {
    let bytes = engine.memory().bytes;
    let adapter = engine.adapter();
    let place = format!("on {} in {}", adapter.name, if engine.is_f16() { "float16" } else { "float32" });
    tracing::info!("training {place}, using {} MB of GPU memory", bytes.div_ceil(1_000_000));
    if refusal.is_some() {
        explain(&place, refusal);
    }
    tracing::info!("cooperative matrices: {}", engine.cooperative_matrices());
    if adapter.software {
        tracing::warn!(
            "{} is a software renderer, not a GPU; the CPU engine (--device cpu) is much faster",
            adapter.name
        );
    }
}

/// The machine's cores; at least 1.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_and_shares_are_read_back_as_they_are_written() {
        for text in ["auto", "cpu", "gpu", "gpu:1", "gpu:radeon rx"] {
            assert_eq!(text.parse::<Device>().unwrap().to_string(), text);
        }
        for wrong in ["", "gpu:", "tpu", "cpu:1"] {
            assert!(wrong.parse::<Device>().unwrap_err().contains("auto, cpu, gpu"), "{wrong}");
        }
        assert_eq!("50%".parse::<Share>().unwrap().to_string(), "50%");
        assert_eq!("50".parse::<Share>(), Ok(Share(50)));
        for wrong in ["0%", "101%", "half"] {
            assert!(wrong.parse::<Share>().is_err(), "{wrong}");
        }
    }
}
