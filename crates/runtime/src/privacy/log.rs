//! `audit.jsonl`: an append-only log of what left a site, one JSON object a line.
//!
//! An entry is durable before the update or message that it describes can leave. The log can therefore list an update that a crash
//! or a closed slot kept from being sent, but it never misses one that was sent.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use driftless_platform::FileExt;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::{Hash, PeerKey};
use serde::{Deserialize, Serialize};

use crate::store::{SessionFolder, StoreError, plain};

pub(super) const FILE: &str = "audit.jsonl";
/// No line is longer than this.
const LONGEST_LINE: u64 = 4096;

/// One line of the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// Seconds since 1970.
    pub time: u64,
    /// The height of this site's state at that time.
    pub height: Height,
    #[serde(flatten)]
    pub what: Logged,
}

/// What an entry records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Logged {
    /// The first line. `complete` is false if the folder took part in the session before it had a log.
    Begun { complete: bool },
    /// An update, with its hash before masking. A batch of per-sample measurements has neither length nor hash.
    Update {
        stream: u16,
        ordinal: u32,
        bytes: u64,
        hash: Option<Hash>,
        noise: bool,
        /// Whether it may include the mean of the site's gradients.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        gradient: bool,
        /// Whether it may include running statistics.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        statistics: bool,
        /// Whether it may include the site's calibration.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        metrics: bool,
    },
    /// Validation metrics for the other members.
    Metrics(SentMetrics),
    /// The signed statement that accompanies an update.
    Announcement(Announced),
    /// A statement about the site's noise and its validation loss.
    Declaration(Declared),
    /// The display name for the other members.
    Name { text: String, serial: Option<u64> },
    /// A peer that can fetch updates: a member or voter, or else one that showed an invitation.
    Recipient { key: PeerKey, member: bool },
}

/// The content of a message with validation metrics. Earlier releases logged only the loss and the accuracy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SentMetrics {
    /// The height of the model that was measured.
    pub model_height: Option<Height>,
    pub rows: Option<u32>,
    pub loss: Option<f64>,
    pub accuracy: Option<f64>,
    pub balanced_accuracy: Option<f64>,
    pub auc: Option<f64>,
    /// The metrics that a script has named.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, f32>,
}

/// The content of an update's announcement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Announced {
    pub stream: u16,
    pub ordinal: u32,
    /// The digest of the parameters that the update started from.
    pub base: Hash,
    /// The hash of the update as it is sent, after any masking.
    pub root: Hash,
    pub bytes: u64,
    /// The sites that get encrypted shares of its masks.
    pub shares_for: Vec<PeerKey>,
    pub steps: u32,
    pub tokens: u64,
    /// With private data, the site's training rows, or 0 if its weight does not depend on them. Otherwise the leased samples that were used.
    pub samples: u64,
    /// Steps per 1000 seconds.
    pub speed: u32,
}

/// The content of a declaration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Declared {
    /// The height of the state at which it was made.
    pub model_height: Height,
    pub epsilon: Option<f32>,
    pub per_record: Option<bool>,
    /// Whether the validation loss has stopped improving.
    pub converged: bool,
    /// The height that it has then named as the best.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub best: Option<Height>,
}

/// The log, open for appending.
#[derive(Debug)]
pub(super) struct AuditLog {
    path: PathBuf,
    file: File,
    /// The length of its complete lines.
    length: u64,
}

impl AuditLog {
    /// Opens the log, or begins it at `height`.
    pub(super) fn open(
        folder: &SessionFolder,
        height: Height,
        complete: bool,
    ) -> Result<AuditLog, StoreError> {
        let path = folder.path().join(FILE);
        let failed = |error| StoreError::io(&path, error);
        if !path.try_exists().map_err(failed)? {
            folder.put(FILE, &line(height, Logged::Begun { complete }).map_err(failed)?)?;
        }
        let file = File::options().read(true).write(true).open(&path).map_err(failed)?;
        let length = complete_length(&file).map_err(failed)?;
        Ok(AuditLog { path, file, length })
    }

    /// Appends an entry and waits until it is durable.
    pub(super) fn append(&mut self, height: Height, what: Logged) -> Result<(), StoreError> {
        let written = line(height, what).and_then(|line| {
            // A crash or a failed write may have left part of a line, whose update was never sent.
            self.file.set_len(self.length)?;
            self.file.write_all_at(&line, self.length)?;
            self.file.sync_data()?;
            Ok(line.len() as u64)
        });
        self.length += written.map_err(|error| StoreError::io(&self.path, error))?;
        Ok(())
    }
}

fn line(height: Height, what: Logged) -> io::Result<Vec<u8>> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let mut bytes = serde_json::to_vec(&Entry { time, height, what })?;
    bytes.push(b'\n');
    Ok(bytes)
}

fn complete_length(file: &File) -> io::Result<u64> {
    let length = file.metadata()?.len();
    let from = length.saturating_sub(LONGEST_LINE);
    let mut tail = vec![0; (length - from) as usize];
    file.read_exact_at(&mut tail, from)?;
    Ok(tail.iter().rposition(|byte| *byte == b'\n').map_or(length, |at| from + at as u64 + 1))
}

/// The content of a log.
#[derive(Debug, Default)]
pub struct Logbook {
    pub entries: Vec<Entry>,
    /// The number of lines that cannot be read.
    pub damaged: usize,
}

impl Logbook {
    /// Reads a folder's log, if it has one. A node may be appending to it.
    pub fn read(folder: &SessionFolder) -> Result<Option<Logbook>, StoreError> {
        let path = folder.path().join(FILE);
        let failed = |error| StoreError::io(&path, error);
        let mut reader = match plain::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => BufReader::new(opened.map_err(failed)?),
        };
        let (mut book, mut line) = (Logbook::default(), Vec::new());
        while reader.read_until(b'\n', &mut line).map_err(failed)? > 0 && line.ends_with(b"\n") {
            match serde_json::from_slice(&line) {
                Ok(entry) => book.entries.push(entry),
                Err(_) => book.damaged += 1,
            }
            line.clear();
        }
        Ok(Some(book))
    }

    /// Whether the log goes back to the folder's first run.
    pub fn is_complete(&self) -> bool {
        self.entries.first().is_some_and(|entry| entry.what == Logged::Begun { complete: true })
    }

    /// The peers that showed this site an invitation and never became members.
    pub fn followers(&self) -> BTreeSet<PeerKey> {
        let keys = |wanted: bool| -> BTreeSet<PeerKey> {
            let key = |entry: &Entry| match entry.what {
                Logged::Recipient { key, member } if member == wanted => Some(key),
                _ => None,
            };
            self.entries.iter().filter_map(key).collect()
        };
        &keys(false) - &keys(true)
    }

    /// Whether an update may have left.
    pub fn has_sent(&self) -> bool {
        let has_update = self.entries.iter().any(|entry| matches!(entry.what, Logged::Update { .. }));
        has_update || self.damaged > 0 || !self.is_complete()
    }
}
