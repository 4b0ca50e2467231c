//! `driftless import`: validates a Hugging Face model and stores a copy for `new --from`.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::Family;
use driftless_compute::huggingface::{self, Companions, ExportOptions, MappedModel};
use driftless_output::{Inputs, OutputFolder};
use serde_json::json;

use crate::creation::hub::{Files, Hub};
use crate::creation::source::pretrained::Pretrained;
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::hints::{dir_flag, quoted};
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::store::Folder;
use driftless_runtime::store::size::folder_size;

/// Validate a Hugging Face model (GPT-2, Llama, Mistral, Phi-3, Qwen2, Qwen3 or SmolLM3) and store a copy for `new
/// --from`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Examples:\n  driftless import ./gpt2\n  driftless import ./SmolLM2-135M --context 1024"
)]
pub(crate) struct Options {
    /// A folder with config.json and either model.safetensors or the shards listed in
    /// model.safetensors.index.json; or OWNER/NAME of a model on the Hugging Face Hub.
    pub folder: PathBuf,
    /// The name to store the model under [default: the folder's name].
    #[arg(long)]
    pub name: Option<String>,
    /// Sequence length for training. Shorter sequences need less memory; the model's maximum context length
    /// does not change [default: that maximum, at most 2048].
    #[arg(long, value_name = "TOKENS")]
    pub context: Option<usize>,
}

/// Validates the model and copies it to `DIR/imports/NAME`, with normalized tensor names.
pub(crate) async fn run(
    options: &Options,
    dir: &Path,
    hub: &Hub,
    output: Output,
) -> Result<(), CommandError> {
    let failed = |source| CommandError::File { path: std::env::temp_dir(), source };
    let scratch = tempfile::tempdir().map_err(failed)?;
    let model = Pretrained { folder: options.folder.clone(), ..Pretrained::default() };
    let from = model.fetch(Files::All, hub).await?.folder;
    let (model, tokenizer) =
        (MappedModel::of_folder(&from)?, huggingface::find_tokenizer(&from, scratch.path())?);
    let shape = options
        .context
        .map_or(Ok(*model.shape()), |context| huggingface::with_context(*model.shape(), context));
    let shape = shape.map_err(|error| CommandError::Usage(format!("--context: {error}")))?;
    let absolute = std::path::absolute(&options.folder)
        .map_err(|source| CommandError::File { path: options.folder.clone(), source })?;
    let own = || absolute.file_name().and_then(|name| name.to_str()).map(str::to_owned);
    let name = options.name.clone().or_else(own).unwrap_or_else(|| "model".into());
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\']) {
        return Err(CommandError::Usage(format!(
            "--name {name:?} is not a valid name: it must not be empty, begin with a dot or contain a slash"
        )));
    }
    let kept = Folder::create(dir)?.path().join("imports").join(&name);
    if kept.exists() {
        return Err(CommandError::Failed(format!(
            "{} already exists; choose another --name, or remove it",
            kept.display()
        )));
    }
    let companions = Companions::of_folder(&from)?;
    companions.warnings().for_each(|warning| output.note(&warning));
    crate::creation::source::pretrained::refuse_adapter(&from)?;
    let how = ExportOptions { tokenizer: tokenizer.as_deref(), companions, ..ExportOptions::default() };
    let folder = OutputFolder::new(&kept).map_err(files::failed(&kept))?;
    huggingface::export_mapped(folder.staging(), &shape, &model, how)?;
    folder.commit(&Inputs::new([&from]), |_| false).map_err(files::failed(&kept))?;
    let language = shape.language();
    let language = language.ok_or_else(|| {
        CommandError::Failed(format!(
            "cannot import a {} model: only language models can be imported",
            shape.name()
        ))
    })?;
    let [layers, heads, width] = match &language.family {
        Family::Gpt(gpt) => [gpt.layers, gpt.heads, gpt.width],
        Family::Decoder(decoder) => [decoder.layers, decoder.heads, decoder.width],
    };
    let object = json!({
        "event": "imported",
        "from": kept.to_string_lossy(),
        "model": shape.name(),
        "parameters": shape.parameter_count(),
        "layers": layers,
        "heads": heads,
        "width": width,
        "context": language.window,
        "positions": language.family.positions(),
        "vocabulary": language.family.vocabulary(),
        "tokenizer": tokenizer.is_some(),
    });
    output.result(&object, || {
        format!(
            "imported a {} with {layers} layers and width {width}: {} parameters ({}), training sequence \
             length {}.\nCreate a session from it with:\n\n  driftless new NAME{} --from {} --data FILE...\n",
            huggingface::family_name(&language.family),
            shape.parameter_count(),
            bytes(folder_size(&kept)),
            language.window,
            dir_flag(),
            quoted(kept.display())
        )
    });
    Ok(())
}
