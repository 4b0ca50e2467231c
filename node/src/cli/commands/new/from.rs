//! `new --from`: starts a session from a pretrained model or from another session's state.

use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{self, Companions, Imported};
use driftless_compute::{Adapters, LanguageShape, Shape, Tokenizer};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::model::Model;

use super::NewArguments;
use super::founding::{admission, committee, overrides, pacing};
use crate::cli::commands::verify::with_progress;
use crate::cli::error::CommandError;
use crate::cli::output::Output;
use crate::cli::report::ParentState;
use crate::founding::FoundingFiles;
use crate::founding::terms::{Founding, TermsError};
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

/// Resolves the value of `--from`. A folder that is neither a session folder nor a data folder is a model.
pub(super) fn source(from: &Path, folder: &Folder, scratch: &Path) -> Result<Source, CommandError> {
    let is_model = from.is_dir() && !from.join("chain").is_dir() && !from.join("sessions").is_dir();
    match from.to_str() {
        Some(text) if !is_model => match offline::find(folder.path(), Some(text)) {
            Err(error) if !from.exists() => {
                Err(CommandError::Failed(format!("--from {text:?}: there is no such folder, and {error}")))
            }
            found => Ok(Source::Session(found?)),
        },
        _ => Ok(Source::Model(huggingface::import(from)?.with_vocabulary(from, scratch)?)),
    }
}

/// A pretrained model, and the files that joining peers need for it.
pub(super) struct Beginning {
    /// The shape of the trained model.
    pub shape: Shape,
    /// The initial parameters; `None` with LoRA.
    pub parameters: Option<Vec<f32>>,
    pub tokenizer: Option<PathBuf>,
    pub files: FoundingFiles,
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
    let model = match &tokenizer {
        Some(tokenizer) => with_room_for(tokenizer, model, output)?,
        None => model,
    };
    let Imported { shape, parameters, .. } = match options.context {
        Some(context) => {
            model.with_context(context).map_err(|error| CommandError::Usage(format!("--context: {error}")))?
        }
        None => model,
    };
    let companions = companions(from, options.tokenizer.as_deref(), scratch)?;
    let files = FoundingFiles { companions, ..FoundingFiles::default() };
    let (Some(rank), Some(language)) = (options.lora, shape.language()) else {
        return Ok(Beginning { shape, parameters: Some(parameters), tokenizer, files });
    };
    let base = scratch.join("model.safetensors");
    huggingface::save_weights(&base, &shape, &parameters)?;
    let adapters = Some(Adapters { rank: rank.into(), alpha: 2 * usize::from(rank) });
    let shape = Shape::from(LanguageShape { adapters, ..language });
    Ok(Beginning { shape, parameters: None, tokenizer, files: FoundingFiles { base: Some(base), ..files } })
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

/// Tokens may have been added to a tokenizer after its model was trained.
fn with_room_for(tokenizer: &Path, model: Imported, output: Output) -> Result<Imported, CommandError> {
    let tokens = Tokenizer::load(tokenizer).map_err(TermsError::from)?.vocabulary();
    let known = model.shape.text().map_or(0, |text| text.vocabulary);
    if tokens > known {
        let added = tokens - known;
        output.note(&format!(
            "note: the tokenizer has {added} more tokens than the model; embeddings are added for them and \
             trained"
        ));
    }
    Ok(model.with_tokens(tokens))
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
