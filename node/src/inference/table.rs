//! The model of a table, from a session's folder or from an export.

use std::path::{Path, PathBuf};

use driftless_datasets::{Dialect, Reading, Sheet};
use driftless_output::Inputs;
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::{Gaps, Schema};
use driftless_protocol::model::{DenseShape, Model};
use driftless_regression::{Design, Fit, for_prediction};
use driftless_runtime::engine::device::cores;
use driftless_runtime::engine::predictor::Predictor;
use driftless_runtime::engine::table::{TableReader, TableSettings};
use driftless_runtime::engine::{shape_of, trained_shape_of};
use driftless_runtime::offline::Offline;
use serde::Deserialize;

use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;

/// The files of an export that describe the model, and that have its parameters.
pub(crate) const TERMS: &str = "model.json";
pub(crate) const WEIGHTS: &str = "model.safetensors";
const MAX_TERMS_BYTES: u64 = 1 << 28;
/// Batch size for inference.
pub(crate) const ROWS: usize = 256;
/// What `balanced` in a schema means for the predictions.
pub(crate) const OVERSAMPLED: &str = "this session oversamples rare classes, so their probabilities are too high, and must not be read as risks";

/// A trained model, with all that is needed to run it on a file.
#[derive(Deserialize)]
pub(crate) struct TrainedTable {
    pub height: u64,
    pub digest: Hash,
    pub model: Model,
    pub schema: Schema,
    pub class_shares: Option<Vec<f32>>,
    /// Whether it is an exact fit.
    #[serde(default)]
    exact: bool,
    #[serde(default = "dialect_of_older_exports")]
    dialect: Dialect,
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub parameters: Vec<f32>,
    /// The estimates, if it is an exact fit in a session's folder.
    #[serde(skip)]
    pub fit: Option<Fit>,
    /// That folder, and how the site read its training files.
    #[serde(skip)]
    session: Option<(Inputs, TableSettings)>,
    #[serde(skip)]
    export: Vec<PathBuf>,
}

fn dialect_of_older_exports() -> Dialect {
    Dialect::Rules6
}

impl TrainedTable {
    /// The model of a session's state.
    pub(crate) fn of(offline: &Offline) -> Result<TrainedTable, CommandError> {
        let (manifest, state) = (&offline.charter.manifest, &offline.state);
        let failed = |reason: &str| CommandError::Failed(reason.into());
        let schema = manifest.data.schema();
        let schema = schema.ok_or_else(|| failed("this session has no table schema: it trains a language model, or it was created by an older release"))?;
        let (model, parameters, fit) = match manifest.model.regression() {
            None => (manifest.model, offline.parameters()?, None),
            Some(shape) => {
                let fit = Design::of(manifest)
                    .and_then(|design| Fit::new(&design, &[0, 1, 2].map(|at| state.arrays[at][0].to_vec())));
                let fit = fit.ok_or_else(|| {
                    failed(
                        "the fit has not finished at this height; `driftless status` says what it waits for",
                    )
                })?;
                let outputs = for_prediction(schema).outputs() as u32;
                (
                    Model::Dense(DenseShape { inputs: shape.inputs, hidden: 0, layers: 0, outputs }),
                    fit.parameters.clone(),
                    Some(fit),
                )
            }
        };
        Ok(TrainedTable {
            height: state.control.height,
            digest: state.digest(),
            model,
            schema: schema.clone(),
            class_shares: manifest.class_shares.clone(),
            exact: fit.is_some(),
            dialect: Reading::of(manifest, None).dialect,
            name: manifest.name.clone(),
            parameters,
            fit,
            session: Some((files::session_inputs(&offline.folder), TableSettings::read(&offline.folder)?)),
            export: Vec::new(),
        })
    }

    /// The model in the folder that `argument` names, if that is the export of a table.
    pub(crate) fn exported(argument: Option<&str>) -> Result<Option<TrainedTable>, CommandError> {
        let Some(folder) = argument.map(Path::new).filter(|folder| folder.join(TERMS).is_file()) else {
            return Ok(None);
        };
        let [terms, weights] = [TERMS, WEIGHTS].map(|name| folder.join(name));
        let invalid = |path: &Path, reason: String| {
            CommandError::Failed(format!("{} is not from the export of a table: {reason}", path.display()))
        };
        let table: TrainedTable = serde_json::from_str(&files::read_text(&terms, MAX_TERMS_BYTES)?)
            .map_err(|error| invalid(&terms, error.to_string()))?;
        table.schema.check().map_err(|error| invalid(&terms, error.to_string()))?;
        let sizes = (table.schema.inputs() as u32, for_prediction(&table.schema).outputs() as u32);
        if table.model.row() != Some(sizes) || shape_of(&table.model).check().is_err() {
            return Err(invalid(&terms, "its model does not fit its schema".into()));
        }
        let bytes = std::fs::read(&weights).map_err(files::failed(&weights))?;
        let parameters = driftless_presets::export::parameters(&shape_of(&table.model), &bytes)
            .map_err(|reason| invalid(&weights, reason))?;
        Ok(Some(TrainedTable {
            name: folder.display().to_string(),
            parameters,
            export: vec![terms, weights],
            ..table
        }))
    }

    /// The files that no output may replace.
    pub(crate) fn inputs(&self) -> Inputs {
        self.session.as_ref().map_or_else(|| Inputs::new(&self.export), |(inputs, ..)| inputs.clone())
    }

    /// How the model's cells are read, with a site's `settings`.
    pub(crate) fn reading(&self, settings: &TableSettings) -> Reading {
        Reading { dialect: self.dialect, is_exact: self.exact, ..settings.reading() }
    }

    pub(crate) fn predictor(
        &self,
        threads: Option<usize>,
        output: Output,
    ) -> Result<Predictor, CommandError> {
        if self.schema.balanced && self.schema.outputs() > 1 {
            output.note(&format!("warning: {OVERSAMPLED}"));
        }
        let engine = super::reader(
            trained_shape_of(&self.model),
            &self.parameters,
            threads.unwrap_or_else(cores),
            ROWS,
        )?;
        Ok(Predictor::new(engine, &for_prediction(&self.schema), self.class_shares.clone()))
    }

    /// The reader of tables that are not the session's own. It tells the user what it makes of these `files`.
    pub(crate) fn reader(
        &self,
        files: &[PathBuf],
        settings: &TableSettings,
        needs_label: bool,
        output: Output,
    ) -> Result<TableReader, CommandError> {
        let trained = self.session.as_ref().map(|(.., trained)| trained.clone()).unwrap_or_default();
        // A site that has dropped incomplete rows from training may still want them predicted.
        let filled = trained.missing.filter(|gaps| *gaps == Gaps::Filled && !self.exact);
        let schema = if needs_label { self.schema.clone() } else { for_prediction(&self.schema) };
        let schema = Schema { gaps: settings.missing.or(filled).unwrap_or(schema.gaps), ..schema };
        let mut reader = TableReader::of_files(schema, self.reading(settings), [0; 32], settings);
        if let Some(first) =
            files.first().filter(|_| !trained.renamed.is_empty() || !trained.mapped.is_empty())
        {
            let as_written = Sheet::open(
                first,
                &Reading {
                    renamed: Default::default(),
                    mapped: Default::default(),
                    ..reader.reading.clone()
                },
            )?;
            reader.reading.inherit(&trained.reading(), as_written.names());
        }
        let profile = reader.profile(files, needs_label)?;
        [profile.notes(), profile.warnings()].concat().iter().for_each(|line| output.note(line));
        Ok(reader)
    }
}
