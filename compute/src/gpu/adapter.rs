//! Lists the GPUs (wgpu's adapters) and chooses one.

use super::GpuError;
use super::cooperative::Cooperative;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

/// How much of the memory budget that the driver reports may be allocated. Beyond it, most drivers would not refuse,
/// but move buffers to the system's memory. wgpu also applies it to the staging buffer of every write, and loses the device if
/// one is refused. So only a device that tries what fits has this limit.
const BUDGET_PERCENT: u8 = 95;

/// A GPU, as the system describes it. This is unrelated to LoRA [`Adapters`](crate::Adapters).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adapter {
    /// Its number in the list, by which users select it.
    pub number: usize,
    /// The GPU's name.
    pub name: String,
    /// `vulkan`, `metal` or `dx12`.
    pub backend: String,
    /// Whether it is a software renderer, which is far slower than the CPU engine.
    pub software: bool,
}

impl fmt::Display for Adapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Adapter { number, name, backend, software } = self;
        write!(f, "{number}: {name} ({backend}{})", if *software { ", software renderer" } else { "" })
    }
}

/// A GPU with its driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetectedGpu {
    /// The GPU.
    pub adapter: Adapter,
    /// The driver's name and version, as far as the system reports them.
    pub driver: String,
    /// Whether it uses the system's memory.
    pub is_shared: bool,
    /// The bytes of its own memory, if its driver states them.
    #[serde(default)]
    pub memory: Option<u64>,
    /// Whether it has matrix units that the engine can use.
    pub has_matrix_units: bool,
}

/// Which GPU to use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AdapterChoice {
    /// The fastest kind: discrete, then integrated, then a software renderer.
    #[default]
    Best,
    /// The GPU with this number in the list.
    Number(usize),
    /// The first GPU whose name contains this text, ignoring case.
    Named(String),
}

impl FromStr for AdapterChoice {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<AdapterChoice, Self::Err> {
        Ok(text.parse().map_or_else(|_| AdapterChoice::Named(text.to_owned()), AdapterChoice::Number))
    }
}

/// All GPUs that support compute shaders, with their drivers, the fastest kind first.
#[must_use]
pub fn detect_gpus() -> Vec<DetectedGpu> {
    enumerate(false).iter().enumerate().map(describe).collect()
}

impl AdapterChoice {
    /// The one of `gpus` that this choice selects. It does not call a driver.
    ///
    /// # Errors
    /// Fails if no GPU matches.
    pub fn among<'a>(&self, gpus: &'a [DetectedGpu]) -> Result<&'a DetectedGpu, GpuError> {
        let best = gpus.first().ok_or(GpuError::NoAdapter)?;
        let (chosen, wanted) = match self {
            AdapterChoice::Best => return Ok(best),
            AdapterChoice::Number(number) => (gpus.get(*number), number.to_string()),
            AdapterChoice::Named(words) => {
                let lowercase = words.to_lowercase();
                (gpus.iter().find(|gpu| gpu.adapter.name.to_lowercase().contains(&lowercase)), words.clone())
            }
        };
        let present = gpus.iter().map(|gpu| gpu.adapter.to_string()).collect::<Vec<_>>().join(", ");
        chosen.ok_or(GpuError::Unknown { wanted, present })
    }
}

/// The adapter that was chosen, with its description.
pub(super) fn choose(choice: &AdapterChoice, has_budget: bool) -> Result<(wgpu::Adapter, Adapter), GpuError> {
    let mut all = enumerate(has_budget);
    let described: Vec<DetectedGpu> = all.iter().enumerate().map(describe).collect();
    let chosen = choice.among(&described)?.adapter.clone();
    Ok((all.swap_remove(chosen.number), chosen))
}

fn enumerate(has_budget: bool) -> Vec<wgpu::Adapter> {
    // OpenGL is excluded because its compute support is poor.
    let backends = wgpu::Backends::VULKAN | wgpu::Backends::METAL | wgpu::Backends::DX12;
    let mut flags = wgpu::InstanceFlags::default();
    // Nothing is dispatched indirectly, and every device would compile two kernels to check that.
    flags.remove(wgpu::InstanceFlags::VALIDATION_INDIRECT_CALL);
    // Older validation layers reject debug information that names WGSL as the source language.
    flags.remove(wgpu::InstanceFlags::DEBUG);
    // WSL's Vulkan driver is not certified as conformant. Like any other, it has to pass the self-test.
    let allows_any = std::env::var_os("WGPU_ALLOW_UNDERLYING_NONCOMPLIANT_ADAPTER")
        .map_or_else(|| Path::new("/dev/dxg").exists(), |value| value != "0");
    flags.set(wgpu::InstanceFlags::ALLOW_UNDERLYING_NONCOMPLIANT_ADAPTER, allows_any);
    let descriptor = wgpu::InstanceDescriptor {
        backends,
        flags,
        memory_budget_thresholds: wgpu::MemoryBudgetThresholds {
            for_resource_creation: has_budget.then_some(BUDGET_PERCENT),
            for_device_loss: None,
        },
        ..wgpu::InstanceDescriptor::new_without_display_handle()
    };
    let instance = wgpu::Instance::new(descriptor);
    let mut adapters = pollster::block_on(instance.enumerate_adapters(backends));
    adapters.sort_by_key(|adapter| rank(adapter.get_info().device_type));
    adapters
}

fn rank(kind: wgpu::DeviceType) -> u8 {
    match kind {
        wgpu::DeviceType::DiscreteGpu => 0,
        wgpu::DeviceType::IntegratedGpu => 1,
        wgpu::DeviceType::VirtualGpu => 2,
        wgpu::DeviceType::Other => 3,
        wgpu::DeviceType::Cpu => 4,
    }
}

fn describe((number, adapter): (usize, &wgpu::Adapter)) -> DetectedGpu {
    let info = adapter.get_info();
    let software = info.device_type == wgpu::DeviceType::Cpu;
    let is_shared = software || info.device_type == wgpu::DeviceType::IntegratedGpu;
    DetectedGpu {
        adapter: Adapter { number, name: info.name, backend: info.backend.to_string(), software },
        driver: format!("{} {}", info.driver, info.driver_info),
        is_shared,
        memory: own_memory(adapter).filter(|_| !is_shared),
        has_matrix_units: Cooperative::of(adapter).is_some(),
    }
}

/// The size of the largest heap on the GPU. wgpu does not report it, so Vulkan is asked, which comes first in the list.
#[cfg(any(windows, target_os = "linux"))]
fn own_memory(adapter: &wgpu::Adapter) -> Option<u64> {
    const DEVICE_LOCAL: u32 = 1;
    // SAFETY: the handles are only read, and the guard keeps them alive.
    let memory = unsafe {
        let vulkan = adapter.as_hal::<wgpu::hal::api::Vulkan>()?;
        vulkan
            .shared_instance()
            .raw_instance()
            .get_physical_device_memory_properties(vulkan.raw_physical_device())
    };
    let heaps = memory.memory_heaps.iter().take(memory.memory_heap_count as usize);
    heaps.filter(|heap| heap.flags.as_raw() & DEVICE_LOCAL != 0).map(|heap| heap.size).max()
}

#[cfg(not(any(windows, target_os = "linux")))]
fn own_memory(_: &wgpu::Adapter) -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_a_number_or_words() {
        assert_eq!("1".parse(), Ok(AdapterChoice::Number(1)));
        assert_eq!("radeon".parse(), Ok(AdapterChoice::Named("radeon".into())));
    }
}
