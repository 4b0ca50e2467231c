//! A pretrained model from a folder or from the Hugging Face Hub, and the files that joining peers need for it.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_compute::huggingface::{self, Companions, Imported, MappedModel, PeftAdapter, Quantization};
use driftless_compute::{Shape, Tokenizer};
use driftless_protocol::agreed::manifest::{Manifest, Preset};
use driftless_protocol::planner;

use super::new_tokens::NewTokens;
use super::texts::TextOptions;
use super::{adapter, recipe};
use crate::creation::config::{self, TermsError};
use crate::creation::fine_tuning::{FineTuning, check_loadable};
use crate::creation::hub::{Files, Hub};
use crate::creation::listing::list_file;
use crate::creation::request::{Creator, Request};
use crate::creation::tuning;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::memory;
use driftless_runtime::session::node::SessionFiles;

const COPIES: &str = "model-files.json";

/// A pretrained model, and how it is fine-tuned.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pretrained {
    /// The model's folder, or its name on the Hub until it is fetched.
    pub folder: PathBuf,
    pub context: Option<usize>,
    /// The rank of the LoRA adapters.
    pub lora: Option<u16>,
    pub quantization: Option<Quantization>,
    pub text: TextOptions,
    /// The adapter to continue, once it is fetched. `folder` is its base model then.
    pub adapter: Option<Arc<PeftAdapter>>,
}

/// A loaded model, and the files that joining peers need for it.
pub(super) struct Weights {
    /// The shape of the trained model.
    pub shape: Shape,
    /// The initial parameters; `None` with LoRA.
    pub parameters: Option<Vec<f32>>,
    pub tokenizer: Option<PathBuf>,
    pub files: SessionFiles,
    new_tokens: NewTokens,
}

impl Pretrained {
    /// Downloads these `files` if the model is on the Hub, and returns it with its folder.
    pub(crate) async fn fetch(&self, files: Files, hub: &Hub) -> Result<Pretrained, CommandError> {
        let (mut model, mut folder) = (self.clone(), hub.model(&self.folder, Files::Settings).await?);
        if adapter::is_alone_in(&folder) {
            model = adapter::with_base(model, &folder)?;
            folder = hub.model(&model.folder, Files::Settings).await?;
        }
        huggingface::read_shape(&folder)
            .map_err(|error| recipe::unsupported(error, "use `driftless new`"))?;
        let folder = if files == Files::All { hub.model(&model.folder, files).await? } else { folder };
        Ok(Pretrained { folder, ..model })
    }

    /// What is trained, as far as the model's configuration tells.
    pub(crate) fn tuning(&self) -> Result<FineTuning, CommandError> {
        self.applied_to(huggingface::read_shape(&self.folder)?)
    }

    fn applied_to(&self, shape: Shape) -> Result<FineTuning, CommandError> {
        FineTuning::new(shape, self.context, self.lora, self.quantization)
    }

    /// Refuses a model that cannot be trained here, or only loaded unless it `will_run`, from its configuration alone. Without
    /// `--context` it must not fit even on the shortest sequences, because the dataset may shorten them.
    pub(crate) fn check_memory(&self, request: &Request, will_run: bool) -> Result<(), CommandError> {
        let asked = self.tuning()?;
        let memory = |tuned: FineTuning| {
            let draft = tuned.draft(request.overrides)?;
            Ok::<_, CommandError>(planner::memory(&draft, request.peers.count(), 1))
        };
        if let Some(total) = memory::total().filter(|_| will_run)
            && memory(asked.with_window(self.context.unwrap_or(1)))?.held() > total
        {
            let (needed, available) = (bytes(memory(asked)?.total()), bytes(total));
            let near = asked.nearest(|near| memory(near).is_ok_and(|memory| memory.total() <= total));
            return Err(CommandError::Failed(format!(
                "this session does not fit: it needs about {needed} of memory, but this machine has {available}. {near}"
            )));
        }
        if self.lora.is_some() { Ok(()) } else { check_loadable(&asked.shape.into()) }
    }

