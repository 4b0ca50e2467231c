//! How the model does on the rows that each house holds back, as the houses told: a file in the session's folder.

use std::collections::BTreeMap;

use driftless_protocol::PeerKey;
use serde::{Deserialize, Serialize};

use crate::store::{SessionFolder, StoreError};

const FILE: &str = "held-out.json";

/// One house's word.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// The model's height.
    pub height: u64,
    /// Nats per row, or the mean squared error in deviations of the label.
    pub loss: f64,
    /// Share of the rows whose class is told, where there are classes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accuracy: Option<f64>,
}

impl Figures {
    /// Which of two models does better, in a number that grows with it.
    fn good(&self) -> f64 {
        self.accuracy.unwrap_or(-self.loss)
    }
}

/// The last word of each house. A damaged file is as good as none: houses tell again.
pub fn all(folder: &SessionFolder) -> BTreeMap<PeerKey, Figures> {
    let bytes = std::fs::read(folder.path().join(FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Keeps a house's word in the place of its last one.
///
/// # Errors
/// The file cannot be written.
pub fn keep(folder: &SessionFolder, member: PeerKey, figures: Figures) -> Result<(), StoreError> {
    let mut known = all(folder);
    known.insert(member, figures);
    folder.put(FILE, &serde_json::to_vec(&known).unwrap_or_default())
}

/// All houses in a sentence: the mean, and the one for which the model does worst.
pub fn sum<'a>(all: impl Iterator<Item = (&'a PeerKey, &'a Figures)>) -> Option<String> {
    let all: Vec<(&PeerKey, &Figures)> = all.collect();
    let (house, worst) = all.iter().min_by(|one, other| one.1.good().total_cmp(&other.1.good()))?;
    let told = |share: f64| format!("accuracy {:.1}%", 100.0 * share);
    let accuracies: Option<Vec<f64>> = all.iter().map(|(_, figures)| figures.accuracy).collect();
    let (mean, worst) = match (accuracies, worst.accuracy) {
        (Some(shares), Some(worst)) => (told(shares.iter().sum::<f64>() / shares.len() as f64), told(worst)),
        _ => {
            let losses: f64 = all.iter().map(|(_, figures)| figures.loss).sum();
            (format!("loss {:.3}", losses / all.len() as f64), format!("{:.3}", worst.loss))
        }
    };
    Some(format!("Validation: mean {mean} across {} sites, worst for {} ({worst})", all.len(), house.short()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_of_each_house_stays_and_the_worst_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let folder = SessionFolder::at(folder.path());
        assert_eq!(sum(all(&folder).iter()), None);
        let told = |accuracy: f64| Figures { height: 7, loss: 0.5, accuracy: Some(accuracy) };
        for (house, accuracy) in [(1, 0.2), (2, 0.7), (1, 0.9)] {
            keep(&folder, PeerKey([house; 32]), told(accuracy)).unwrap();
        }
        let text = "Validation: mean accuracy 80.0% across 2 sites, worst for 02020202 (accuracy 70.0%)";
        assert_eq!(sum(all(&folder).iter()).unwrap(), text);
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        assert!(all(&folder).is_empty());
    }
}
