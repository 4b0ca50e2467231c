//! The GPU memory that a language model's session needs, and which GPUs have it. These are estimates from the manifest alone.

use driftless_compute::huggingface::Quantization;
use driftless_compute::{GpuEngine, SharedBudget};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::model::Family;
use driftless_runtime::engine::device::Compute;
use driftless_runtime::engine::{gpu_driver, options_of, trained_shape_of};
use serde::Serialize;

use super::original;
use crate::pytorch::{Choice, suits_both};
use driftless_protocol::basics::quantity::bytes;

/// The usual sizes of GPUs, in GiB.
const GPU_SIZES: [u64; 9] = [4, 6, 8, 12, 16, 24, 32, 48, 80];
/// A driver keeps about a twentieth of them.
const USABLE: f64 = 0.95;
/// CUDA's own context and kernels.
const CONTEXT: u64 = 500_000_000;
/// A model with fewer parameters fits every GPU, so it is counted only on a machine that may have one.
const SMALL: u64 = 10_000_000;

/// The least bytes with each engine, which then recomputes activations. `None` if that engine cannot train the session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct GpuNeed {
    pub built_in: Option<u64>,
    pub pytorch: Option<u64>,
}

/// What decides PyTorch's need.
#[derive(Debug, Clone, Copy, serde::Deserialize)]
pub(crate) struct Sizes {
    pub frozen_bytes: u64,
    pub trained: u64,
    pub layers: u64,
    pub width: u64,
    pub hidden: u64,
}

impl Sizes {
    /// A trained value has a gradient and two moments. A pass keeps the input of every block, and the rest of one.
    pub(crate) fn need(self, context: u32) -> u64 {
        let Sizes { frozen_bytes, trained, layers, width, hidden } = self;
        let pass = ((4 * layers + 64) * width + 16 * hidden).saturating_mul(context.into());
        [frozen_bytes, trained.saturating_mul(16), pass].into_iter().fold(CONTEXT, u64::saturating_add)
    }
}

fn fits(need: u64, memory: u64) -> bool {
    need as f64 <= USABLE * memory as f64
}

impl GpuNeed {
    pub(crate) fn of(manifest: &Manifest, f16: bool) -> GpuNeed {
        GpuNeed::with_base(manifest, f16, manifest.origin.base().map(|file| file.length))
    }

    fn with_base(manifest: &Manifest, f16: bool, base: Option<u64>) -> GpuNeed {
        let Some(model) = manifest.model.language() else {
            return GpuNeed {
                built_in: None,
                pytorch: manifest.recipe.as_ref().map(|recipe| recipe.gpu_memory),
            };
        };
        let [layers, width, hidden] = match model.family {
            Family::Gpt(shape) => [shape.layers.into(), shape.width.into(), 4 * u64::from(shape.width)],
            Family::Decoder(shape) => [shape.layers.into(), shape.width.into(), shape.hidden.into()],
        };
        let (parameters, context) = (model.family.parameters(), manifest.model.context());
        // Counting the buffers of a model that no GPU holds could take long.
        let is_huge = layers > 256 || parameters > 1 << 38 || context > 1 << 17;
        if is_huge || (parameters < SMALL && !gpu_driver::may_have_gpu()) {
            return GpuNeed::default();
        }
        let (trained, options) = (trained_shape_of(&manifest.model), options_of(manifest, 1));
        let built_in = GpuEngine::estimate_shared(&trained, options, f16, base, SharedBudget::UNLIMITED);
        let sizes = Sizes {
            frozen_bytes: base.unwrap_or(0),
            trained: manifest.model.parameters(),
            layers,
            width,
            hidden,
        };
        GpuNeed {
            built_in: built_in.ok().map(|memory| memory.least),
            pytorch: suits_both(manifest).then(|| sizes.need(context)),
        }
    }

    /// Such as "10.0 GB, or about 9.3 GB with PyTorch".
    pub(crate) fn text(self) -> Option<String> {
        match (self.built_in.map(bytes), self.pytorch.map(bytes)) {
            (Some(built_in), Some(pytorch)) => Some(format!("{built_in}, or about {pytorch} with PyTorch")),
            (built_in, pytorch) => {
                built_in.or(pytorch.map(|pytorch| format!("about {pytorch} with PyTorch")))
            }
        }
    }

    /// The largest usual GPU, in GiB, that is too small for the built-in engine if that can train the session, or else for PyTorch.
    fn excluded(self) -> Option<u64> {
        let need = self.built_in.or(self.pytorch)?;
        GPU_SIZES.into_iter().rfind(|size| !fits(need, size << 30))
    }

    /// A warning if this machine's GPU is too small for the engine that it would use.
    pub(crate) fn shortage(self, compute: &Compute, pytorch: Option<Choice>) -> Option<String> {
        let (need, name, memory, result) = match pytorch {
            Some(choice) => {
                let gpu = choice.package.gpu.as_ref().filter(|_| !choice.is_on_cpu)?;
                (self.pytorch?, gpu.name.clone(), gpu.memory?, "PyTorch will probably run out of memory")
            }
            None => {
                let (need, gpu) = (self.built_in?, gpu_driver::find(&compute.device).ok()??);
                (need, gpu.adapter.name, gpu.memory?, "only the CPU can train here, which is far slower")
            }
        };
        (!fits(need, memory)).then(|| {
            format!(
                "warning: the GPU {name} has {}, but this session needs {}, so {result}",
                bytes(memory),
                bytes(need)
            )
        })
    }
}

/// Tells a creator which GPUs are too small for her session, and which flags would include more. `None` if all are large enough.
pub(crate) fn for_creator(manifest: &Manifest, need: GpuNeed) -> Option<String> {
    let excluded = need.excluded()?;
    let (recipe, base) = (manifest.recipe.as_ref(), manifest.origin.base().map(|file| file.length));
    let quantized =
        base.and(original::shape(manifest)).map(|shape| Quantization::Nf4.base_bytes(&shape) as u64);
    let smaller = quantized.filter(|bytes| Some(*bytes) < base.map(|base| base / 10 * 9));
    let remedy =
        match (smaller.and_then(|bytes| GpuNeed::with_base(manifest, false, Some(bytes)).text()), recipe) {
            (Some(need), _) => format!("With --base-bits 4 it needs {need}"),
            (_, Some(recipe)) if recipe.base_bits != Some(4) => {
                "It needs less with --lora --base-bits 4".into()
            }
            (_, None) if base.is_none() && manifest.tokenizer.is_some() && !manifest.origin.is_seed() => {
                "It needs less with --lora".into()
            }
            _ => "It needs less with a shorter context".into(),
        };
    Some(format!(
        "note: a GPU needs {}, so those with {excluded} GB or less cannot train. {remedy}",
        need.text()?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Llama 3.1 8B in 4 bits with adapters of rank 16: 6.0 GB of base, 0.7 for the adapters and 2.1 for a pass.
    #[test]
    fn pytorch_needs_its_tensors_and_its_context() {
        let sizes = Sizes {
            frozen_bytes: 6_000_000_000,
            trained: 41_943_040,
            layers: 32,
            width: 4096,
            hidden: 14_336,
        };
        assert_eq!(sizes.need(2048) / 100_000_000, 92);
    }

    #[test]
    fn the_largest_excluded_gpu_leaves_room_for_its_driver() {
        let excluded =
            |gigabytes: f64| GpuNeed { built_in: Some((gigabytes * 1e9) as u64), pytorch: None }.excluded();
        assert_eq!([1.0, 8.0, 8.4, 20.0].map(excluded), [None, Some(6), Some(8), Some(16)]);
    }
}
