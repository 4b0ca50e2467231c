//! The manifest's description of the dataset, and whether it is shared or private to each peer.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::schema::{Rows, Schema, SiteSettings};
use crate::basics::identity::Hash;

/// The session's dataset.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Data {
    /// All peers have the same files, and samples are leased.
    Public {
        /// The files, in the order of the samples.
        files: Vec<DataFile>,
        /// Training samples of all files together.
        samples_per_epoch: u64,
    },
    /// Each peer has its own files, and nothing is leased.
    Private {
        /// The most tokens that one contribution may claim.
        max_tokens_per_slot: u64,
    },
    /// Tabular data with a schema that all peers share.
    Table {
        /// The columns.
        schema: Schema,
        /// Where the rows are.
        rows: Rows,
    },
    /// The dataset of an external model, of which every peer has a copy. Samples are leased by their index.
    Indexed {
        /// The dataset's length.
        samples_per_epoch: u64,
        /// Nothing is counted until this many peers contribute.
        start_with: u16,
    },
    /// The datasets of an external model, of which each site has its own.
    Sites(SiteSettings),
}

/// Which peers hold the dataset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Held<'a> {
    /// All peers have the same files, and samples are leased.
    ByAll {
        /// The files, in the order of the samples.
        files: &'a [DataFile],
        /// Training samples of all files together.
        samples_per_epoch: u64,
    },
    /// Each peer has its own; nothing is leased.
    ByEach {
        /// The most tokens that one contribution may claim.
        max_tokens_per_slot: u64,
    },
}

impl Data {
    /// Which peers hold the dataset.
    pub fn held(&self) -> Held<'_> {
        match self {
            Data::Public { files, samples_per_epoch }
            | Data::Table {
                rows: Rows::Shared { files, samples_per_epoch } | Rows::Sheet { files, samples_per_epoch, .. },
                ..
            } => Held::ByAll { files, samples_per_epoch: *samples_per_epoch },
            Data::Private { max_tokens_per_slot } => {
                Held::ByEach { max_tokens_per_slot: *max_tokens_per_slot }
            }
            Data::Indexed { samples_per_epoch, .. } => {
                Held::ByAll { files: &[], samples_per_epoch: *samples_per_epoch }
            }
            Data::Table { rows: Rows::Sites(_), .. } | Data::Sites(_) => {
                Held::ByEach { max_tokens_per_slot: u64::MAX }
            }
        }
    }

    /// Whether each peer has its own.
    pub fn is_private(&self) -> bool {
        matches!(self.held(), Held::ByEach { .. })
    }

    /// The table's schema, if there is one.
    pub fn schema(&self) -> Option<&Schema> {
        match self {
            Data::Table { schema, .. } => Some(schema),
            Data::Public { .. } | Data::Private { .. } | Data::Indexed { .. } | Data::Sites(_) => None,
        }
    }

    /// The sheet of a shared workbook, if the manifest names one.
    pub fn sheet(&self) -> Option<&str> {
        if let Data::Table { rows: Rows::Sheet { name, .. }, .. } = self { Some(name) } else { None }
    }

    /// The settings for sites that keep their own rows.
    pub fn site_settings(&self) -> Option<&SiteSettings> {
        match self {
            Data::Table { rows: Rows::Sites(sites), .. } | Data::Sites(sites) => Some(sites),
            _ => None,
        }
    }

    /// The number of members that must have joined before anything is counted.
    pub(crate) fn start_with(&self) -> u16 {
        match self {
            Data::Indexed { start_with, .. } => *start_with,
            _ => self.site_settings().map_or(0, |sites| sites.start_with),
        }
    }
}

/// A public file.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DataFile {
    /// Its name, without a folder.
    pub name: String,
    /// Bytes.
    pub length: u64,
    /// Its BLAKE3 root.
    pub root: Hash,
}
