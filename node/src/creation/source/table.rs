//! A session on a table: reads it, and chooses the model and the session's length.

use std::path::PathBuf;

use driftless_compute::Table;
use driftless_presets::settings::{self, Start};
use driftless_protocol::agreed::manifest::{Data, DeadlineBounds, Manifest, Rows, Schema, SiteSettings};

use super::exact;
use super::model::with_step_size;
use super::schema::{Purpose, TableOptions, schema};
use crate::creation::config::{SessionConfig, TermsError, deadline_for, list_files};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::step_size;
use crate::creation::tables::{self, Privacy, TableRequest, Wanted};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_protocol::method::codec::Codec;
use driftless_regression::Design;
use driftless_runtime::engine::table::{TableReader, record_delta};
use driftless_runtime::privacy::{Budget, Unit};
use driftless_runtime::session::node::SessionFiles;

/// A model whose sizes follow from a table.
pub(crate) struct TableModel {
    pub wanted: Wanted,
    /// Whether no model was given, so that a privacy budget gets a linear one.
    pub is_default: bool,
    pub options: TableOptions,
}

impl TableModel {
    pub(in crate::creation) fn draft(
        &self,
        request: &Request,
        seed: [u8; 32],
        budget: &mut Option<Budget>,
        creator: Creator<'_>,
    ) -> Result<Draft, CommandError> {
        let (private, output) = (request.sites.are_private, creator.output);
        let takes_bins = table_request(request, *budget).takes_bins(&self.wanted);
        let mut reader =
            self.reader(&request.data, Purpose { is_private: private, takes_bins }, seed, budget, output)?;
        if let Some(design) = self.exact_design(request, &mut reader.schema, output)? {
            return exact::draft(design, reader, request, creator);
        }
        let (shares, own_rows) = self.read(&reader, &request.data, output)?;
        *budget = budget.map(|budget| budget.with_clip_for(Some(&reader.schema)));
        let class_shares = balance(&mut reader.schema, shares, *budget, output)?;
        let data = files(&mut reader, request, private, creator)?;
        let opened = if private { own_rows.into() } else { reader.open(&data)? };
        let (samples, validated) = (opened.samples(), opened.validation_samples());
        // A tenth of the rows is for validation.
        let per_site = self.options.rows_per_site().filter(|_| private).map(|rows| rows - rows / 10);
        let protects_records = budget.is_some_and(|budget| budget.unit == Unit::Record);
        let mut wanted = &self.wanted;
        if self.is_default && protects_records {
            output
                .note("note: the model is linear, which suffers least from noise; --model mlp trains an MLP");
            wanted = &Wanted::Linear;
        }
        let model =
            table_request(request, *budget).model(wanted, &reader.schema).map_err(CommandError::Usage)?;
        let epochs = request.epochs.map(|epochs| samples.saturating_mul(epochs.into()));
        let mut table = table_request(request, *budget).without_default_method(wanted, &reader.schema);
        let site_rows = per_site.unwrap_or(samples);
        table.overrides.budget_tokens = table.overrides.budget_tokens.or(epochs);
        let mut preset = table.preset(model, &reader.schema, site_rows)?;
        if let Some(warning) = table.rate_warning(&preset, &reader.schema, site_rows) {
            output.note(&warning);
        }
        if request.overrides.gamma.is_none()
            && preset.method.sends_gradients()
            && let Some(gamma) = step_size::of_rows(&preset, &opened)
        {
            preset = with_step_size(preset, gamma, request, output)?;
        }
        // The creator's budget lasts for one learning rate schedule.
        let stop_at =
            request.stop_at.or(epochs).or(protects_records.then_some(preset.training.budget_tokens));
        let rows = rows(request, private, &data, samples)?;
        if protects_records && request.sites.minimum.is_none() {
            output.note(
                "note: training begins when a second site has joined, and the session may end a minute later. To wait for all \
                 sites, give their number with --min-sites",
            );
        }
        let mut requested = request.requested();
        requested.overrides.codec = table.overrides.codec;
        (requested.start, requested.overrides.method) =
            (Start::Scratch(preset.clone().into()), Some(table.method(&model)));
        let deadline = deadline_for(table.overrides.method, DeadlineBounds::default());
        let config =
            SessionConfig { stop_at, data, deadline, ..request.config(preset, creator.signer.key())? };
        let dataset_memory = reader.memory(samples + validated);
        let mut draft = draft_with(config, reader.schema, rows, seed)?;
        (draft.dataset_memory, draft.own_rows) = (dataset_memory, private.then_some(opened));
        draft.manifest.check().map_err(TermsError::from)?;
        draft.manifest = settings::decide(draft.manifest, &requested).manifest;
        if request.epochs.is_some() {
            crate::creation::epochs::pool(&mut draft.manifest, samples, request, output);
        }
        draft.manifest.class_shares = class_shares;
        Ok(draft)
    }

    /// Infers the schema for a manifest file that has none. Also returns the files of the session.
    pub(super) fn complete(
        &self,
        manifest: &Manifest,
        request: &Request,
        private: bool,
        budget: &mut Option<Budget>,
        creator: Creator<'_>,
    ) -> Result<(Manifest, Vec<PathBuf>), CommandError> {
        let purpose = Purpose { is_private: private, takes_bins: false };
        let mut reader = self.reader(&request.data, purpose, manifest.seed, budget, creator.output)?;
        self.read(&reader, &request.data, creator.output)?;
        self.wanted.for_table(&reader.schema).map_err(CommandError::Usage)?;
        let files = files(&mut reader, request, private, creator)?;
        let rows = rows(request, private, &files, reader.open(&files)?.samples())?;
        let data = Data::Table { schema: reader.schema, rows };
        Ok((Manifest { data, strict_reading: true, old_table_reading: false, ..manifest.clone() }, files))
    }

