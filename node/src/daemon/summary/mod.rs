//! The summary of a run: its progress, curves, members and result. The node keeps it in the session's folder, and its last
//! lines, `status`, the dashboard, `history` and the model card show it.
//!
//! The file may be behind the chain after a crash, and earlier releases wrote none, so [`Summary::load`] completes it.

mod commands;
mod history;
#[cfg(test)]
mod tests;
mod text;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Manifest, Target, Weight};
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::session::credit::Credit;
use serde::{Deserialize, Serialize};

use driftless_runtime::offline::OfflineError;
use driftless_runtime::offline::verify;
use driftless_runtime::store::notes::Note;
use driftless_runtime::store::validation::{self, Metrics};
use driftless_runtime::store::{Folder, SessionFolder, StoreError};

pub(crate) use commands::{model_commands, selector};
pub(crate) use history::{History, Sample};
pub(crate) use text::{Figure, lines};

const FILE: Note<Summary> = Note::named("summary.json");
/// A summary lists this peer, and this many members with the most tokens.
const MAX_PEERS: usize = 50;
/// When this many validation losses are kept, every second one is dropped.
const MAX_LOSSES: usize = 600;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    pub height: Height,
    pub tokens: u64,
    pub stop_at: Option<u64>,
    /// What those count, if that is not tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// What the label of a regression is divided by.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label_scale: Option<f32>,
    pub finished: Option<Finish>,
    /// The latest validation that no rollback has undone.
    pub result: Option<Validation>,
    /// The metrics of that validation that a script has named.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub named_metrics: BTreeMap<String, f32>,
    /// The number of peers with counted tokens.
    pub contributors: usize,
    /// Past and present members, those with the most tokens first.
    pub peers: Vec<Peer>,
    pub curves: History,
    pub validation_losses: BTreeMap<Height, f64>,
}

/// Why training is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Finish {
    /// The session has all its tokens.
    Complete,
    /// The validation loss has stopped improving.
    Converged,
}

/// The metrics of the model at one height.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Validation {
    pub height: Height,
    pub loss: f64,
    pub accuracy: Option<f32>,
    pub balanced_accuracy: Option<f32>,
    pub auc: Option<f32>,
    /// The number of validation samples, and of the sites that have them, if that is known.
    pub rows: Option<u32>,
    pub sites: Option<usize>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub key: PeerKey,
    pub name: Option<String>,
    pub tokens: u64,
    pub updates: u64,
    /// Its fraction of all tokens.
    pub share: f64,
    /// Its fraction of the mean of the updates, if sites are weighted by their rows.
    pub weight: Option<f64>,
    pub own: bool,
    pub member: bool,
    pub voter: bool,
}

/// What a session counts, in the plural.
pub(crate) fn unit(manifest: &Manifest) -> &'static str {
    if manifest.model.is_external() { "samples" } else { manifest.unit() }
}

impl Validation {
    /// The mean `metrics` of this many sites.
    pub(crate) fn pooled(metrics: Metrics, sites: usize) -> Validation {
        let Metrics { height, rows, loss, accuracy, balanced_accuracy, auc, .. } = metrics;
        let (loss, rows, sites) = (loss.into(), Some(rows), Some(sites));
        Validation { height, loss, accuracy, balanced_accuracy, auc, rows, sites }
    }

    /// The newest metrics that the session's driver has stored.
    fn stored(folder: &SessionFolder) -> Option<Validation> {
        if let Some((height, loss)) = validation::LOSS.read(folder) {
            return Some(Validation { height, loss: loss.into(), ..Validation::default() });
        }
        let reports = validation::latest_pooled(folder);
        Some(Validation::pooled(Metrics::mean(reports.values())?, reports.len()))
    }

    /// Whether a rollback among these `changes` has discarded the model that was measured.
    pub(crate) fn is_undone_by(&self, changes: &[(Height, Change)]) -> bool {
        let mut rollbacks = changes.iter().filter_map(|(at, change)| Some((*at, change.rollback()?.height)));
        rollbacks.any(|(at, target)| target < self.height && self.height < at)
    }
}

impl Summary {
    /// The stored summary, without a look at the chain. It is empty if the file is missing or damaged.
    pub(crate) fn read(folder: &SessionFolder) -> Summary {
        let mut summary = FILE.read(folder);
        let known = summary.result.map(|result| result.height);
        if let Some(newer) = Validation::stored(folder).filter(|stored| Some(stored.height) > known) {
            summary.validated(newer);
            summary.read_named_metrics(folder);
        }
        summary
    }

