//! `new --from`: starts a session from a pretrained model or from another session's state.

use std::ops::Range;
use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{self, Companions, Imported};
use driftless_compute::{Adapters, LanguageShape, Shape, Tokenizer};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, Manifest, Preset};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::model::Model;

use super::NewArguments;
use super::founding::{admission, committee, method, overrides, pacing};
use super::new_tokens::NewTokens;
use crate::cli::commands::import::check_loadable;
use crate::cli::commands::verify::with_progress;
use crate::cli::error::CommandError;
use crate::cli::hub::{self, Files};
use crate::cli::output::Output;
use crate::cli::report::ParentState;
use crate::engine::check_size;
use crate::founding::terms::{self, Founding, Overrides, TermsError};
use crate::founding::{FoundingFiles, tuning};
use crate::offline;
use crate::store::{Folder, SessionFolder};
use crate::succession::{self, Wishes};

/// What a session starts from.
pub(super) enum Source {
    /// A pretrained model.
    Model(Imported),
    /// Another session's newest state.
    Session(SessionFolder),
}

/// Downloads the model if `--from` names one on the Hugging Face Hub, and returns options that name its folder.
pub(super) async fn download(
    options: NewArguments,
    dir: &Path,
    output: Output,
) -> Result<NewArguments, CommandError> {
    let is_session = |name: &str| offline::find(dir, Some(name)).is_ok();
    let from =
        options.from.as_deref().filter(|from| hub::model_name(from).is_some_and(|name| !is_session(name)));
    let Some(from) = from else { return Ok(options) };
    check_memory(&hub::model_folder(from, Files::Settings, output).await?, &options)?;
    Ok(NewArguments { from: Some(hub::model_folder(from, Files::All, output).await?), ..options })
}

/// Resolves the value of `--from`. A folder that is neither a session folder nor a data folder is a model.
pub(super) fn source(
    from: &Path,
    options: &NewArguments,
    folder: &Folder,
    scratch: &Path,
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
            check_memory(from, options)?;
            let model = huggingface::import(from)?;
            Ok(Source::Model(if options.tokenizer.is_some() {
                model
            } else {
                model.with_vocabulary(from, scratch)?
            }))
        }
    }
}

/// Refuses a model that cannot be trained here even on the shortest sequences, from its configuration alone.
fn check_memory(from: &Path, options: &NewArguments) -> Result<(), CommandError> {
    let shape = huggingface::read_shape(from)?;
    if let Some(language) = shape.language().filter(|_| !options.print_manifest) {
        let smallest = LanguageShape { window: 1, adapters: adapters(options), ..language };
        let preset = tuning::preset(terms::preset_of(&smallest.into())?);
        let requested = Overrides { method: Some(method(options, &preset.model)), ..Overrides::default() };
        let committee = Committee::Elected { founder: Default::default() };
        let manifest =
            tuning::apply(requested, preset)?.manifest(committee, Data::Private { max_tokens_per_slot: 1 });
        check_size(&manifest)
            .map_err(|error| CommandError::Failed(format!("this session does not fit: {error}")))?;
    }
    check_loadable(&shape)
}

fn adapters(options: &NewArguments) -> Option<Adapters> {
    options.lora.map(|rank| Adapters { rank: rank.into(), alpha: 2 * usize::from(rank) })
}

/// A pretrained model, and the files that joining peers need for it.
pub(super) struct Beginning {
    /// The shape of the trained model.
    pub shape: Shape,
    /// The initial parameters; `None` with LoRA.
    pub parameters: Option<Vec<f32>>,
    pub tokenizer: Option<PathBuf>,
    pub files: FoundingFiles,
    new_tokens: NewTokens,
}

/// Resizes the embeddings for the tokenizer, and writes the files that all peers need.
pub(super) fn beginning(
    from: &Path,
    model: Imported,
    options: &NewArguments,
    scratch: &Path,
    output: Output,
) -> Result<Beginning, CommandError> {
    let tokenizer = options.tokenizer.clone().or_else(|| model.tokenizer.clone());
    let (model, added) = match &tokenizer {
        Some(tokenizer) => with_room_for(tokenizer, model, output)?,
        None => (model, 0..0),
    };
    let companions = companions(from, options.tokenizer.as_deref(), scratch)?;
    let new_tokens = match tokenizer.as_deref().filter(|_| options.lora.is_some()) {
        Some(tokenizer) => NewTokens::of(&model, added, tokenizer, companions.as_deref())?,
        None => NewTokens::default(),
    };
    let Imported { shape, parameters, .. } = match options.context {
        Some(context) => {
            model.with_context(context).map_err(|error| CommandError::Usage(format!("--context: {error}")))?
        }
        None => model,
    };
    let files = FoundingFiles { companions, ..FoundingFiles::default() };
    let (adapters @ Some(_), Some(language)) = (adapters(options), shape.language()) else {
        return Ok(Beginning { shape, parameters: Some(parameters), tokenizer, files, new_tokens });
    };
    let base = scratch.join("model.safetensors");
    huggingface::save_weights(&base, &shape, &parameters)?;
    let (shape, files) =
        (Shape::from(LanguageShape { adapters, ..language }), FoundingFiles { base: Some(base), ..files });
    Ok(Beginning { shape, parameters: None, tokenizer, files, new_tokens })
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
        let preset = tuning::preset(terms::preset_of(&self.shape)?);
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

/// Extends the model to the tokenizer's vocabulary. Also returns the tokens that the model's own tokenizer lacks, some
/// of which may already have unused rows.
fn with_room_for(
    tokenizer: &Path,
    model: Imported,
    output: Output,
) -> Result<(Imported, Range<usize>), CommandError> {
    let size = |path: &Path| Tokenizer::load(path).map(|tokenizer| tokenizer.vocabulary());
    let tokens = size(tokenizer).map_err(TermsError::from)?;
    let known = model.shape.text().map_or(0, |text| text.vocabulary);
    if tokens > known {
        let added = tokens - known;
        output.note(&format!(
            "note: the tokenizer has {added} more tokens than the model; embeddings are added for them and \
             trained"
        ));
    }
    let own = model.tokenizer.as_deref().filter(|own| *own != tokenizer).and_then(|own| size(own).ok());
    Ok((model.with_tokens(tokens), own.unwrap_or(known).min(known)..tokens))
}

/// Verifies the parent session's folder and creates a session from its state.
pub(super) fn create(
    parent: &SessionFolder,
    options: &NewArguments,
    signer: &Signer,
    output: Output,
) -> Result<Founding, CommandError> {
    let model_alone = options.lora.map(|_| "--lora").or(options.context.map(|_| "--context"));
    if let Some(option) = options.method.map(|_| "--method").or(model_alone) {
        let reason =
            format!("{option} cannot be used here, because the session given with --from determines it");
        return Err(CommandError::Usage(reason));
    }
    let model = options.model.as_deref().map(Model::named).transpose();
    let requested = Wishes {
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
    let parent = with_progress(output, |on_progress| succession::read_parent(parent, on_progress))?;
    if parent.missing > 0 {
        output.note(&format!(
            "note: the last {} blocks are ignored because their contributions are not stored in the folder",
            parent.missing
        ));
    }
    let founding = succession::found_on(&parent, &requested, signer)?;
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
