//! `new --from`: starts a session from a pretrained model or from another session's state.

use std::ops::Range;
use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{self, Companions, Imported, MappedModel, Quantization};
use driftless_compute::{Shape, Tokenizer};
use driftless_protocol::agreed::manifest::{Manifest, Preset};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::model::Model;
use driftless_protocol::planner;

use super::NewArguments;
use super::founding::{admission, committee, method, overrides, pacing};
use super::new_tokens::NewTokens;
use crate::cli::commands::import::check_loadable;
use crate::cli::commands::pretrained::FineTuning;
use crate::cli::commands::verify::with_progress;
use crate::cli::hub::{self, Files};
use crate::creation::config::{self, NewSession, Overrides, TermsError};
use crate::creation::successor::{self, SuccessionOptions};
use crate::creation::tuning;
use crate::engine::total_memory;
use crate::error::CommandError;
use crate::offline;
use crate::session::node::SessionFiles;
use crate::store::{Folder, SessionFolder};
use crate::terminal::output::{Output, bytes};
use crate::terminal::report::ParentState;

/// What a session starts from.
pub(super) enum Source {
    /// A pretrained model.
    Model(Box<MappedModel>),
    /// Another session's newest state.
    Session(SessionFolder),
}

/// Downloads the model if `--from` names one on the Hugging Face Hub, and returns options that name its folder.
pub(super) async fn download(
    options: NewArguments,
    quantization: Option<Quantization>,
    dir: &Path,
    output: Output,
) -> Result<NewArguments, CommandError> {
    let is_session = |name: &str| offline::find(dir, Some(name)).is_ok();
    let from =
        options.from.as_deref().filter(|from| hub::model_name(from).is_some_and(|name| !is_session(name)));
    let Some(from) = from else { return Ok(options) };
    check_memory(&hub::model_folder(from, Files::Settings, output).await?, &options, quantization)?;
    Ok(NewArguments { from: Some(hub::model_folder(from, Files::All, output).await?), ..options })
}

/// Resolves the value of `--from`. A folder that is neither a session folder nor a data folder is a model.
pub(super) fn source(
    from: &Path,
    options: &NewArguments,
    quantization: Option<Quantization>,
    folder: &Folder,
) -> Result<Source, CommandError> {
    let is_gguf = from.is_file() && from.extension() == Some("gguf".as_ref());
    let is_model =
        is_gguf || (from.is_dir() && !from.join("chain").is_dir() && !from.join("sessions").is_dir());
    match from.to_str() {
        Some(text) if !is_model => match offline::find(folder.path(), Some(text)) {
            Err(error) if !from.exists() => {
                Err(CommandError::Failed(format!("--from {text:?}: there is no such folder, and {error}")))
            }
            Ok(parent) if parent.manifest().is_ok_and(|signed| signed.manifest().model.is_external()) => {
                Err(CommandError::Failed(format!(
                    "--from {text:?}: a script trains this session's model. To continue, load the output of `driftless \
                     export` into the model and call `driftless.create` again"
                )))
            }
            found => Ok(Source::Session(found?)),
        },
        _ => {
            check_memory(from, options, quantization)?;
            Ok(Source::Model(MappedModel::of_folder(from)?.into()))
        }
    }
}

/// Refuses a model that cannot be trained here, from its configuration alone. Without `--context` it must not fit even on
/// the shortest sequences, because the dataset may shorten them.
fn check_memory(
    from: &Path,
    options: &NewArguments,
    quantization: Option<Quantization>,
) -> Result<(), CommandError> {
    let shape = huggingface::read_shape(from)?;
    let asked = FineTuning::new(shape, options.context, options.lora, quantization)?;
    let memory = |tuned: FineTuning| {
        let method = Some(method(options, &config::preset_of(&tuned.shape.into())?.model));
        Ok::<_, CommandError>(planner::memory(
            &tuned.draft(Overrides { method, ..overrides(options) })?,
            options.peers,
            1,
        ))
    };
    if let Some(total) = total_memory().filter(|_| !options.print_manifest)
        && memory(asked.with_window(options.context.unwrap_or(1)))?.held() > total
    {
        let (needed, available) = (bytes(memory(asked)?.total()), bytes(total));
        let near = asked.nearest(|near| memory(near).is_ok_and(|memory| memory.total() <= total));
        return Err(CommandError::Failed(format!(
            "this session does not fit: it needs about {needed} of memory, but this machine has {available}. {near}"
        )));
    }
    if options.lora.is_some() { Ok(()) } else { check_loadable(&shape) }
}

/// A pretrained model, and the files that joining peers need for it.
pub(super) struct Beginning {
    /// The shape of the trained model.
    pub shape: Shape,
    /// The initial parameters; `None` with LoRA.
    pub parameters: Option<Vec<f32>>,
    pub tokenizer: Option<PathBuf>,
    pub files: SessionFiles,
    new_tokens: NewTokens,
}

