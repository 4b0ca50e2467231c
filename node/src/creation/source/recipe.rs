//! A session of a pretrained model that only PyTorch can train. The Python package reads the model and the dataset, and the session
//! gets a recipe by which every peer's trainer builds the same model.

use std::ffi::OsString;
use std::path::Path;

use driftless_compute::huggingface::{self, HuggingFaceError, Quantization};
use driftless_protocol::agreed::manifest::{Manifest, Recipe};
use driftless_runtime::engine::device::Device;
use serde::Deserialize;

use super::Source;
use super::pretrained::Pretrained;
use super::script::Script;
use crate::creation::gpu_memory::Sizes;
use crate::creation::hub::{self, Files, Hub, Name};
use crate::creation::listing::list_file;
use crate::creation::request::Request;
use crate::creation::scratch::Scratch;
use crate::creation::tuning::{EPOCHS, INSTRUCTION_EPOCHS};
use crate::error::CommandError;
use crate::pytorch::{self, Choice, EngineName, Inputs, TrainerOptions, model_flags};
use crate::terminal::files;
use crate::terminal::output::Output;

/// The sequences of a step.
const BATCH: u32 = 8;

/// What the package has prepared.
pub(crate) struct Prepared {
    recipe: Recipe,
    pub inputs: Inputs,
    /// It has the initial parameters and the tokens.
    folder: Scratch,
}

/// The package's answer.
#[derive(Deserialize)]
struct Description {
    samples: u64,
    has_answers: bool,
    /// The value of `--validation` that gives its split, unless the dataset has one of its own.
    held_out: Option<String>,
    context: u32,
    learning_rate: f32,
    #[serde(flatten)]
    sizes: Sizes,
}

/// Says how the package can train a model that the built-in engine refuses with this `error`, if it can.
pub(super) fn unsupported(error: HuggingFaceError, remedy: &str) -> CommandError {
    match error {
        HuggingFaceError::Unsupported { .. } => CommandError::Failed(format!(
            "{error}.\nIf transformers loads it as a causal language model, PyTorch can fine-tune it. For that, {remedy}"
        )),
        error => error.into(),
    }
}

/// The package's trainer, if the built-in engine does not support the model whose `settings` are in this folder.
pub(crate) async fn trainer_for(
    model: &Pretrained,
    settings: &Path,
    request: &Request,
    (engine, device): (EngineName, &Device),
) -> Result<Option<Choice>, CommandError> {
    let Err(error @ HuggingFaceError::Unsupported { .. }) = huggingface::read_shape(settings) else {
        return Ok(None);
    };
    // The trainer counts samples, and not tokens.
    let choice = if request.overrides.budget_tokens.is_some() || request.is_forever {
        Err("give the length with --epochs".into())
    } else if model.text.tokenizer.is_some() {
        Err("leave out --tokenizer".into())
    } else if request.data.is_empty() {
        Err("give --data".into())
    } else {
        pytorch::required(engine, device).await
    };
    choice.map(Some).map_err(|remedy| unsupported(error, &remedy))
}

/// Downloads the model, and turns the request into one for the package's trainer.
pub(crate) async fn adopt(
    request: &mut Request,
    (choice, device, options): (Choice, &Device, TrainerOptions),
    hub: &Hub,
    dir: &Path,
    output: Output,
) -> Result<(), CommandError> {
    let Source::Pretrained(model) = &request.source else { return Ok(()) };
    output.note("note: the built-in engine does not support this model, so all peers train it with PyTorch");
    let mut inputs = Inputs {
        model: hub.model(&model.folder, Files::ForPytorch { most: u64::MAX }).await?,
        data: std::mem::take(&mut request.data),
        columns: model.text.columns.clone(),
        validation: request.validation.as_ref().map(ToString::to_string),
    };
    let mut recipe = Recipe::default();
    (recipe.lora, recipe.base_bits) =
        (model.lora, model.quantization.map(|codes| if codes == Quantization::Int8 { 8 } else { 4 }));
    recipe.context = model.context.map_or(0, |context| context.try_into().unwrap_or(u32::MAX));
    recipe.learning_rate = request.overrides.learning_rate.take().unwrap_or(0.0);

    let home = driftless_runtime::store::Folder::create(dir)?;
    let folder = Scratch::create(home.path())?;
    let mut arguments: Vec<OsString> =
        vec!["describe".into(), "--dir".into(), dir.into(), "--out".into(), folder.path().into()];
    arguments.extend(model_flags(&recipe).into_iter().chain(inputs.flags()));
    arguments.extend(request.sites.are_private.then(|| "--private".into()));
    arguments.extend(choice.device_flag(device).into_iter().chain(options.flags()));
    let found: Description =
        choice.package.ask(&arguments, |line| output.note(line)).await.map_err(CommandError::Failed)?;

    (recipe.context, recipe.learning_rate) = (found.context, found.learning_rate);
    (recipe.model_bytes, recipe.gpu_memory) =
        (hub::weight_bytes(&inputs.model).unwrap_or(0), found.sizes.need(found.context));
    if let (None, Some(held_out)) = (&request.validation, found.held_out) {
        request.validation = held_out.parse().ok();
    }
    if !request.sites.are_private {
        inputs = Inputs { model: inputs.model, ..Inputs::default() };
    } else if let Some(path) = inputs.validation.as_mut().filter(|value| Path::new(value).exists()) {
        *path = std::path::absolute(&path).map_err(files::failed(dir))?.display().to_string();
    }
    request.epochs.get_or_insert(if found.has_answers { INSTRUCTION_EPOCHS } else { EPOCHS });
    request.overrides.batch.get_or_insert(BATCH);
    request.source = Source::Script(Script {
        tensors: folder.path().join("tensors.safetensors"),
        samples: found.samples,
        group_size: 1,
        corrects_drift: true,
        scales_rates: true,
        recipe: Some(Box::new(Prepared { recipe, inputs, folder })),
        ..Script::default()
    });
    Ok(())
}

impl Prepared {
    /// Sets the manifest's extensions, and moves the tokens of a shared dataset to the `scratch` folder.
    pub(super) fn extend(
        &self,
        manifest: &mut Manifest,
        is_private: bool,
        scratch: &Path,
    ) -> Result<(), CommandError> {
        let mut recipe = self.recipe.clone();
        if !is_private {
            let path = self.folder.path().join("samples.safetensors");
            let file = list_file(&path)?;
            std::fs::rename(&path, scratch.join(file.root.to_string())).map_err(files::failed(&path))?;
            recipe.samples = Some(file);
        }
        (manifest.recipe, manifest.hub_model) = (Some(recipe), Name::pinned_model(&self.inputs.model));
        Ok(())
    }
}