    /// The summary of a session that is not running, as of its last stored block.
    pub(crate) fn load(data: &Folder, folder: &SessionFolder) -> Result<Summary, OfflineError> {
        let (mut summary, charter) = (Summary::read(folder), verify::charter_of(folder)?);
        if let (credit, Some(control)) = verify::credit_and_head(folder, &charter)? {
            summary.update(&charter, &control, &credit, data.identity()?.map(|signer| signer.key()));
        }
        if summary.unweighted() > 0 {
            summary.weigh(folder, &charter);
        }
        Ok(summary)
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self, folder: &SessionFolder) -> Result<(), StoreError> {
        FILE.write(folder, self)
    }

    pub(crate) fn without_curves(&self) -> Summary {
        Summary {
            curves: History::default(),
            validation_losses: BTreeMap::new(),
            peers: self.peers.clone(),
            named_metrics: self.named_metrics.clone(),
            unit: self.unit.clone(),
            ..*self
        }
    }

    /// This peer, if it has ever been a member.
    pub(crate) fn own(&self) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.own)
    }

    /// Follows the session's state. An earlier one, as a restart replays them, changes nothing.
    pub(crate) fn update(
        &mut self,
        charter: &Charter,
        control: &ControlPage,
        credit: &Credit,
        own: Option<PeerKey>,
    ) {
        if control.height < self.height {
            return;
        }
        (self.height, self.tokens) = (control.height, control.counted_tokens);
        self.stop_at = charter.stop_at(control);
        let manifest = &charter.manifest;
        self.unit = Some(unit(manifest)).filter(|unit| *unit != "tokens").map(String::from);
        self.label_scale = match manifest.data.schema().map(|schema| &schema.label.holds) {
            Some(Target::Value(scale)) if !manifest.method.is_exact() => Some(scale.spread),
            _ => None,
        };
        self.finished = match charter.is_complete(control) {
            true => Some(Finish::Complete),
            false => control.has_converged().then_some(Finish::Converged),
        };
        self.result.take_if(|result| result.is_undone_by(control.changes()));
        self.contributors = credit.totals.values().filter(|total| total.tokens > 0).count();
        self.peers = self.ranked(control, credit, own);
    }

    fn ranked(&self, control: &ControlPage, credit: &Credit, own: Option<PeerKey>) -> Vec<Peer> {
        let members = control.members.iter().map(|member| &member.key);
        let mut keys = Vec::from_iter(credit.totals.keys().chain(members).copied().collect::<BTreeSet<_>>());
        keys.sort_by_key(|key| Reverse(credit.totals.get(key).map_or(0, |total| total.tokens)));
        let all_tokens = credit.tokens().max(1) as f64;
        let listed =
            keys.into_iter().enumerate().filter(|(rank, key)| *rank < MAX_PEERS || Some(*key) == own);
        let peer = |(_, key): (usize, PeerKey)| {
            let total = credit.totals.get(&key).cloned().unwrap_or_default();
            Peer {
                key,
                name: total.name().map(str::to_owned),
                tokens: total.tokens,
                updates: total.updates,
                share: total.tokens as f64 / all_tokens,
                weight: self.peers.iter().find(|peer| peer.key == key).and_then(|peer| peer.weight),
                own: Some(key) == own,
                member: control.member(&key).is_some(),
                voter: control.seat_of(&key).is_some(),
            }
        };
        listed.map(peer).collect()
    }

    /// The number of members whose weight is unknown although they have been counted.
    pub(crate) fn unweighted(&self) -> usize {
        self.peers.iter().filter(|peer| peer.member && peer.updates > 0 && peer.weight.is_none()).count()
    }

    /// Reads the sites' weights from the chain, if they follow from their rows. They stay as they are if it cannot be read.
    pub(crate) fn weigh(&mut self, folder: &SessionFolder, charter: &Charter) {
        let Some(Weight::Rows { .. }) = charter.features.site_weight else { return };
        let weights = verify::weights(folder, charter).unwrap_or_default();
        let sum: f64 = weights.values().map(|weight| *weight as f64).sum();
        for peer in self.peers.iter_mut().filter(|_| sum > 0.0) {
            peer.weight = weights.get(&peer.key).map(|weight| *weight as f64 / sum);
        }
    }

    /// Completes the result, since events carry no named metrics.
    pub(crate) fn read_named_metrics(&mut self, folder: &SessionFolder) {
        let reports = self.result.map(|result| validation::reports_at(folder, result.height));
        self.named_metrics = Metrics::mean(reports.unwrap_or_default().values()).unwrap_or_default().named;
    }

    /// Records a measurement. JSON has only finite numbers, so any other loss leaves no result.
    pub(crate) fn validated(&mut self, validation: Validation) {
        self.result = Some(validation).filter(|validation| validation.loss.is_finite());
        if self.validation_losses.len() >= MAX_LOSSES {
            self.validation_losses =
                std::mem::take(&mut self.validation_losses).into_iter().step_by(2).collect();
        }
        self.validation_losses.extend(self.result.map(|result| (result.height, result.loss)));
    }
}