    /// The model, if the session is an exact fit. A linear model's `schema` is prepared for its coefficients either way.
    fn exact_design(
        &self,
        request: &Request,
        schema: &mut Schema,
        output: Output,
    ) -> Result<Option<Design>, CommandError> {
        let (has_time, is_linear) = (schema.time_column().is_some(), self.wanted == Wanted::Linear);
        if !is_linear && (has_time && !self.is_default || !has_time && !self.options.references.is_empty()) {
            return Err(CommandError::Usage("a follow-up time and --reference need --model linear".into()));
        }
        if !is_linear && !has_time {
            return Ok(None);
        }
        exact::prepare(schema, &self.options.references)?;
        match exact::design(request, &self.options, schema) {
            Ok(design) => Ok(Some(design)),
            Err(reason) if has_time => {
                Err(CommandError::Usage(format!("a Cox model must be fitted exactly, but {reason}")))
            }
            Err(reason) => {
                if request.sites.are_private {
                    output.note(&format!("note: the model is trained by gradient descent and gets no intervals, because {reason}"));
                }
                Ok(None)
            }
        }
    }

    /// Settles the schema.
    fn reader(
        &self,
        data: &[PathBuf],
        purpose: Purpose,
        seed: [u8; 32],
        budget: &mut Option<Budget>,
        output: Output,
    ) -> Result<TableReader, CommandError> {
        let schema = schema(data, &self.options, &self.wanted, purpose, budget.as_mut(), output)?;
        let record_delta = record_delta(budget.filter(|_| purpose.is_private));
        Ok(TableReader {
            record_delta,
            ..TableReader::of_files(schema, self.options.reading(), seed, &self.options.files)
        })
    }

    /// Tells the user what the `reader` makes of the table. Returns the frequencies of its classes, and its rows.
    fn read(
        &self,
        reader: &TableReader,
        data: &[PathBuf],
        output: Output,
    ) -> Result<(Option<Vec<f32>>, Table), CommandError> {
        let rows = reader.read(data)?;
        let profile = &rows.profile;
        let mut lines = profile.notes();
        // An inferred schema fits the table that it comes from.
        if self.options.schema.is_some() {
            reader.check_values(profile)?;
            lines.extend([profile.unused(), profile.warnings()].concat());
        }
        lines.extend(reader.check_records(profile, data)?.into_iter().chain(profile.rare_class()));
        lines.iter().for_each(|line| output.note(line));
        let shares = profile.class_shares();
        // Balanced classes move the decision, and are not oversampled.
        let table =
            TableReader { schema: Schema { balanced: false, ..reader.schema.clone() }, ..reader.clone() }
                .split(rows, data)?;
        Ok((shares, table))
    }
}

/// The files that the session trains on. For a shared table, that is a copy with only what is used, which the `reader` then reads.
fn files(
    reader: &mut TableReader,
    request: &Request,
    private: bool,
    creator: Creator<'_>,
) -> Result<Vec<PathBuf>, CommandError> {
    if private {
        return Ok(request.data.clone());
    }
    let reading = std::mem::take(&mut reader.reading);
    Ok(vec![driftless_datasets::write_shared(&request.data, &reader.schema, &reading, creator.scratch)?])
}

/// Whether each site has its own rows, or all share these `files`.
fn rows(request: &Request, private: bool, files: &[PathBuf], samples: u64) -> Result<Rows, TermsError> {
    if !private {
        return Ok(Rows::Shared { files: list_files(files)?, samples_per_epoch: samples });
    }
    Ok(Rows::Sites(SiteSettings {
        start_with: request.sites.minimum.unwrap_or(2),
        ..request.site_settings(samples)
    }))
}

/// Turns a schema's request for balanced classes into the frequencies that move the decision, so that probabilities stay true.
fn balance(
    schema: &mut Schema,
    shares: Option<Vec<f32>>,
    budget: Option<Budget>,
    output: Output,
) -> Result<Option<Vec<f32>>, CommandError> {
    let is_wanted = std::mem::take(&mut schema.balanced);
    let Some(shares) = shares.filter(|_| is_wanted) else { return Ok(None) };
    if budget.is_some() {
        let reason = "--balance would disclose the classes' frequencies, which the privacy budget does not cover. Leave it out, and \
                      compare the predicted probabilities with a threshold of your own";
        return Err(CommandError::Usage(reason.into()));
    }
    output.note(&format!(
        "note: for --balance, the manifest also has the frequencies of the classes, {shares:?}"
    ));
    Ok(Some(shares))
}

/// The draft of a session on a table, with this seed.
pub(super) fn draft_with(
    config: SessionConfig,
    schema: Schema,
    rows: Rows,
    seed: [u8; 32],
) -> Result<Draft, TermsError> {
    let mut draft = config.draft(Data::Table { schema, rows }, SessionFiles::default(), seed)?;
    draft.manifest.strict_reading = true;
    draft.manifest.clip = tables::update_clip(&draft.manifest);
    Ok(draft)
}

/// The part of a request that a table's defaults depend on.
fn table_request(request: &Request, budget: Option<Budget>) -> TableRequest {
    let mut table = TableRequest::new(request.overrides, request.sites.are_private);
    (table.min_sites, table.has_pacing) = (request.sites.minimum.unwrap_or(2), request.pacing.is_some());
    if request.is_masked_by_default() {
        table.overrides.codec = Some(Codec::Masked);
    }
    table.privacy = budget.map(|Budget { unit, terms, is_clip_open, .. }| match unit {
        Unit::Site => Privacy::Site,
        Unit::Record => Privacy::Record { epsilon: terms.budget, clip: terms.clip, is_clip_open },
    });
    table
}
