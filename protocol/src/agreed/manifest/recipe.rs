//! How every peer builds the model of a session that only PyTorch can fine-tune.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::check::{check_file, need};
use super::{DataFile, Manifest, ManifestError};

/// What the Python package's trainer needs beside the pretrained model. It holds numbers and tokens, and never code.
#[derive(Clone, PartialEq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recipe {
    /// The rank of the adapters, unless the whole model is trained.
    pub lora: Option<u16>,
    /// The bits of the frozen matrices, if they are quantized.
    pub base_bits: Option<u8>,
    /// The most tokens of a sequence.
    pub context: u32,
    /// The peak learning rate.
    pub learning_rate: f32,
    /// The bytes of the pretrained model's weights. A larger download is refused.
    pub model_bytes: u64,
    /// The estimated bytes of a GPU's memory that training needs.
    pub gpu_memory: u64,
    /// The tokens of a shared dataset.
    pub samples: Option<DataFile>,
}

impl Recipe {
    pub(super) fn check(&self, manifest: &Manifest) -> Result<(), ManifestError> {
        need(
            manifest.model.is_external(),
            "extensions.recipe",
            "set",
            "omitted, unless the model is external",
        )?;
        let is_shared = !manifest.data.is_private();
        let which = "set for a shared dataset, and omitted otherwise";
        need(
            self.samples.is_some() == is_shared,
            "extensions.recipe.samples",
            self.samples.is_some(),
            which,
        )?;
        self.samples.iter().try_for_each(check_file)
    }
}
