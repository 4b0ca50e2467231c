//! A session of a model that a script trains. `driftless.create` in Python asks for these.

use std::path::PathBuf;

use driftless_external_trainer::model_file::parse;
use driftless_presets::{external, settings, sites};
use driftless_protocol::agreed::manifest::{Data, Manifest};
use driftless_protocol::model::ExternalShape;
use safetensors::SafeTensors;

use crate::creation::config::{Overrides, SessionConfig};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::error::CommandError;
use crate::terminal::files;
use driftless_runtime::session::node::SessionFiles;

/// A script's model and dataset.
#[derive(Default)]
pub(crate) struct Script {
    /// A safetensors file with the initial parameters.
    pub tensors: PathBuf,
    pub samples: u64,
    /// The number of ranks that the creator's script may run with.
    pub group_size: u16,
    /// Whether sites with their own data may get the drift correction.
    pub corrects_drift: bool,
    /// Whether the learning rate may follow the number of peers.
    pub scales_rates: bool,
    /// The metric that chooses the best state, and whether higher is better.
    pub best_metric: Option<String>,
    pub maximize: bool,
    pub patience: Option<u16>,
    /// Present if the script is the package's own trainer, which the node starts.
    pub recipe: Option<Box<super::recipe::Prepared>>,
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
        let (mut table, mut parameters) =
            parse(&bytes).map_err(|reason| CommandError::Failed(format!("{}: {reason}", path.display())))?;
        let pools_epochs = pools_epochs(&bytes);
        drop(bytes);
        let mut statistics: u64 = table.statistics.iter().map(|tensor| tensor.values() as u64).sum();
        let masked = self.masked(request, (parameters.len() as u64, statistics), creator)?;
        let request = masked.as_ref().unwrap_or(request);
        let mut config = self.config(request, parameters.len() as u64, statistics > 0, creator)?;
        let data = match request.sites.are_private {
            true => Data::Sites(request.site_settings(samples)),
            false => {
                Data::Indexed { samples_per_epoch: samples, start_with: request.sites.minimum.unwrap_or(1) }
            }
        };
        let is_averaged = config.outline(data.clone()).averages_statistics();
        if statistics > 0 && (!is_averaged || request.privacy.is_some()) {
            creator.output.note(
                "warning: with this method, aggregation or privacy budget, buffers such as BatchNorm's statistics stay local, so \
                 they differ between peers",
            );
            parameters.truncate(parameters.len() - std::mem::take(&mut statistics) as usize);
            table.statistics.clear();
            config = self.config(request, parameters.len() as u64, false, creator)?;
        }
        // A fingerprint would confirm any guess of a buffer that was computed from private rows.
        if request.sites.are_private {
            table.constants.clear();
        }
        let table_path = creator.scratch.join("tensors.json");
        let written = serde_json::to_vec(&table)
            .map_err(std::io::Error::from)
            .and_then(|json| std::fs::write(&table_path, json));
        written.map_err(files::failed(&table_path))?;

