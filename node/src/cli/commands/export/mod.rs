//! `driftless export`: writes the latest model as a Hugging Face folder, or as ONNX for tabular models.

mod coefficients;
mod external;
mod finetuned;
mod model_card;
mod pooled;
mod privacy;
mod sites;
mod table;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use driftless_compute::huggingface::{self, ExportOptions, Precision};
use driftless_output::OutputFolder;
use serde_json::json;

use super::eval::load;
use super::{EarlierFlags, StateArgument};
use crate::error::CommandError;
use crate::inference::generation::TextSettings;
use crate::inference::no_text;
use crate::states::earlier::state_at;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::{map_base, shape_of, trained_shape_of};

#[doc(hidden)]
pub use crate::cli::released::ExportArguments;

/// Export a session's latest model: a language model as a Hugging Face folder, a tabular model as ONNX and
/// safetensors, and the model of a training script as safetensors.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Examples:\n  driftless export --out gpt-tiny\n  driftless export ward --out ward-model"
)]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// The output folder.
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// The data type of a language model's weights; bf16 halves the file size [default: f32].
    #[arg(long, value_enum, value_name = "TYPE")]
    pub dtype: Option<NumberType>,
    /// Export only the LoRA adapters, in PEFT format. MODEL is the hub name or folder of the base model
    /// [default: merge the adapters into the model].
    #[arg(long, value_name = "MODEL")]
    pub adapters: Option<String>,
    #[command(flatten)]
    pub earlier: EarlierFlags,
    /// List everybody who contributed in the model card, also past members, by their chosen name and their key.
    #[arg(long)]
    pub credits: bool,
}

/// The data type of exported weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NumberType {
    /// float32.
    F32,
    /// bfloat16.
    Bf16,
}

/// Writes the folder.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let offline =
        state_at(load(dir, options.state.session.as_deref(), output)?, options.earlier.choice(), output)?;
    check_empty(&options.out, &finetuned::companions(&offline))?;
    if offline.charter.manifest.model.is_external() {
        if options.credits {
            return Err(CommandError::Usage("the export of a script's model has no model card for --credits; `driftless members` lists the contributors".into()));
        }
        if finetuned::companions(&offline).is_dir() {
            return finetuned::run(&offline, options, output);
        }
        return external::run(&offline, options, output);
    }
    let shape = shape_of(&offline.charter.manifest.model);
    if shape.text().is_none() && (options.dtype.is_some() || options.adapters.is_some()) {
        let what =
            "--dtype and --adapters apply only to language models, and this session trains a tabular model";
        return Err(CommandError::Usage(what.into()));
    }
    if shape.text().is_none() && offline.charter.manifest.data.schema().is_some() {
        return table::run(&offline, options, output);
    }
    if shape.text().is_none() {
        return Err(no_text(&shape, "exported because the session has no table schema"));
    }
    let tokenizer = offline.tokenizer();
    let mut companions = TextSettings::of(&offline)?.companions;
    if let Some(file) = offline.charter.manifest.extensions().copied_files {
        companions = companions.with_copies(&offline.folder.blobs().join(file.root.to_string()))?;
    }
    let precision = match options.dtype {
        None | Some(NumberType::F32) => Precision::F32,
        Some(NumberType::Bf16) => Precision::Bf16,
    };
    let tokenizer = tokenizer.as_deref();
    let how = ExportOptions { tokenizer, companions, precision, ..ExportOptions::default() };
    let folder = OutputFolder::new(&options.out).map_err(files::failed(&options.out))?;
    let (trained, parameters) = (trained_shape_of(&offline.charter.manifest.model), offline.parameters()?);
    let (frozen, into) = (map_base(offline.base().as_deref(), &shape)?, folder.staging());
    match (&options.adapters, &frozen) {
        (Some(base), _) => {
            huggingface::export_adapters_and_rows(into, &trained, &parameters, frozen.as_ref(), base, &how)?
        }
        (None, Some(frozen)) => huggingface::export_merged(into, &trained, &parameters, frozen, &how)?,
        (None, None) => huggingface::export_with(into, &shape, &parameters, &how)?,
    }
    let written = match options.adapters {
        Some(_) => "adapter_config.json and adapter_model.safetensors, which PEFT can load",
        None => "config.json and model.safetensors, which transformers' AutoModelForCausalLM can load",
    };
    model_card::write(folder.staging(), &offline, options)?;
    keep_licences(folder.staging(), &options.out, output)?;
    let is_stale = |name: &str| is_superseded(name, options.adapters.is_some());
    folder.commit(&files::session_inputs(&offline.folder), is_stale).map_err(files::failed(&options.out))?;
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    let object = json!({ "event": "exported", "out": options.out.to_string_lossy(), "height": height, "digest": digest });
    output.result(&object, || {
        format!("wrote {} (height {height}, state {}): {written}", options.out.display(), digest.short())
    });
    Ok(())
}

