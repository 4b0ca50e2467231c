//! A session whose hyperparameters and schema are final already, as those of a demo are.

use driftless_datasets::{Reading, Repeats};
use driftless_presets::defaults::MOST_TOKENS;
use driftless_protocol::agreed::manifest::{Data, DeadlineBounds, Preset, Rows, Schema};

use super::table;
use crate::creation::config::{SessionConfig, list_data};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::tables;
use crate::error::CommandError;
use driftless_runtime::session::node::SessionFiles;

#[derive(Debug, Clone)]
pub(crate) struct FixedPreset {
    pub preset: Preset,
    /// The schema, if the dataset is a table.
    pub schema: Option<Schema>,
    pub deadline: DeadlineBounds,
}

impl FixedPreset {
    pub(in crate::creation) fn draft(
        &self,
        request: &Request,
        seed: [u8; 32],
        creator: Creator<'_>,
    ) -> Result<Draft, CommandError> {
        let config = SessionConfig {
            deadline: self.deadline,
            ..request.config(self.preset.clone(), creator.signer.key())?
        };
        let Some(schema) = self.schema.clone() else {
            let data = match request.sites.are_private {
                true => Data::Private { max_tokens_per_slot: MOST_TOKENS },
                false => list_data(&request.data, None, &self.preset.model, seed)?,
            };
            return Ok(config.draft(data, SessionFiles::default(), seed)?);
        };
        let samples =
            tables::open(&request.data, &schema, &Reading::default(), seed, Repeats::Together)?.samples();
        let rows = match request.sites.are_private {
            true => Rows::Sites(request.site_settings(samples)),
            false => Rows::Shared {
                files: crate::creation::config::list_files(&request.data)?,
                samples_per_epoch: samples,
            },
        };
        Ok(table::draft_with(config, schema, rows, seed)?)
    }
}
