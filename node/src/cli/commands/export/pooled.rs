//! The validation metrics of all sites together, for a model card.

use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::manifest::Target;
use serde::Serialize;

use super::model_card::plain;
use super::sites::leads_to;
use driftless_output::significant;
use driftless_runtime::offline::Offline;
use driftless_runtime::privacy::log::{Logbook, Logged};
use driftless_runtime::store::validation::{Metrics, latest_pooled, reports_at};
use driftless_runtime::store::{Folder, SessionFolder};

/// The mean of what at least two sites have sent about one state.
#[derive(Serialize)]
pub(super) struct Pooled {
    #[serde(flatten)]
    mean: Metrics,
    sites: usize,
    #[serde(skip)]
    each: Vec<Metrics>,
}

impl Pooled {
    /// The metrics of the exported state, or else of the latest measured one before it.
    pub(super) fn read(offline: &Offline) -> Option<Pooled> {
        let (folder, control) = (&offline.folder, &offline.state.control);
        let home = folder.path().parent()?.parent().filter(|_| offline.charter.manifest.data.is_private())?;
        let own = Folder::open(home).ok()?.identity().ok()??.key();
        [reports_at(folder, control.height), latest_pooled(folder)].into_iter().find_map(|mut reports| {
            let height = reports.values().next()?.height;
            // This site keeps more exact figures than its budget and the ten-record rule let it send.
            reports.remove(&own);
            let each: Vec<Metrics> = reports.into_values().chain(sent(folder, height)).collect();
            let (mean, sites) = (Metrics::mean(each.iter())?, each.len());
            (sites > 1 && leads_to(height, control))
                .then_some(Pooled { mean, sites, each }.without_single_sites())
        })
    }

    fn without_single_sites(mut self) -> Pooled {
        let is_single = |metric: fn(&Metrics) -> Option<f32>| self.each.iter().filter_map(metric).count() < 2;
        self.mean.auc.take_if(|_| is_single(|one| one.auc));
        self.mean.balanced_accuracy.take_if(|_| is_single(|one| one.balanced_accuracy));
        self
    }

    /// The card's section, for the export of this `height`.
    pub(super) fn section(&self, height: Height, label: &str, target: &Target) -> String {
        let Pooled { mean, sites, each } = self;
        let of_sites = |name: &str, metric: fn(&Metrics) -> Option<f32>| {
            (
                format!("{name}, as the mean of {} sites' figures", each.iter().filter_map(metric).count()),
                metric(mean),
            )
        };
        let figures = [
            match target {
                Target::Classes(_) => ("Log loss".into(), Some(mean.loss)),
                Target::Value(scale) => (
                    format!("Root mean squared error of {}", plain(label)),
                    Some(mean.loss.sqrt() * scale.spread),
                ),
            },
            ("Accuracy".into(), mean.accuracy),
            of_sites("Balanced accuracy", |one| one.balanced_accuracy),
            of_sites("AUC", |one| one.auc),
        ];
        let row = |(name, value): &(String, Option<f32>)| {
            Some(format!("| {name} | {} |\n", significant((*value)?.into(), 3)))
        };
        let state = match mean.height == height {
            true => "the exported state".into(),
            false => format!("the earlier state of height {}", mean.height),
        };
        format!(
            "\n## Pooled validation metrics\n\n{sites} sites measured {state} on {} validation rows in all.\n\n| Metric | Value |\n|---|---|\n{}\n\
             Sites are weighted by their validation rows. One with small counts rounds or withholds its figures, and one with a privacy \
             budget sends none. These rows also guide early stopping and the choice of a state, so they are no independent test set.\n",
            mean.rows,
            figures.iter().filter_map(row).collect::<String>()
        )
    }
}

/// What this site has sent about the state of this `height`, according to its audit log.
fn sent(folder: &SessionFolder, height: Height) -> Option<Metrics> {
    let sent = Logbook::read(folder).ok()??.entries.into_iter().rev().find_map(|entry| match entry.what {
        Logged::Metrics(sent) if sent.model_height == Some(height) && sent.rows.is_some() => Some(sent),
        _ => None,
    })?;
    let [loss, accuracy, balanced_accuracy, auc] =
        [sent.loss, sent.accuracy, sent.balanced_accuracy, sent.auc].map(|value| Some(value? as f32));
    Some(Metrics {
        height,
        rows: sent.rows?,
        loss: loss?,
        accuracy,
        balanced_accuracy,
        auc,
        named: sent.named,
    })
}
