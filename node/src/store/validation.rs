//! Stores the sites' latest validation metrics of a table session. Of a language model it stores only the latest loss.

use std::collections::BTreeMap;

use driftless_protocol::PeerKey;
use driftless_protocol::session::message::Validation;
use serde::{Deserialize, Serialize};

use super::notes::Note;

/// Each site's latest metrics.
pub(crate) const LATEST: Note<Reports> = Note::named("validation.json");
/// The height and the value of a language model's latest validation loss.
pub(crate) const LOSS: Note<Option<(u64, f32)>> = Note::named("validation-loss.json");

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

/// Whether a loss is so far above the best one that the model is probably damaged.
pub(crate) fn is_spike(best: f64, loss: f64) -> bool {
    loss.is_nan() || loss > best + 0.25 * (best.abs() + 1.0)
}

/// What to do about such a loss.
pub(crate) const SPIKE_REMEDY: &str =
    "The session's owner can go back with `driftless change --rollback best`";