        let mut outline = Manifest {
            statistics,
            best_metric: self.best_metric.clone(),
            maximize: self.maximize,
            patience: self.patience(request)?,
            validation: request
                .validation
                .as_ref()
                .and_then(|given| given.extension(request.sites.are_private)),
            epoch_samples: request.sites.are_private.then_some(samples),
            ..config.outline(data)
        };
        if let Some(recipe) = &self.recipe {
            recipe.extend(&mut outline, request.sites.are_private, creator.scratch)?;
        }
        sites::set_method(&mut outline, &request.requested(), self.corrects_drift);
        let added = outline.added_values();
        if self.corrects_drift
            && outline.may_correct_drift()
            && parameters.len() as u64 - statistics > sites::MOST_CORRECTED
        {
            creator.output.note(
                "note: this model trains too many parameters for the drift correction, so it loses accuracy if the sites' data differ",
            );
        }
        parameters.splice(added.start..added.start, added.map(|_| 0.0));
        let files = SessionFiles { companions: Some(table_path), ..SessionFiles::default() };
        let mut draft =
            SessionConfig { parameters: Some(parameters), ..config }.draft_from(outline, files, seed)?;
        draft.manifest = settings::decide(draft.manifest, &request.requested()).manifest;
        if !self.scales_rates {
            external::keep_rates(&mut draft.manifest);
            if draft.manifest.tuned_for.is_none() {
                creator.output.note(
                    "note: this kind of session keeps the learning rate even without --no-rate-scaling",
                );
            }
        }
        if pools_epochs {
            crate::creation::epochs::pool(&mut draft.manifest, samples, request, creator.output);
        }
        Ok(draft)
    }

    /// The request with masks, if they are its default and the links allow them for this many `parameters`.
    fn masked(
        &self,
        request: &Request,
        (parameters, statistics): (u64, u64),
        creator: Creator<'_>,
    ) -> Result<Option<Request>, CommandError> {
        if !request.is_masked_by_default() || request.overrides.has_outer_step() {
            return Ok(None);
        }
        let masked = request.for_masked_script();
        let config = self.config(&masked, parameters, statistics > 0, creator)?;
        let mut outline =
            Manifest { statistics, ..config.outline(Data::Sites(masked.site_settings(self.samples))) };
        sites::set_method(&mut outline, &masked.requested(), self.corrects_drift);
        if sites::allows_masks(&outline, &masked.requested()) {
            return Ok(Some(masked));
        }
        creator.output.note(
            "note: every member sees each site's update, because masks would leave too few rounds for a model of this size on the \
             expected links. Give faster ones with --peer-up and --peer-down, or use --secure-aggregation anyway",
        );
        Ok(None)
    }

    fn patience(&self, request: &Request) -> Result<u16, CommandError> {
        if self.patience.is_some() && request.privacy.is_some() {
            let reason = "--patience would stop by this site's validation data, which its privacy budget does not cover; leave it out";
            return Err(CommandError::Usage(reason.into()));
        }
        Ok(self.patience.unwrap_or(0))
    }

    fn config(
        &self,
        request: &Request,
        parameters: u64,
        has_statistics: bool,
        creator: Creator<'_>,
    ) -> Result<SessionConfig, CommandError> {
        let shape = ExternalShape { parameters, creator_group_size: self.group_size };
        let method = request.overrides.method.unwrap_or(external::METHOD);
        let mut preset = external::preset(shape, Overrides { method: Some(method), ..request.overrides })?;
        // Only Streaming DiLoCo has an outer momentum.
        if request.method(&preset.model) != method && !request.overrides.has_outer_step() {
            preset.method = external::for_peers(&preset.method, request.peers.count());
            preset = request.overrides.apply(preset)?;
        }
        let mut config = request.config(preset, creator.signer.key())?;
        self.set_length(&mut config, request);
        if has_statistics {
            external::add_statistics_fragment(&mut config.preset.method);
        }
        Ok(config)
    }

    /// Sets the session's end and the length of its schedule, which is one epoch if neither is given.
    fn set_length(&self, config: &mut SessionConfig, request: &Request) {
        config.stop_at =
            request.stop_at.or(request.epochs.map(|epochs| self.samples.saturating_mul(epochs.into())));
        let planned = request.overrides.budget_tokens.or(config.stop_at);
        config.preset.training.budget_tokens = planned.unwrap_or(self.samples);
    }
}

/// Whether a safetensors file's metadata lets the end follow the sites' rows. Only the script knows whether its length is a
/// number of epochs, and whether it has fitted noise of its own to that.
fn pools_epochs(bytes: &[u8]) -> bool {
    SafeTensors::read_metadata(bytes).is_ok_and(|(_, header)| {
        header.metadata().iter().flatten().any(|(key, value)| key == "pooled_epochs" && value == "true")
    })
}
