//! Reads a session's table as its rules and this site's own settings say.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use driftless_compute::{Data, DataError, Table};
use driftless_datasets::{Cell, Encoded, Profile, Reading, Repeats, Sheet, TableError, TextEncoding};
use driftless_protocol::agreed::manifest::{Gaps, Manifest, Schema};
use driftless_regression::{Design, Site};
use serde::{Deserialize, Serialize};

use crate::privacy::{Budget, DEFAULT_DELTA, Ledger, Unit};
use crate::store::{SessionFolder, StoreError, plain};

const FILE: &str = "table.toml";
/// The bytes for a row's hash, position and group.
const SPLIT_BYTES: u64 = 40;
/// A joiner is told of a table that takes at least this many bytes of memory.
const LARGE: u64 = 10_000_000;

/// How a site reads its own files.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableSettings {
    pub sheet: Option<String>,
    /// Replaces the session's treatment of missing values.
    pub missing: Option<Gaps>,
    /// The session's name of each column that has another one in the files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, String>,
    /// The values that have another name in the session, each as its column, the own value and the session's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mapped: Vec<[String; 3]>,
    /// The encoding of tables and texts that have no byte order mark.
    pub encoding: Option<TextEncoding>,
    /// Whether numbers are used that look like another unit or a code for missing values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_values: bool,
}

impl TableSettings {
    /// How files are read for a new session.
    pub fn reading(&self) -> Reading {
        let mut reading = Reading {
            sheet: self.sheet.clone(),
            renamed: self.renamed.clone(),
            encoding: self.encoding,
            ..Reading::default()
        };
        self.mapped.iter().for_each(|[column, own, value]| reading.map_value(column, own, value));
        reading
    }

    /// The delta of a budget for the records in these files: the usual one, unless that is not below one over their rows.
    pub fn default_delta(&self, files: &[PathBuf]) -> f64 {
        let mut rows = 0;
        for file in files {
            let mut count = |_, _: &[Cell<'_>]| {
                rows += 1;
                Ok::<(), TableError>(())
            };
            // An unreadable file is reported when it is encoded.
            let _ = Sheet::open(file, &self.reading()).and_then(|sheet| sheet.rows(&mut count));
        }
        if DEFAULT_DELTA * (rows as f64) < 1.0 { DEFAULT_DELTA } else { safe_delta(rows) }
    }

    /// Whether a setting is given that only a table can use.
    pub fn needs_table(&self) -> bool {
        *self != TableSettings { encoding: self.encoding, ..TableSettings::default() }
    }

    pub fn read(folder: &SessionFolder) -> Result<TableSettings, StoreError> {
        let path = folder.path().join(FILE);
        let parsed = plain::read(&path, 1 << 23)
            .and_then(|bytes| toml::from_slice(&bytes).map_err(std::io::Error::other));
        match parsed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(TableSettings::default()),
            parsed => parsed.map_err(|error| StoreError::io(&path, error)),
        }
    }

    /// The folder need not hold a session yet.
    pub fn write(&self, folder: &SessionFolder) -> Result<(), StoreError> {
        if TableSettings::read(folder).is_ok_and(|stored| stored == *self) {
            return Ok(());
        }
        let failed = |error| StoreError::io(folder.path(), error);
        driftless_platform::create_private_folder(folder.path()).map_err(failed)?;
        folder.put(
            FILE,
            toml::to_string(self).map_err(|error| failed(std::io::Error::other(error)))?.as_bytes(),
        )
    }
}

/// Everything that decides how files become rows.
#[derive(Debug, Clone)]
pub struct TableReader {
    pub schema: Schema,
    pub reading: Reading,
    pub seed: [u8; 32],
    /// The delta of the budget, at a site with record-level privacy.
    pub record_delta: Option<f64>,
    pub accepts_values: bool,
    /// The model of an exact fit.
    pub design: Option<Design>,
}

impl TableReader {
    /// A reader without a privacy budget.
    pub fn of_files(
        schema: Schema,
        reading: Reading,
        seed: [u8; 32],
        settings: &TableSettings,
    ) -> TableReader {
        TableReader {
            schema,
            reading,
            seed,
            record_delta: None,
            accepts_values: settings.accepts_values,
            design: None,
        }
    }

    /// The reader of an exact fit, if there is a `design`. Filled values would make its intervals too narrow, so their rows are dropped.
    #[must_use]
    pub fn for_exact_fit(mut self, design: Option<Design>) -> TableReader {
        if design.is_some() && self.schema.gaps == Gaps::Filled {
            self.schema.gaps = Gaps::Dropped;
        }
        self.reading.is_exact = design.is_some();
        TableReader { design, ..self }
    }

    /// This site's part in an exact fit. It fails if the site may send no sums.
    pub(crate) fn site(&self, files: &[PathBuf]) -> Result<Site, TableError> {
        let design = self
            .design
            .clone()
            .ok_or_else(|| TableError::Mismatch("the session's model does not fit its schema".into()))?;
        // The site tells which columns have missing values, so it gets those rows too.
        let table = driftless_datasets::read(
            files,
            &Schema { gaps: Gaps::Filled, ..self.schema.clone() },
            &self.reading,
        )?;
        Site::new(design, table).map_err(TableError::Mismatch)
    }

