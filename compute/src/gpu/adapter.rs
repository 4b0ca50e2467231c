//! Lists the GPUs (wgpu's adapters) and chooses one.

use super::GpuError;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

/// How much of the memory budget that the driver reports may be allocated. Beyond it, most drivers would not refuse,
/// but move buffers to the system's memory. wgpu also applies it to the staging buffer of every write, and loses the device if
/// one is refused. So only a device that tries what fits has this limit.
const BUDGET_PERCENT: u8 = 95;

/// A GPU, as the system describes it. This is unrelated to LoRA [`Adapters`](crate::Adapters).
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// All GPUs that support compute shaders, the fastest kind first.
#[must_use]
pub fn adapters() -> Vec<Adapter> {
    enumerate(false).iter().enumerate().map(|(number, adapter)| describe(number, adapter)).collect()
}

impl AdapterChoice {
    /// The GPU that this choice selects.
    ///
    /// # Errors
    /// Fails if no GPU matches.
    pub fn find(&self) -> Result<Adapter, GpuError> {
        Ok(choose(self, false)?.1)
    }
}

/// The adapter that was chosen, with its description.
pub(super) fn choose(choice: &AdapterChoice, has_budget: bool) -> Result<(wgpu::Adapter, Adapter), GpuError> {
    let all = enumerate(has_budget);
    let described: Vec<Adapter> =
        all.iter().enumerate().map(|(number, adapter)| describe(number, adapter)).collect();
    let place = match choice {
        AdapterChoice::Best => Some(0),
        AdapterChoice::Number(number) => Some(*number),
        AdapterChoice::Named(words) => {
            let words = words.to_lowercase();
            described.iter().position(|adapter| adapter.name.to_lowercase().contains(&words))
        }
    };
    if described.is_empty() {
        return Err(GpuError::NoAdapter);
    }
    let chosen = place.and_then(|place| all.into_iter().zip(described.clone()).nth(place));
    chosen.ok_or_else(|| GpuError::Unknown {
        wanted: match choice {
            AdapterChoice::Named(words) => words.clone(),
            AdapterChoice::Number(number) => number.to_string(),
            AdapterChoice::Best => String::new(),
        },
        present: described.iter().map(Adapter::to_string).collect::<Vec<_>>().join(", "),
    })
}

fn enumerate(has_budget: bool) -> Vec<wgpu::Adapter> {
    // OpenGL is excluded because its compute support is poor.
    let backends = wgpu::Backends::VULKAN | wgpu::Backends::METAL | wgpu::Backends::DX12;
    // WSL's Vulkan driver is not certified as conformant. Like any other, it has to pass the self-test.
    let mut flags = wgpu::InstanceFlags::default();
    flags.set(wgpu::InstanceFlags::ALLOW_UNDERLYING_NONCOMPLIANT_ADAPTER, Path::new("/dev/dxg").exists());
    let descriptor = wgpu::InstanceDescriptor {
        backends,
        flags: flags.with_env(),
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

fn describe(number: usize, adapter: &wgpu::Adapter) -> Adapter {
    let info = adapter.get_info();
    Adapter {
        number,
        name: info.name,
        backend: info.backend.to_string(),
        software: info.device_type == wgpu::DeviceType::Cpu,
    }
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
