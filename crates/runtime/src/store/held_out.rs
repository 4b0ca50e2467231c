//! Stores the validation metrics that each site reports, in a file in the session's folder.

use std::collections::BTreeMap;

use driftless_protocol::PeerKey;
use serde::{Deserialize, Serialize};

use crate::store::{SessionFolder, StoreError};

const FILE: &str = "held-out.json";

/// The validation metrics of one site.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// The model's height.
    pub height: u64,
    /// Nats per row, or the mean squared error in units of the label's standard deviation.
    pub loss: f64,
    /// Accuracy, for classification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accuracy: Option<f64>,
}

impl Figures {
    /// A score for comparing sites; higher is better.
    fn good(&self) -> f64 {
        self.accuracy.unwrap_or(-self.loss)
    }
}

/// The latest metrics of each site. A damaged file is ignored, since sites report again.
pub fn all(folder: &SessionFolder) -> BTreeMap<PeerKey, Figures> {
    let bytes = std::fs::read(folder.path().join(FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Replaces a site's metrics.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn keep(folder: &SessionFolder, member: PeerKey, metrics: Figures) -> Result<(), StoreError> {
    let mut known = all(folder);
    known.insert(member, metrics);
    folder.put(FILE, &serde_json::to_vec(&known).unwrap_or_default())
}

/// Summarizes all sites in one sentence: the mean, and the worst site.
pub fn sum<'a>(all: impl Iterator<Item = (&'a PeerKey, &'a Figures)>) -> Option<String> {
    let all: Vec<(&PeerKey, &Figures)> = all.collect();
    let (site, worst) = all.iter().min_by(|one, other| one.1.good().total_cmp(&other.1.good()))?;
    let with_accuracy = |share: f64| format!("accuracy {:.1}%", 100.0 * share);
    let accuracies: Option<Vec<f64>> = all.iter().map(|(_, metrics)| metrics.accuracy).collect();
    let (mean, worst) = match (accuracies, worst.accuracy) {
        (Some(shares), Some(worst)) => {
            (with_accuracy(shares.iter().sum::<f64>() / shares.len() as f64), with_accuracy(worst))
        }
        _ => {
            let losses: f64 = all.iter().map(|(_, metrics)| metrics.loss).sum();
            (format!("loss {:.3}", losses / all.len() as f64), format!("{:.3}", worst.loss))
        }
    };
    Some(format!("Validation: mean {mean} across {} sites, worst for {} ({worst})", all.len(), site.short()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_metrics_of_each_site_are_kept_and_the_worst_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let folder = SessionFolder::at(folder.path());
        assert_eq!(sum(all(&folder).iter()), None);
        let with_accuracy = |accuracy: f64| Figures { height: 7, loss: 0.5, accuracy: Some(accuracy) };
        for (site, accuracy) in [(1, 0.2), (2, 0.7), (1, 0.9)] {
            keep(&folder, PeerKey([site; 32]), with_accuracy(accuracy)).unwrap();
        }
        let text = "Validation: mean accuracy 80.0% across 2 sites, worst for 02020202 (accuracy 70.0%)";
        assert_eq!(sum(all(&folder).iter()).unwrap(), text);
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        assert!(all(&folder).is_empty());
    }
}