    /// The reader of any files with the session's columns, if it has a schema.
    pub fn new(manifest: &Manifest, settings: &TableSettings) -> Option<TableReader> {
        let schema = manifest.data.schema()?;
        let schema = Schema { gaps: settings.missing.unwrap_or(schema.gaps), ..schema.clone() };
        let reading = Reading { dialect: Reading::of(manifest, None).dialect, ..settings.reading() };
        Some(
            TableReader::of_files(schema, reading, manifest.seed, settings)
                .for_exact_fit(Design::of(manifest)),
        )
    }

    /// The reader of the session's shared table.
    pub(crate) fn shared(manifest: &Manifest) -> Option<TableReader> {
        TableReader::new(
            manifest,
            &TableSettings { sheet: manifest.data.sheet().map(str::to_owned), ..TableSettings::default() },
        )
    }

    /// The reader of the table that this folder trains on.
    pub fn of(manifest: &Manifest, folder: &SessionFolder) -> Result<Option<TableReader>, DataError> {
        if !manifest.data.is_private() || manifest.data.schema().is_none() {
            return Ok(TableReader::shared(manifest));
        }
        let settings = TableSettings::read(folder).map_err(|error| DataError::Other(Box::new(error)))?;
        let ledger = Ledger::open(folder).map_err(|error| DataError::Other(Box::new(error)))?;
        let record_delta = record_delta(ledger.map(|ledger| ledger.budget()));
        Ok(TableReader::new(manifest, &settings).map(|reader| TableReader { record_delta, ..reader }))
    }

    /// The training and validation rows.
    pub fn open(&self, files: &[PathBuf]) -> Result<Data, DataError> {
        Ok(self.split(self.read(files).map_err(|error| DataError::Other(Box::new(error)))?, files)?.into())
    }

    /// All rows, in the order of the files.
    pub fn read(&self, files: &[PathBuf]) -> Result<Encoded, TableError> {
        driftless_datasets::read(files, &self.schema, &self.reading)
    }

    /// Splits the `rows` of these files.
    pub fn split(&self, rows: Encoded, files: &[PathBuf]) -> Result<Table, DataError> {
        let repeats = if self.record_delta.is_some() { Repeats::Apart } else { Repeats::Together };
        driftless_presets::tables::split(
            rows,
            files,
            (&self.schema, self.reading.dialect),
            self.seed,
            repeats,
        )
    }

    /// The bytes of memory that [`open`](Self::open) takes for so many rows. They are held twice while they are split.
    pub fn memory(&self, rows: u64) -> u64 {
        rows * (2 * size_of::<f32>() as u64 * (self.schema.columns.len() as u64 + 1) + SPLIT_BYTES)
    }

    pub fn profile(&self, files: &[PathBuf], needs_label: bool) -> Result<Profile, TableError> {
        let profile = Profile::read(files, &self.schema, &self.reading, needs_label)?;
        self.check_values(&profile).map(|()| profile)
    }

    /// Refuses numbers that cannot be what the schema means, unless the user has accepted them.
    pub fn check_values(&self, profile: &Profile) -> Result<(), TableError> {
        if self.accepts_values { Ok(()) } else { profile.check_values() }
    }

    /// Checks a site's training rows. Returns their number, and what to tell the user.
    pub fn check(&self, files: &[PathBuf]) -> Result<(u64, Vec<String>), TableError> {
        let profile = self.profile(files, true)?;
        let mut lines = [profile.notes(), profile.unused(), profile.warnings()].concat();
        lines.extend(self.check_records(&profile, files)?);
        if self.design.is_some() {
            lines.extend(self.site(files)?.note());
        }
        if let memory @ LARGE.. = self.memory(profile.rows) {
            lines.push(format!("note: this site's table takes another {} MB of memory", memory / 1_000_000));
        }
        if self.schema.balanced && self.record_delta.is_some() {
            lines.push(
                "note: this site does not oversample rare classes, because DP-SGD samples all records alike"
                    .into(),
            );
        }
        Ok((profile.rows, lines))
    }

    /// Checks that the groups and the delta suit the table. Returns a warning.
    pub fn check_records(&self, profile: &Profile, files: &[PathBuf]) -> Result<Option<String>, TableError> {
        let Some(delta) = self.record_delta else { return Ok(profile.ungrouped()) };
        files.iter().take(1).try_for_each(|file| profile.check_groups(file))?;
        let records = profile.records;
        if delta * (records as f64) < 1.0 {
            return Ok(None);
        }
        Err(TableError::Mismatch(format!(
            "delta {delta:e} is not below one over this site's {records} records, so the guarantee would allow some of them to be \
             disclosed. Give --privacy-delta {:e}",
            safe_delta(records)
        )))
    }
}

/// A power of ten that is at most a tenth of one over this many records.
fn safe_delta(records: u64) -> f64 {
    1.0 / 10_f64.powi(records.ilog10() as i32 + 2)
}

/// The delta of a budget that protects records.
pub fn record_delta(budget: Option<Budget>) -> Option<f64> {
    budget.filter(|budget| budget.unit == Unit::Record).map(|budget| budget.terms.delta)
}
