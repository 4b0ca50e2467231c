//! Reads a session's table as its rules and this site's own settings say.

use std::io::ErrorKind;
use std::path::PathBuf;

use driftless_compute::{Data, DataError};
use driftless_protocol::agreed::manifest::{Gaps, Manifest, Schema};
use driftless_tables::{Profile, Reading, Repeats, TableError};
use serde::{Deserialize, Serialize};

use crate::privacy::{Ledger, Unit};
use crate::store::{SessionFolder, StoreError, plain};

const FILE: &str = "table.toml";

/// How a site reads its own files.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TableSettings {
    pub sheet: Option<String>,
    /// Replaces the session's treatment of missing values.
    pub missing: Option<Gaps>,
}

impl TableSettings {
    pub(crate) fn read(folder: &SessionFolder) -> Result<TableSettings, StoreError> {
        let path = folder.path().join(FILE);
        let parsed = plain::read(&path, 4096)
            .and_then(|bytes| toml::from_slice(&bytes).map_err(std::io::Error::other));
        match parsed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(TableSettings::default()),
            parsed => parsed.map_err(|error| StoreError::io(&path, error)),
        }
    }

    /// The folder need not hold a session yet.
    pub(crate) fn write(&self, folder: &SessionFolder) -> Result<(), StoreError> {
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
pub(crate) struct TableReader {
    pub schema: Schema,
    pub reading: Reading,
    pub seed: [u8; 32],
    pub repeats: Repeats,
}

impl TableReader {
    /// The reader of any files with the session's columns, if it has a schema.
    pub(crate) fn new(manifest: &Manifest, settings: &TableSettings) -> Option<TableReader> {
        let schema = manifest.data.schema()?;
        let schema = Schema { gaps: settings.missing.unwrap_or(schema.gaps), ..schema.clone() };
        let reading = Reading::of(manifest, settings.sheet.as_deref());
        Some(TableReader { schema, reading, seed: manifest.seed, repeats: Repeats::Together })
    }

    /// The reader of the session's shared table.
    pub(crate) fn shared(manifest: &Manifest) -> Option<TableReader> {
        TableReader::new(
            manifest,
            &TableSettings { sheet: manifest.data.sheet().map(str::to_owned), missing: None },
        )
    }

    /// The reader of the table that this folder trains on.
    pub(crate) fn of(manifest: &Manifest, folder: &SessionFolder) -> Result<Option<TableReader>, DataError> {
        if !manifest.data.is_private() || manifest.data.schema().is_none() {
            return Ok(TableReader::shared(manifest));
        }
        let settings = TableSettings::read(folder).map_err(|error| DataError::Other(Box::new(error)))?;
        let ledger = Ledger::open(folder).map_err(|error| DataError::Other(Box::new(error)))?;
        let repeats = repeats_with(ledger.map(|ledger| ledger.budget().unit));
        Ok(TableReader::new(manifest, &settings).map(|reader| TableReader { repeats, ..reader }))
    }

    /// The training and validation rows.
    pub(crate) fn open(&self, files: &[PathBuf]) -> Result<Data, DataError> {
        driftless_presets::tables::open_as(files, &self.schema, &self.reading, self.seed, self.repeats)
    }

    pub(crate) fn profile(&self, files: &[PathBuf], needs_label: bool) -> Result<Profile<'_>, TableError> {
        Profile::read(files, &self.schema, &self.reading, needs_label)
    }

    /// Checks a site's training rows. Returns their number, and what to tell the user.
    pub(crate) fn check(&self, files: &[PathBuf]) -> Result<(u64, Vec<String>), TableError> {
        let profile = self.profile(files, true)?;
        let mut lines = [profile.notes(), profile.warnings()].concat();
        lines.extend(profile.ungrouped());
        if self.schema.balanced && self.repeats == Repeats::Apart {
            lines.push(
                "note: this site does not oversample rare classes, because DP-SGD samples all records alike"
                    .into(),
            );
        }
        Ok((profile.rows, lines))
    }
}

/// How a site with this unit of privacy splits equal rows.
pub(crate) fn repeats_with(unit: Option<Unit>) -> Repeats {
    if unit == Some(Unit::Record) { Repeats::Apart } else { Repeats::Together }
}
