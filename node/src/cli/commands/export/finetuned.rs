//! Exports a model that only PyTorch can train. Its trainer stores everything but the weights in the session's folder.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use driftless_output::ModelFolder;
use safetensors::Dtype;
use safetensors::tensor::TensorView;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{Options, external, stage};
use crate::creation::original;
use crate::daemon::saved;
use crate::error::CommandError;
use crate::pytorch::{Inputs, Package, model_flags};
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::tensor_table;
use driftless_runtime::offline::Offline;

/// With LoRA, this file gives each tensor of PEFT's file its name in the session.
const NAMES: &str = "trainer/adapter_names.json";
const CONFIG: &str = "trainer/adapter_config.json";

/// The folder with the model's companion files. Other sessions have none.
pub(super) fn companions(offline: &Offline) -> PathBuf {
    offline.folder.path().join("trainer/companions")
}

pub(super) fn run(offline: &Offline, options: &Options, output: Output) -> Result<(), CommandError> {
    let has_adapters = offline.folder.path().join(NAMES).exists();
    let inputs = Inputs::read(&offline.folder).filter(|_| options.adapters.is_none() && !options.unmerged);
    if (options.dtype.is_some() && inputs.is_none()) || (options.adapters.is_some() && !has_adapters) {
        let reason = "this session has --adapters only with --lora, and --dtype only for a whole model";
        return Err(CommandError::Usage(reason.into()));
    }
    let (out, folder) = (&options.out, stage(offline, options)?);
    copy_files(&companions(offline), folder.staging()).map_err(files::failed(out))?;
    let Some(base) = options.adapters.clone() else {
        if let Some(inputs) = inputs {
            merge(offline, &inputs.model, options, folder.staging(), output)?;
            return finish(offline, folder, out, "a model that transformers can load", output);
        }
        if has_adapters && !options.unmerged {
            output.note("note: `export --adapters` writes a folder that PEFT loads");
        }
        return external::run(offline, options, folder, output);
    };
    let base =
        Some(base).filter(|base| !base.is_empty()).or_else(|| original::name(&offline.charter.manifest));
    write_adapters(offline, &base.unwrap_or_default(), folder.staging())?;
    finish(offline, folder, out, "an adapter that PEFT can load", output)
}

/// Lets the Python package put the session's tensors into the `model` that this peer has trained them on.
fn merge(
    offline: &Offline,
    model: &Path,
    options: &Options,
    into: &Path,
    output: Output,
) -> Result<(), CommandError> {
    let trained = tempfile::tempdir_in(into).map_err(files::failed(into))?;
    match offline.folder.path().join(NAMES).exists() {
        true => write_adapters(offline, "", trained.path())?,
        false => write_tensors(offline, None, &trained.path().join("trained.safetensors"))?,
    }
    let mut arguments: Vec<OsString> = vec!["merge".into(), "--from".into(), model.into()];
    arguments.extend(["--trained".into(), trained.path().into(), "--out".into(), into.into()]);
    arguments.extend(offline.charter.manifest.recipe.iter().flat_map(model_flags));
    arguments.extend(saved::settings(&offline.folder)?.pytorch().flags());
    let dtype = options.dtype.and_then(|dtype| clap::ValueEnum::to_possible_value(&dtype));
    arguments.extend(dtype.map(|dtype| format!("--dtype={}", dtype.get_name()).into()));
    let merging = async { Package::find().await?.ask::<()>(&arguments, |line| output.note(line)).await };
    let merged = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(merging));
    merged.map_err(|reason| CommandError::Failed(format!("PyTorch cannot write the whole model: {reason}")))
}

fn finish(
    offline: &Offline,
    folder: ModelFolder,
    out: &Path,
    what: &str,
    output: Output,
) -> Result<(), CommandError> {
    files::commit(folder, out, output)?;
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    let object =
        json!({ "event": "exported", "out": out.to_string_lossy(), "height": height, "digest": digest });
    output.result(&object, || {
        format!("wrote {} (height {height}, state {}): {what}", out.display(), digest.short())
    });
    Ok(())
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if from.join(&name).is_dir() {
            copy_files(&from.join(&name), &to.join(&name))?;
        } else {
            fs::copy(from.join(&name), to.join(&name))?;
        }
    }
    Ok(())
}

fn write_adapters(offline: &Offline, base: &str, into: &Path) -> Result<(), CommandError> {
    let mut config: Map<String, Value> = read(offline, CONFIG)?;
    if !base.is_empty() {
        config.insert("base_model_name_or_path".into(), base.into());
    }
    let path = into.join("adapter_config.json");
    fs::write(&path, format!("{:#}\n", Value::Object(config))).map_err(files::failed(&path))?;
    write_tensors(offline, Some(read(offline, NAMES)?), &into.join("adapter_model.safetensors"))
}

/// Writes the session's tensors under their own names, or those that `names` lists under its keys.
fn write_tensors(
    offline: &Offline,
    names: Option<BTreeMap<String, String>>,
    path: &Path,
) -> Result<(), CommandError> {
    let mut parameters = offline.parameters()?;
    parameters.drain(offline.charter.manifest.added_values());
    let table = tensor_table::read(&offline.companions().unwrap_or_default(), parameters.len() as u64);
    let table = table.map_err(CommandError::Failed)?;
    let failed = |error: safetensors::SafeTensorError| {
        CommandError::Failed(format!("cannot write the trained tensors: {error}"))
    };
    let (mut views, mut end) = (BTreeMap::new(), 0);
    for tensor in table.all() {
        let start = end;
        end += tensor.shape.iter().product::<usize>();
        let bytes = bytemuck::cast_slice(&parameters[start..end]);
        views.insert(
            tensor.name.clone(),
            TensorView::new(Dtype::F32, tensor.shape.clone(), bytes).map_err(failed)?,
        );
    }
    let names = names.unwrap_or_else(|| views.keys().map(|name| (name.clone(), name.clone())).collect());
    let renamed: Option<Vec<_>> =
        names.into_iter().map(|(name, ours)| Some((name, views.get(&ours)?.clone()))).collect();
    let renamed = renamed.ok_or_else(|| damaged(NAMES))?;
    safetensors::serialize_to_file(renamed, None, path).map_err(failed)
}

fn read<T: DeserializeOwned>(offline: &Offline, name: &str) -> Result<T, CommandError> {
    let path = offline.folder.path().join(name);
    serde_json::from_slice(&fs::read(&path).map_err(files::failed(&path))?).map_err(|_| damaged(name))
}

fn damaged(name: &str) -> CommandError {
    CommandError::Failed(format!("the session's {name} is damaged; `driftless run` replaces it"))
}
