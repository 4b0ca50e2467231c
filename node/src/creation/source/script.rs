//! A session of a model that a script trains. `driftless.create` in Python asks for these.

use std::path::PathBuf;

use driftless_presets::external;
use driftless_protocol::agreed::manifest::Data;
use driftless_protocol::method::{Method, MethodName};
use driftless_protocol::model::ExternalShape;
use safetensors::{Dtype, SafeTensors};

use crate::creation::config::{Overrides, SessionConfig};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::tuning;
use crate::engine::tensor_table::{NamedTensor, TensorTable};
use crate::error::CommandError;
use crate::files;
use crate::session::node::SessionFiles;

/// A script's model and dataset.
pub(crate) struct Script {
    /// A safetensors file with the initial parameters.
    pub tensors: PathBuf,
    pub samples: u64,
    /// The number of ranks that the creator's script may run with.
    pub group_size: u16,
    pub outer_learning_rate: Option<f32>,
    pub outer_momentum: Option<f32>,
}

impl Script {
    /// Also writes the model's tensor table to the scratch folder.
    pub(in crate::creation) fn draft(
        &self,
        request: &Request,
        seed: [u8; 32],
        creator: Creator<'_>,
    ) -> Result<Draft, CommandError> {
        let (path, samples) = (&self.tensors, self.samples);
        let bytes = std::fs::read(path).map_err(files::failed(path))?;
        let (table, parameters) =
            parse(&bytes).map_err(|reason| CommandError::Failed(format!("{}: {reason}", path.display())))?;
        drop(bytes);
        let table_path = creator.scratch.join("tensors.json");
        let written = serde_json::to_vec(&table)
            .map_err(std::io::Error::from)
            .and_then(|json| std::fs::write(&table_path, json));
        written.map_err(files::failed(&table_path))?;

        let shape =
            ExternalShape { parameters: parameters.len() as u64, creator_group_size: self.group_size };
        let method = request.overrides.method.unwrap_or(external::METHOD);
        let mut preset = external::preset(shape, Overrides { method: Some(method), ..request.overrides })?;
        self.set_outer_step(&mut preset.method, method)?;
        let mut config =
            SessionConfig { parameters: Some(parameters), ..request.config(preset, creator.signer.key())? };
        set_length(&mut config, request, samples);
        let data = match request.sites.are_private {
            true => Data::Sites(request.site_settings(samples)),
            false => {
                Data::Indexed { samples_per_epoch: samples, start_with: request.sites.minimum.unwrap_or(1) }
            }
        };
        Ok(config.draft(
            data,
            SessionFiles { companions: Some(table_path), ..SessionFiles::default() },
            seed,
        )?)
    }

    fn set_outer_step(&self, method: &mut Method, name: MethodName) -> Result<(), CommandError> {
        match (method.nesterov_mut(), self.outer_learning_rate, self.outer_momentum) {
            (_, None, None) => {}
            (Some((eta, mu)), rate, momentum) => {
                (*eta, *mu) = (rate.unwrap_or(*eta), momentum.unwrap_or(*mu))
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
fn set_length(config: &mut SessionConfig, request: &Request, samples: u64) {
    config.stop_at = request.stop_at.or(request.epochs.map(|epochs| samples.saturating_mul(epochs.into())));
    let planned = request.overrides.budget_tokens.or(config.stop_at);
    config.preset.training.budget_tokens = planned.unwrap_or(samples);
    if let (Some(planned), None) = (planned, request.overrides.period) {
        // Each site takes all the steps of a federated session.
        tuning::set_period(
            config,
            planned,
            if request.sites.are_private { 1 } else { request.peers.count() },
        );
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
