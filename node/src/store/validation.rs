//! Stores the sites' latest validation metrics of a table session, and the certified state with the lowest validation loss.
//! Of a language model it stores only the latest loss.

use std::collections::BTreeMap;
use std::io::{self, BufRead};

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::{Page, State};
use driftless_protocol::session::message::Validation;
use driftless_protocol::{Hash, PeerKey};
use serde::{Deserialize, Serialize};

use super::{SessionFolder, StoreError, plain};

const LATEST: &str = "validation.json";
const LOSS: &str = "validation-loss.json";
/// A line of JSON, then the control page, then the pages.
const BEST: &str = "best-state";

/// The metrics of the model at one height, on some validation rows.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Metrics {
    pub height: u64,
    pub rows: u32,
    pub loss: f32,
    pub accuracy: Option<f32>,
    pub balanced_accuracy: Option<f32>,
    pub auc: Option<f32>,
}

/// Metrics by the site that measured them.
pub(crate) type Reports = BTreeMap<PeerKey, Metrics>;

impl Metrics {
    /// The metrics in a message, if they are possible.
    pub(crate) fn from_message(message: Validation) -> Option<Metrics> {
        let shares =
            [message.accuracy, message.balanced_accuracy, message.auc].map(|bits| bits.map(f32::from_bits));
        let ([accuracy, balanced_accuracy, auc], loss) = (shares, f32::from_bits(message.loss));
        let is_possible = loss.is_finite()
            && loss >= 0.0
            && shares.iter().flatten().all(|share| (0.0..=1.0).contains(share));
        let Validation { height, rows, .. } = message;
        (is_possible && rows > 0).then_some(Metrics { height, rows, loss, accuracy, balanced_accuracy, auc })
    }

    pub(crate) fn message(&self) -> Validation {
        let [accuracy, balanced_accuracy, auc] =
            [self.accuracy, self.balanced_accuracy, self.auc].map(|share| share.map(f32::to_bits));
        Validation {
            height: self.height,
            rows: self.rows,
            loss: self.loss.to_bits(),
            accuracy,
            balanced_accuracy,
            auc,
        }
    }

    /// The mean over some sites, weighted by their rows.
    pub(crate) fn mean<'m>(all: impl Iterator<Item = &'m Metrics> + Clone) -> Option<Metrics> {
        let mean = |metric: fn(&Metrics) -> Option<f32>| {
            let known = all.clone().filter_map(|one| Some((f64::from(metric(one)?), f64::from(one.rows))));
            let (sum, rows) =
                known.fold((0.0, 0.0), |(sum, all), (value, rows)| (sum + value * rows, all + rows));
            (rows > 0.0).then(|| (sum / rows) as f32)
        };
        Some(Metrics {
            height: all.clone().map(|one| one.height).max()?,
            rows: all.clone().map(|one| one.rows).fold(0, u32::saturating_add),
            loss: mean(|one| Some(one.loss))?,
            accuracy: mean(|one| one.accuracy),
            balanced_accuracy: mean(|one| one.balanced_accuracy),
            auc: mean(|one| one.auc),
        })
    }
}

/// The classification metrics that are known, each after a comma.
pub(crate) fn scores(accuracy: Option<f32>, balanced_accuracy: Option<f32>, auc: Option<f32>) -> String {
    let percent =
        |name: &str, share: Option<f32>| share.map(|share| format!(", {name} {:.1}%", 100.0 * share));
    let auc = auc.map(|auc| format!(", AUC {auc:.3}"));
    [percent("accuracy", accuracy), percent("balanced accuracy", balanced_accuracy), auc]
        .into_iter()
        .flatten()
        .collect()
}

/// Each site's latest metrics. A damaged file is ignored, since sites report again.
pub(crate) fn latest(folder: &SessionFolder) -> Reports {
    serde_json::from_slice(&plain::read(&folder.path().join(LATEST), 4 << 20).unwrap_or_default())
        .unwrap_or_default()
}

pub(crate) fn keep_latest(folder: &SessionFolder, reports: &Reports) -> Result<(), StoreError> {
    folder.put(LATEST, &serde_json::to_vec(reports).unwrap_or_default())
}

/// The height and the value of a language model's latest validation loss. A damaged file is ignored.
pub(crate) fn loss(folder: &SessionFolder) -> Option<(u64, f32)> {
    serde_json::from_slice(&plain::read(&folder.path().join(LOSS), 256).ok()?).ok()
}

pub(crate) fn keep_loss(folder: &SessionFolder, height: u64, loss: f32) -> Result<(), StoreError> {
    folder.put(LOSS, &serde_json::to_vec(&(height, loss)).unwrap_or_default())
}

#[derive(Serialize, Deserialize)]
struct Header {
    digest: Hash,
    control_bytes: usize,
    pages: Vec<Hash>,
    reports: Reports,
}

pub(crate) fn keep_best(folder: &SessionFolder, state: &State, reports: &Reports) -> Result<(), StoreError> {
    let (control, pages) = (state.control.to_bytes(), state.pages().map(Page::hash).collect());
    let header =
        Header { digest: state.digest(), control_bytes: control.len(), pages, reports: reports.clone() };
    let mut bytes = serde_json::to_vec(&header).unwrap_or_default();
    bytes.push(b'\n');
    bytes.extend(control);
    state.pages().for_each(|page| bytes.extend(page.bytes()));
    folder.put(BEST, &bytes)
}

/// The best state and its metrics, if there is one yet.
pub(crate) fn best(
    folder: &SessionFolder,
    charter: &Charter,
) -> Result<Option<(State, Reports)>, StoreError> {
    let path = folder.path().join(BEST);
    let read = || -> io::Result<(State, Reports)> {
        let bytes = plain::read(&path, u64::from(u32::MAX))?;
        let (mut rest, mut line) = (&bytes[..], String::new());
        rest.read_line(&mut line)?;
        let header: Header = serde_json::from_str(&line)?;
        let mut take = |length: usize| rest.split_off(..length).unwrap_or_default();
        let control = ControlPage::from_bytes(take(header.control_bytes)).map_err(io::Error::other)?;
        let page = |root, values: usize| Page::from_bytes(root, take(4 * values), values);
        let state =
            State::assemble(control, &charter.shape(), &header.pages, page).map_err(io::Error::other)?;
        match state.digest() == header.digest {
            true => Ok((state, header.reports)),
            false => Err(io::Error::other("its state does not have the certified digest")),
        }
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| StoreError::io(&path, error)),
    }
}
