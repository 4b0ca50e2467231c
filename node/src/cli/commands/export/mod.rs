//! `driftless export`: writes the latest model as a Hugging Face folder, or as ONNX for tabular models.

mod coefficients;
mod external;
mod finetuned;
mod frozen;
mod model_card;
mod pooled;
mod privacy;
mod sites;
mod table;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use driftless_compute::huggingface::{self, ExportOptions, Precision};
use driftless_output::ModelFolder;
use serde_json::json;

use super::eval::load;
use super::{EarlierFlags, StateArgument};
use crate::creation::original;
use crate::error::CommandError;
use crate::inference::generation::TextSettings;
use crate::inference::no_text;
use crate::states::earlier::{result_at, state_at};
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::{map_base, shape_of, trained_shape_of};
use driftless_runtime::offline::Offline;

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
    /// The output folder. An earlier export in it is replaced, and no other file.
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// The data type of a language model's weights; bf16 halves the file size [default: f32].
    #[arg(long, value_enum, value_name = "TYPE")]
    pub dtype: Option<NumberType>,
    /// Export only the LoRA adapters, in PEFT format. MODEL is the Hub name or folder of the base model, if the session's is not
    /// to be used [default: merge the adapters into the model].
    #[arg(long, value_name = "MODEL", num_args = 0..=1, default_missing_value = "")]
    pub adapters: Option<String>,
    /// The folder of the original model of a session with --base-bits. The adapters are merged into its weights [default: the
    /// folder that was given to `new` or `join`, or the Hugging Face cache, or else the quantized weights].
    #[arg(long, value_name = "DIR", conflicts_with = "adapters")]
    pub base: Option<PathBuf>,
    /// Write a script's tensors as the session has them, which is what the package's trainer loads.
    #[arg(long, hide = true)]
    pub unmerged: bool,
    /// Write the latest state even if the session has gone on, as the package does for a script that leaves early.
    #[arg(long, hide = true)]
    pub as_stored: bool,
    #[command(flatten)]
    pub earlier: EarlierFlags,
    /// List everybody who contributed in the model card, also past members, by their chosen name and their key.
    #[arg(long)]
    pub credits: bool,
}

/// The data type of exported weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum NumberType {
    /// float32.
    F32,
    /// bfloat16.
    Bf16,
}

/// Writes the folder.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let choose = if options.as_stored { state_at } else { result_at };
    let offline =
        choose(load(dir, options.state.session.as_deref(), output)?, options.earlier.choice(), output)?;
    if options.base.is_some() && (options.adapters.is_some() || model_card::base_bits(&offline).is_none()) {
        return Err(CommandError::Usage(
            "--base applies only to the merged model of a built-in session with --base-bits; leave it out"
                .into(),
        ));
    }
    if offline.charter.manifest.model.is_external() {
        if options.credits {
            return Err(CommandError::Usage("the export of a script's model has no model card for --credits; `driftless members` lists the contributors".into()));
        }
        if finetuned::companions(&offline).is_dir() {
            return finetuned::run(&offline, options, output);
        }
        return external::run(&offline, options, stage(&offline, options)?, output);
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
    if let Some(file) = &offline.charter.manifest.copied_files {
        companions = companions.with_copies(&offline.folder.blobs().join(file.root.to_string()))?;
    }
    let precision = match options.dtype {
        None | Some(NumberType::F32) => Precision::F32,
        Some(NumberType::Bf16) => Precision::Bf16,
    };
    let tokenizer = tokenizer.as_deref();
    let how = ExportOptions { tokenizer, companions, precision, ..ExportOptions::default() };
    let folder = stage(&offline, options)?;
    let (trained, parameters) = (trained_shape_of(&offline.charter.manifest.model), offline.parameters()?);
    let (frozen, into) = (map_base(offline.base().as_deref(), &shape)?, folder.staging());
    let mut merged_into = None;
    match (&options.adapters, &frozen) {
        (Some(base), _) => {
            let base =
                if base.is_empty() && frozen.is_some() { &frozen::name(&offline, output) } else { base };
            huggingface::export_adapters(into, &trained, &parameters, frozen.as_ref(), base, &how)?
        }
        (None, Some(quantized)) if quantized.quantization().is_some() => {
            let scratch = tempfile::tempdir_in(into).map_err(files::failed(into))?;
            let found = frozen::unquantized(&offline, options.base.as_deref(), scratch.path())?;
            output.note(&match &found {
                Some((_, folder)) => format!("merging into the original weights in {}", folder.display()),
                None => "note: merging into the quantized weights, which are less accurate than the original ones; --base DIR \
                         names a folder that has those".into(),
            });
            merged_into = Some(if found.is_some() { "original" } else { "quantized" });
            let weights = found.as_ref().map_or(quantized, |(original, _)| original);
            huggingface::export_merged(into, &trained, &parameters, weights, &how)?
        }
        (None, Some(frozen)) => huggingface::export_merged(into, &trained, &parameters, frozen, &how)?,
        (None, None) => huggingface::export(into, &shape, &parameters, &how)?,
    }
    let written = match options.adapters {
        Some(_) => "adapter_config.json and adapter_model.safetensors, which PEFT can load",
        None => "config.json and model.safetensors, which transformers' AutoModelForCausalLM can load",
    };
    model_card::write(folder.staging(), &offline, options, merged_into)?;
    files::commit(folder, &options.out, output)?;
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    let mut object = json!({ "event": "exported", "out": options.out.to_string_lossy(), "height": height, "digest": digest });
    if let Some(weights) = merged_into {
        object["merged_into"] = weights.into();
    }
    output.result(&object, || {
        format!("wrote {} (height {height}, state {}): {written}", options.out.display(), digest.short())
    });
    Ok(())
}

/// Prepares to write to `--out`, which must hold neither the session nor the base model.
fn stage(offline: &Offline, options: &Options) -> Result<ModelFolder, CommandError> {
    let models = [
        options.adapters.as_ref().map(PathBuf::from),
        options.base.clone(),
        original::remembered(&offline.folder),
        crate::pytorch::Inputs::read(&offline.folder).map(|inputs| inputs.model),
    ];
    let inputs =
        files::session_inputs(&offline.folder).and(models.into_iter().flatten().filter(|path| path.is_dir()));
    ModelFolder::new(&options.out, inputs).map_err(files::failed(&options.out))
}
