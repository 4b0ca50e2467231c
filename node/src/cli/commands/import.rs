//! `driftless import`: checks a Hugging Face folder and keeps it, for `new --from`.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::Family;
use driftless_compute::huggingface::{self, Companions, ExportOptions};
use serde_json::json;

use crate::cli::error::CommandError;
use crate::cli::hints::{dir_flag, quoted};
use crate::cli::output::{Output, bytes};
use crate::store::Folder;

/// Check a Hugging Face folder of a GPT-2 or a Llama and keep it, for `new --from`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Examples:\n  driftless import ./gpt2\n  driftless import ./SmolLM2-135M --context 1024"
)]
pub struct ImportArguments {
    /// A folder with config.json and model.safetensors, or the files of model.safetensors.index.json.
    pub folder: PathBuf,
    /// Its name here [default: the folder's].
    #[arg(long)]
    pub name: Option<String>,
    /// Train on so many tokens at once, each of which takes memory; the model keeps its positions [default: all of them, 2048 at most].
    #[arg(long, value_name = "TOKENS")]
    pub context: Option<usize>,
}

/// Checks and copies the folder, as 32-bit numbers with plain names, into `DIR/imports/NAME`.
pub(crate) fn run(options: &ImportArguments, dir: &Path, output: Output) -> Result<(), CommandError> {
    let failed = |source| CommandError::File { path: std::env::temp_dir(), source };
    let scratch = tempfile::tempdir().map_err(failed)?;
    let whole = huggingface::import(&options.folder)?.with_vocabulary(&options.folder, scratch.path())?;
    let imported = match options.context {
        Some(context) => {
            whole.with_context(context).map_err(|error| CommandError::Usage(format!("--context: {error}")))?
        }
        None => whole,
    };
    let absolute = std::path::absolute(&options.folder)
        .map_err(|source| CommandError::File { path: options.folder.clone(), source })?;
    let own = || absolute.file_name().and_then(|name| name.to_str()).map(str::to_owned);
    let name = options.name.clone().or_else(own).unwrap_or_else(|| "model".into());
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\']) {
        return Err(CommandError::Usage(format!("--name {name:?} is no plain folder name")));
    }
    let kept = Folder::create(dir)?.path().join("imports").join(&name);
    if kept.exists() {
        return Err(CommandError::Failed(format!(
            "{} exists: choose another --name, or remove it",
            kept.display()
        )));
    }
    let companions = Companions::of_folder(&options.folder)?;
    let how =
        ExportOptions { tokenizer: imported.tokenizer.as_deref(), companions, ..ExportOptions::default() };
    huggingface::export_with(&kept, &imported.shape, &imported.parameters, &how)?;
    let shape = imported.shape;
    let language = shape.language();
    let language =
        language.ok_or_else(|| CommandError::Failed(format!("a {} model was read", shape.name())))?;
    let [layers, heads, width] = match &language.family {
        Family::Gpt(gpt) => [gpt.layers, gpt.heads, gpt.width],
        Family::Decoder(decoder) => [decoder.layers, decoder.heads, decoder.width],
    };
    let object = json!({
        "event": "imported",
        "from": kept,
        "model": shape.name(),
        "parameters": shape.parameter_count(),
        "layers": layers,
        "heads": heads,
        "width": width,
        "context": language.window,
        "positions": language.family.positions(),
        "vocabulary": language.family.vocabulary(),
        "tokenizer": imported.tokenizer.is_some(),
    });
    output.result(&object, || {
        format!(
            "imported a {} of {layers} layers and width {width}: {} parameters, {}, to train on {} tokens at once.\nFound a \
             session with it:\n\n  driftless new NAME{} --from {} --data FILE...\n",
            huggingface::family_name(&language.family),
            shape.parameter_count(),
            bytes(4 * shape.parameter_count() as u64),
            language.window,
dir_flag(), quoted(kept.display())
        )
    });
    Ok(())
}