/// Resizes the embeddings for the tokenizer, and writes the files that all peers need.
pub(super) fn beginning(
    from: &Path,
    model: MappedModel,
    options: &NewArguments,
    quantization: Option<Quantization>,
    scratch: &Path,
    output: Output,
) -> Result<Beginning, CommandError> {
    let (tokenizer, own) = match &options.tokenizer {
        Some(other) => (Some(other.clone()), Some(from.join("tokenizer.json")).filter(|own| own != other)),
        None => (huggingface::find_tokenizer(from, scratch)?, None),
    };
    let added = match &tokenizer {
        Some(tokenizer) => added_tokens(tokenizer, own.as_deref(), model.shape(), output)?,
        None => 0..0,
    };
    let companions = companions(from, options.tokenizer.as_deref(), scratch)?;
    let base = options.lora.map(|_| scratch.join("model.safetensors"));
    let (shape, parameters, new_tokens) = match &base {
        Some(base) => {
            let saved = model.save_base(base, added.end, quantization)?;
            let found = tokenizer
                .as_deref()
                .map(|tokenizer| NewTokens::of(&saved, added, tokenizer, companions.as_deref()));
            (*saved.shape(), None, found.transpose()?.unwrap_or_default())
        }
        None => {
            let whole = Imported { shape: *model.shape(), parameters: model.parameters()?, tokenizer: None };
            let Imported { shape, parameters, .. } = whole.with_tokens(added.end);
            (shape, Some(parameters), NewTokens::default())
        }
    };
    let shape = FineTuning::new(shape, options.context, options.lora, quantization)?.shape.into();
    let files = SessionFiles { companions, base, ..SessionFiles::default() };
    Ok(Beginning { shape, parameters, tokenizer, files, new_tokens })
}

impl Beginning {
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

/// Writes the token and chat template settings of the model (or of another tokenizer) to a file for joining
/// peers.
pub(crate) fn companions(
    from: &Path,
    tokenizer: Option<&Path>,
    scratch: &Path,
) -> Result<Option<PathBuf>, CommandError> {
    let known = Companions::of_folder(from)?;
    let known = match tokenizer {
        Some(tokenizer) => known.with_tokenizer(tokenizer)?,
        None => known,
    };
    if known.is_empty() {
        return Ok(None);
    }
    let path = scratch.join("model-settings.json");
    known.save(&path)?;
    Ok(Some(path))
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

/// Verifies the parent session's folder and creates a session from its state.
pub(super) fn create(
    parent: &SessionFolder,
    options: &NewArguments,
    signer: &Signer,
    output: Output,
) -> Result<NewSession, CommandError> {
    let model_alone = options.lora.map(|_| "--lora").or(options.context.map(|_| "--context"));
    if let Some(option) = options.method.map(|_| "--method").or(model_alone) {
        let reason =
            format!("{option} cannot be used here, because the session given with --from determines it");
        return Err(CommandError::Usage(reason));
    }
    let model = options.model.as_deref().map(Model::named).transpose();
    let requested = SuccessionOptions {
        name: options.name.clone(),
        model: model.map_err(|error| CommandError::Usage(error.to_string()))?,
        data: options.data.clone(),
        tokenizer: options.tokenizer.clone(),
        overrides: overrides(options),
        committee: committee(&options.committee, signer.key())?,
        admission: admission(options, signer),
        combine: options.combine,
        pacing: pacing(options),
        stop_at: options.stop_at,
    };
    let parent = with_progress(output, |on_progress| successor::read_parent(parent, on_progress))?;
    if parent.missing > 0 {
        output.note(&format!(
            "note: the last {} blocks are ignored because their contributions are not stored in the folder",
            parent.missing
        ));
    }
    let founding = successor::create(&parent, &requested, signer)?;
    warn_of_budget(founding.manifest.manifest(), output);
    Ok(founding)
}

/// The folder of the session that `manifest` continues, if it continues one.
pub(super) fn parent_folder(
    options: &NewArguments,
    manifest: &Manifest,
    folder: &Folder,
) -> Result<Option<SessionFolder>, CommandError> {
    let from = options.from.as_deref().and_then(Path::to_str).filter(|_| manifest.origin.parent().is_some());
    Ok(from.map(|from| offline::find(folder.path(), Some(from))).transpose()?)
}

/// The parent state that a manifest records.
pub(super) fn parent_of(manifest: &Manifest) -> Option<ParentState> {
    let parent = manifest.origin.parent()?;
    Some(ParentState {
        session: parent.session,
        height: parent.height,
        digest: parent.digest,
        tokens: parent.tokens,
    })
}

/// Warns if the learning rate schedule has already ended.
fn warn_of_budget(manifest: &Manifest, output: Output) {
    let (counted, budget) = (manifest.origin.progress().tokens, manifest.training.budget_tokens);
    if counted >= budget {
        output.note(&format!(
            "note: {counted} tokens have been trained on and the learning rate schedule ends at {budget}, \
             so the learning rate stays at its minimum. Use --tokens to extend the schedule"
        ));
    }
}
