//! `driftless new --tensors`: creates a session of a model that a script trains. `driftless.create` in Python calls this.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_presets::external;
use driftless_protocol::agreed::manifest::Data;
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::{Method, MethodName};
use driftless_protocol::model::ExternalShape;
use safetensors::{Dtype, SafeTensors};

use super::NewArguments;
use super::founding::{overrides, terms_of};
use super::table::site_settings;
use crate::cli::files;
use crate::creation::config::{self, NewSession, Overrides, SessionConfig};
use crate::creation::tuning;
use crate::engine::tensor_table::{NamedTensor, TensorTable};
use crate::error::CommandError;
use crate::session::node::SessionFiles;

/// The options that describe a built-in model or its dataset.
const BUILT_IN: [&str; 10] =
    ["model", "data", "tokenizer", "from", "manifest", "label", "classes", "schema", "gaps", "balance"];

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Training scripts")]
pub(crate) struct ExternalArguments {
    /// Create a session for a model that a script trains, from a safetensors file with its initial parameters.
    /// `driftless.create` in Python passes this. One sample counts as one token.
    #[arg(long, value_name = "FILE", requires_all = ["dataset_size", "batch"], conflicts_with_all = BUILT_IN)]
    pub tensors: Option<PathBuf>,
    /// The number of samples in the script's dataset.
    #[arg(long, value_name = "N", requires = "tensors", value_parser = clap::value_parser!(u64).range(1..))]
    dataset_size: Option<u64>,
    /// The number of ranks that this peer's script may run with [default: 1].
    #[arg(long, value_name = "RANKS", requires = "tensors", value_parser = clap::value_parser!(u16).range(1..=256))]
    group_size: Option<u16>,
    /// The outer learning rate of streaming-diloco and fedavg.
    #[arg(long, value_name = "ETA", requires = "tensors")]
    outer_learning_rate: Option<f32>,
    /// The outer Nesterov momentum of streaming-diloco and fedavg.
    #[arg(long, value_name = "MU", requires = "tensors")]
    outer_momentum: Option<f32>,
}

/// Creates the session of the model in `path`. Its tensor table is written to `scratch`.
pub(super) fn create(
    path: &Path,
    options: &NewArguments,
    external: &ExternalArguments,
    signer: &Signer,
    scratch: &Path,
) -> Result<NewSession, CommandError> {
    let bytes = std::fs::read(path).map_err(files::failed(path))?;
    let (table, parameters) =
        parse(&bytes).map_err(|reason| CommandError::Failed(format!("{}: {reason}", path.display())))?;
    drop(bytes);
    let table_path = scratch.join("tensors.json");
    let written = serde_json::to_vec(&table)
        .map_err(std::io::Error::from)
        .and_then(|json| std::fs::write(&table_path, json));
    written.map_err(files::failed(&table_path))?;

    let shape = ExternalShape {
        parameters: parameters.len() as u64,
        creator_group_size: external.group_size.unwrap_or(1),
    };
    let method = options.method.unwrap_or(external::METHOD);
    let mut preset = external::preset(shape, Overrides { method: Some(method), ..overrides(options) })?;
    external.set_outer_step(&mut preset.method, method)?;
    let mut terms = SessionConfig { parameters: Some(parameters), ..terms_of(options, preset, signer)? };
    let samples = external.dataset_size.unwrap_or(1);
    set_length(&mut terms, options, samples);
    let data = match options.table.private {
        true => Data::Sites(site_settings(options, samples)),
        false => {
            Data::Indexed { samples_per_epoch: samples, start_with: options.table.start_with.unwrap_or(1) }
        }
    };
    let files = SessionFiles { companions: Some(table_path), ..SessionFiles::default() };
    Ok(config::create_with_files(&terms, data, files, config::random_seed()?, signer)?)
}

impl ExternalArguments {
    fn set_outer_step(&self, method: &mut Method, name: MethodName) -> Result<(), CommandError> {
        match (method, self.outer_learning_rate, self.outer_momentum) {
            (_, None, None) => {}
            (Method::StreamingDiLoCo(method), eta, mu) => {
                (method.eta, method.mu) = (eta.unwrap_or(method.eta), mu.unwrap_or(method.mu));
            }
            _ => {
                return Err(CommandError::Usage(format!(
                    "--outer-learning-rate and --outer-momentum do not apply to {name}"
                )));
            }
        }
        Ok(())
    }
}

/// Sets the session's end and the length of its schedule, which is one epoch if neither is given, and fits the period to it.
fn set_length(terms: &mut SessionConfig, options: &NewArguments, samples: u64) {
    terms.stop_at = options.stop_at.or(options.epochs.map(|epochs| samples.saturating_mul(epochs.into())));
    let planned = options.tokens.or(terms.stop_at);
    terms.preset.training.budget_tokens = planned.unwrap_or(samples);
    if let (Some(planned), None) = (planned, options.period) {
        // Each site takes all the steps of a federated session.
        tuning::set_period(terms, planned, if options.table.private { 1 } else { options.peers });
    }
}

/// The tensors of a safetensors file, ascending by name, and their values. The metadata may list frozen tensors.
fn parse(bytes: &[u8]) -> Result<(TensorTable, Vec<f32>), String> {
    let invalid = |error: &dyn std::fmt::Display| format!("it is not a valid safetensors file: {error}");
    let (_, header) = SafeTensors::read_metadata(bytes).map_err(|error| invalid(&error))?;
    let frozen = header.metadata().as_ref().and_then(|metadata| metadata.get("frozen"));
    let frozen =
        frozen.map(|json| serde_json::from_str(json)).transpose().map_err(|error| invalid(&error))?;
    let mut views = SafeTensors::deserialize(bytes).map_err(|error| invalid(&error))?.tensors();
    views.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    let (mut tensors, mut values) = (Vec::new(), Vec::with_capacity(bytes.len() / 4));
    for (name, view) in views {
        if view.dtype() != Dtype::F32 {
            return Err(format!("tensor {name} is {:?}, but trained parameters must be F32", view.dtype()));
        }
        let start = values.len();
        values.extend(view.data().as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)));
        if !values[start..].iter().all(|value| value.is_finite()) {
            return Err(format!("tensor {name} has values that are not finite"));
        }
        tensors.push(NamedTensor { name, shape: view.shape().to_vec() });
    }
    Ok((TensorTable { tensors, frozen: frozen.unwrap_or_default() }, values))
}