    /// Resizes the embeddings for the tokenizer, and writes the files that all peers need.
    pub(super) fn load(&self, request: &Request, creator: Creator<'_>) -> Result<Weights, CommandError> {
        let (from, Creator { scratch, output, will_run, .. }) = (&self.folder, creator);
        self.check_memory(request, will_run)?;
        let model = MappedModel::of_folder(from)?;
        let given = self.text.tokenizer.as_deref();
        let own = given.map(|_| from.join("tokenizer.json")).filter(|own| Some(own.as_path()) != given);
        let (tokenizer, companions) = text_files(from, given, scratch, output)?;
        let added = match &tokenizer {
            Some(tokenizer) => added_tokens(tokenizer, own.as_deref(), model.shape(), output)?,
            None => 0..0,
        };
        let base = self.lora.map(|_| scratch.join("model.safetensors"));
        let (shape, parameters, new_tokens) = match &base {
            Some(base) => {
                let saved = model.save_base(base, added.end, self.quantization)?;
                let found = tokenizer
                    .as_deref()
                    .map(|tokenizer| NewTokens::of(&saved, added, tokenizer, companions.as_deref()));
                let adapted = self.adapter.iter().flat_map(|adapter| adapter.tokens());
                (*saved.shape(), None, found.transpose()?.unwrap_or_default().and(adapted))
            }
            None => {
                let whole =
                    Imported { shape: *model.shape(), parameters: model.parameters()?, tokenizer: None };
                let Imported { shape, parameters, .. } = whole.with_tokens(added.end);
                (shape, Some(parameters), NewTokens::default())
            }
        };
        let shape = self.applied_to(shape)?.shape.into();
        let files = SessionFiles { companions, base, ..SessionFiles::default() };
        Ok(Weights { shape, parameters, tokenizer, files, new_tokens })
    }
}

impl Weights {
    /// The default configuration for fine-tuning this model. With conversations, the model's settings are also updated
    /// to say that it learns to end its answers.
    pub(super) fn preset(&self, has_conversations: bool, output: Output) -> Result<Preset, CommandError> {
        if let Some(path) = self.files.companions.as_deref().filter(|_| has_conversations) {
            let mut companions = Companions::load(path)?;
            companions.set_learns_answers();
            companions.save(path)?;
        }
        let preset = tuning::preset(config::preset_of(&self.shape)?);
        Ok(Preset { model: self.new_tokens.train(preset.model, has_conversations, output), ..preset })
    }
}

/// The tokenizer of the model (or the `given` one) as `transformers` would load it, and a file with its token and chat template
/// settings for joining peers.
pub(crate) fn text_files(
    from: &Path,
    given: Option<&Path>,
    scratch: &Path,
    output: Output,
) -> Result<(Option<PathBuf>, Option<PathBuf>), CommandError> {
    let known = Companions::of_folder(from)?;
    let (mut tokenizer, mut known) = match given {
        Some(given) => (Some(given.to_owned()), known.with_tokenizer(given)?),
        None => (huggingface::find_tokenizer(from, scratch)?, known),
    };
    known.warnings().for_each(|warning| output.note(&warning));
    refuse_adapter(from)?;
    if let Some(original) = &mut tokenizer {
        let (loaded, warnings) = huggingface::as_in_transformers(original, from, &known, scratch)?;
        warnings.iter().for_each(|warning| output.note(warning));
        if loaded != *original {
            known.set_exported_tokenizer(&std::mem::replace(original, loaded));
        }
    }
    if known.is_empty() {
        return Ok((tokenizer, None));
    }
    let path = scratch.join("model-settings.json");
    known.save(&path)?;
    known.save_copies(&scratch.join(COPIES))?;
    Ok((tokenizer, Some(path)))
}

/// Refuses a model's folder that also has an adapter.
pub(crate) fn refuse_adapter(model: &Path) -> Result<(), CommandError> {
    if !model.join("adapter_config.json").exists() {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "{} also has a PEFT adapter, which transformers would apply and Driftless does not; merge it into the model first, or \
         remove its files",
        model.display()
    )))
}

/// Names the vocabularies and licences that [`text_files`] has written, if there are any.
pub(super) fn add_copies(manifest: &mut Manifest, scratch: &Path) -> Result<(), CommandError> {
    let path = scratch.join(COPIES);
    if path.is_file() {
        let file = list_file(&path)?;
        let renamed = scratch.join(file.root.to_string());
        std::fs::rename(&path, renamed).map_err(|source| CommandError::File { path, source })?;
        manifest.copied_files = Some(file);
    }
    Ok(())
}

/// The tokens of `tokenizer` that the model or its `own` tokenizer lacks. Some may already have unused rows. The range ends
/// at the tokenizer's size.
fn added_tokens(
    tokenizer: &Path,
    own: Option<&Path>,
    model: &Shape,
    output: Output,
) -> Result<Range<usize>, CommandError> {
    let size = |path: &Path| Tokenizer::load(path).map(|tokenizer| tokenizer.vocabulary());
    let tokens = size(tokenizer).map_err(TermsError::from)?;
    let known = model.text().map_or(0, |text| text.vocabulary);
    if tokens > known {
        let added = tokens - known;
        output.note(&format!(
            "note: the tokenizer has {added} more tokens than the model; embeddings are added for them and \
             trained"
        ));
    }
    let own = own.and_then(|own| size(own).ok());
    Ok(own.unwrap_or(known).min(known)..tokens)
}