/// Whether a file of an earlier export would be mistaken for a part of this one. A model and its adapters can share a folder.
fn is_superseded(name: &str, exports_adapters: bool) -> bool {
    let is_of_other_kind = match exports_adapters {
        true => name == "config.json" || name.starts_with("model"),
        false => name.starts_with("adapter_"),
    };
    huggingface::is_exported(name) && !is_of_other_kind
}

/// Leaves the licence files that are already in `out` as they are.
fn keep_licences(staging: &Path, out: &Path, output: Output) -> Result<(), CommandError> {
    for entry in std::fs::read_dir(staging).map_err(files::failed(out))? {
        let name = entry.map_err(files::failed(out))?.file_name();
        let (new, old) = (staging.join(&name), out.join(&name));
        if name.to_str().is_some_and(huggingface::is_licence) && old.exists() {
            if std::fs::read(&old).ok() != std::fs::read(&new).ok() {
                output.note(&format!("note: {} is kept, but differs from the base model's", old.display()));
            }
            std::fs::remove_file(&new).map_err(files::failed(out))?;
        }
    }
    Ok(())
}

/// Whether the folder has weights that `transformers` has not saved, and so is neither a base model nor a tokenizer's.
fn has_exported_weights(out: &Path) -> bool {
    let weights = ["model.safetensors", "model.safetensors.index.json", "adapter_model.safetensors"];
    weights.iter().any(|name| out.join(name).exists()) && !is_saved_by_transformers(out)
}

fn is_saved_by_transformers(out: &Path) -> bool {
    std::fs::read_to_string(out.join("config.json")).is_ok_and(|text| text.contains("transformers_version"))
}

/// Checks that the folder holds only an earlier export and repository files such as `.git` or a licence, so
/// that no other file is overwritten. The files in `companions` are part of an export too.
fn check_empty(out: &Path, companions: &Path) -> Result<(), CommandError> {
    let failed = |source| CommandError::File { path: out.to_owned(), source };
    let entries = match std::fs::read_dir(out) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        result => result.map_err(failed)?,
    };
    for entry in entries {
        let name = entry.map_err(failed)?.file_name();
        let name = name.to_string_lossy();
        let of_hub = name.starts_with('.') || name == model_card::CARD || name.starts_with("LICENSE");
        let is_vocabulary = huggingface::is_vocabulary(&name);
        let is_copy = (is_vocabulary || companions.join(&*name).exists()) && has_exported_weights(out);
        let is_of_model = is_copy || (huggingface::is_exported(&name) && !is_vocabulary);
        if !(of_hub || is_of_model || huggingface::is_licence(&name) || table::is_exported(&name)) {
            return Err(CommandError::Failed(format!(
                "cannot export to {}: it contains {name}, which is not part of an earlier export; give a \
                 new or empty folder with --out",
                out.display(),
            )));
        }
    }
    Ok(())
}
