//! The sites' validation metrics of a script or a table, their mean, and the criterion that chooses the best state.

mod candidates;
mod plateau;

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::session::message::Validation;
use serde::{Deserialize, Serialize};

pub use candidates::{Candidate, Candidates, bytes_of, was_rolled_back};
pub use plateau::{Plateau, Verdict};

/// The most metrics that a script may name.
const MAX_NAMED: usize = 16;

/// The metrics of the model at one height, on some validation rows.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Metrics {
    pub height: u64,
    pub rows: u32,
    pub loss: f32,
    pub accuracy: Option<f32>,
    pub balanced_accuracy: Option<f32>,
    pub auc: Option<f32>,
    /// The metrics that a script has named.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, f32>,
}

/// Metrics by the site that measured them.
pub type Reports = BTreeMap<PeerKey, Metrics>;

/// The height of the state that some reports are about.
pub fn height_of(reports: &Reports) -> Option<Height> {
    reports.values().map(|metrics| metrics.height).max()
}

impl Metrics {
    /// The metrics in a message, if they are possible.
    pub fn from_message(message: Validation, named: Vec<(String, u32)>) -> Option<Metrics> {
        let [accuracy, balanced_accuracy, auc] =
            [message.accuracy, message.balanced_accuracy, message.auc].map(|bits| bits.map(f32::from_bits));
        let named = named.into_iter().map(|(name, bits)| (name, f32::from_bits(bits))).collect();
        let (height, rows, loss) = (message.height, message.rows, f32::from_bits(message.loss));
        Some(Metrics { height, rows, loss, accuracy, balanced_accuracy, auc, named })
            .filter(Metrics::is_possible)
    }

    pub(crate) fn is_possible(&self) -> bool {
        let shares = [self.accuracy, self.balanced_accuracy, self.auc];
        self.rows > 0
            && self.loss.is_finite()
            && shares.iter().flatten().all(|share| (0.0..=1.0).contains(share))
            && self.named.len() <= MAX_NAMED
            && self.named.iter().all(|(name, value)| Manifest::is_metric_name(name) && value.is_finite())
    }

    pub fn message(&self) -> Validation {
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

    /// The mean over some sites, weighted by their rows. That of each metric covers the sites that have it.
    pub fn mean<'m>(all: impl Iterator<Item = &'m Metrics> + Clone) -> Option<Metrics> {
        let mean = |metric: &dyn Fn(&Metrics) -> Option<f32>| {
            let known = all.clone().filter_map(|one| Some((f64::from(metric(one)?), f64::from(one.rows))));
            let (sum, rows) =
                known.fold((0.0, 0.0), |(sum, all), (value, rows)| (sum + value * rows, all + rows));
            (rows > 0.0).then(|| (sum / rows) as f32)
        };
        let names: BTreeSet<&String> = all.clone().flat_map(|one| one.named.keys()).collect();
        let named = names
            .into_iter()
            .filter_map(|name| Some((name.clone(), mean(&|one| one.named.get(name).copied())?)));
        Some(Metrics {
            height: all.clone().map(|one| one.height).max()?,
            rows: all.clone().map(|one| one.rows).fold(0, u32::saturating_add),
            loss: mean(&|one| Some(one.loss))?,
            accuracy: mean(&|one| one.accuracy),
            balanced_accuracy: mean(&|one| one.balanced_accuracy),
            auc: mean(&|one| one.auc),
            named: named.collect(),
        })
    }

    /// The text that follows the loss, if these are the mean metrics of this many `sites`. Only the loss and the accuracy then
    /// equal those of all rows together.
    pub fn scores(&self, sites: usize) -> String {
        let mut others = scores(None, self.balanced_accuracy, self.auc);
        others.extend(self.named.iter().map(|(name, value)| format!(", {name} {value:.4}")));
        if let Some(list) = others.strip_prefix(", ").filter(|_| sites > 1) {
            others = format!(" (means of the sites' figures: {list})");
        }
        scores(self.accuracy, None, None) + &others
    }
}

/// The metric that chooses the best state. The default is the lowest loss.
#[derive(Debug, Default)]
pub struct Criterion {
    pub name: Option<String>,
    pub maximize: bool,
}

impl Criterion {
    pub fn of(manifest: &Manifest) -> Criterion {
        Criterion { name: manifest.best_metric.clone(), maximize: manifest.maximize }
    }

    /// The metric, with the sign by which lower is better.
    pub(crate) fn cost(&self, metrics: &Metrics) -> Option<f32> {
        let value = match self.name.as_deref() {
            None | Some("loss") => metrics.loss,
            Some("accuracy") => metrics.accuracy?,
            Some(name) => *metrics.named.get(name)?,
        };
        Some(if self.maximize { -value } else { value })
    }

    /// The mean cost in `reports`, over the sites that also have one in `other`.
    pub(crate) fn shared_cost(&self, reports: &Reports, other: &Reports) -> Option<f32> {
        let both =
            reports.iter().filter(|(site, _)| other.get(*site).is_some_and(|one| self.cost(one).is_some()));
        self.cost(&Metrics::mean(both.map(|(_, metrics)| metrics))?)
    }

    /// Whether a state beats another at the sites that measured both.
    pub fn is_better(&self, state: &Reports, other: &Reports) -> bool {
        self.shared_cost(state, other)
            .zip(self.shared_cost(other, state))
            .is_some_and(|(own, other)| own < other)
    }

    /// Whether a state looks damaged beside another. A score's scale is unknown, so the loss counts too.
    pub fn is_far_worse(&self, state: &Reports, other: &Reports) -> bool {
        !self.is_better(state, other)
            && (self.has_jumped(state, other) || Criterion::default().has_jumped(state, other))
    }

    /// Whether the cost has jumped both at the sites that measured the two states, and by all their figures.
    fn has_jumped(&self, state: &Reports, other: &Reports) -> bool {
        let jumps = |from: Option<f32>, to: Option<f32>| {
            from.zip(to).is_some_and(|(from, to)| is_spike(from.into(), to.into()))
        };
        jumps(self.shared_cost(other, state), self.shared_cost(state, other))
            && jumps(self.shared_cost(other, other), self.shared_cost(state, state))
    }
}

/// The classification metrics that are known, each after a comma.
pub fn scores(accuracy: Option<f32>, balanced_accuracy: Option<f32>, auc: Option<f32>) -> String {
    let percent =
        |name: &str, share: Option<f32>| share.map(|share| format!(", {name} {:.1}%", 100.0 * share));
    let auc = auc.map(|auc| format!(", AUC {auc:.3}"));
    [percent("accuracy", accuracy), percent("balanced accuracy", balanced_accuracy), auc]
        .into_iter()
        .flatten()
        .collect()
}

/// Whether a loss is so far above the best one that the model is probably damaged.
pub fn is_spike(best: f64, loss: f64) -> bool {
    loss.is_nan() || loss > best + 0.25 * (best.abs() + 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_shows_in_the_loss_when_a_score_chooses() {
        let dice = Criterion { name: Some("dice".into()), maximize: true };
        let at = |loss, score| {
            let metrics =
                Metrics { rows: 10, loss, named: [("dice".into(), score)].into(), ..Metrics::default() };
            Reports::from([(PeerKey([1; 32]), metrics)])
        };
        assert_eq!(
            [0.45, 0.95].map(|score| dice.is_far_worse(&at(0.9, score), &at(0.2, 0.9))),
            [true, false]
        );
    }
}
