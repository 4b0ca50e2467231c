//! Computes per-site statistics of a federated session from its chain.

use std::collections::BTreeMap;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::coordination::{Coordination, seconds};
use serde::Serialize;

use crate::offline::OfflineError;
use crate::offline::verify::{Followed, follow};
use crate::store::SessionFolder;

/// The statistics of one site.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct SiteStatistics {
    /// Updates that it delivered.
    pub updates: u64,
    /// Local steps in them.
    pub steps: u64,
    /// Total seconds between being assigned steps and delivering the update.
    pub trained: f64,
    /// Seconds from delivering to being given steps again.
    pub waited: f64,
    /// Mean staleness of its updates, in aggregations.
    pub staleness: f64,
    /// Mean aggregation weight of its updates.
    pub weight: f64,
    #[serde(skip)]
    merged: u64,
    #[serde(skip)]
    delivered_at: Option<f64>,
}

impl SiteStatistics {
    /// The share of its time in which it waited.
    pub(crate) fn idle(&self) -> f64 {
        let all = self.trained + self.waited;
        if all > 0.0 { self.waited / all } else { 0.0 }
    }
}

/// The statistics of all sites, by key; empty if the session has no coordinator.
///
/// # Errors
/// The folder cannot be read.
pub fn read(
    folder: &SessionFolder,
    charter: &Charter,
) -> Result<BTreeMap<PeerKey, SiteStatistics>, OfflineError> {
    let mut sites = BTreeMap::new();
    let mut problems = Vec::new();
    follow(folder, charter, &mut problems, &mut |followed| observe(&mut sites, followed))?;
    Ok(sites)
}

fn observe(sites: &mut BTreeMap<PeerKey, SiteStatistics>, followed: &Followed) {
    let known = |control: Option<&Coordination>| control.cloned();
    let before = followed.before.as_ref().and_then(|control| known(control.coordination()));
    let after = followed.plan.as_ref().and_then(|plan| known(plan.control.coordination()));
    let (Some(before), Some(after)) = (before, after) else { return };
    let block = &followed.read.block.block;
    for arrival in block.arrivals() {
        let site = sites.entry(arrival.update.by).or_default();
        let at = seconds(arrival.at);
        site.updates += 1;
        site.steps += u64::from(arrival.update.content.work.steps);
        site.trained += before.schedule.client(&arrival.update.by).map_or(0.0, |client| at - client.start);
        site.delivered_at = Some(at);
    }
    for merged in block.merged() {
        let site = sites.entry(merged.member).or_default();
        let mean = |mean: f64, value: f64| mean + (value - mean) / (site.merged + 1) as f64;
        let staleness = (after.schedule.version - 1).saturating_sub(merged.base) as f64;
        (site.staleness, site.weight) =
            (mean(site.staleness, staleness), mean(site.weight, f32::from_bits(merged.rate).into()));
        site.merged += 1;
    }
    for client in &after.schedule.clients {
        let Some(site) = sites.get_mut(&client.key) else { continue };
        if let Some(delivered) = site.delivered_at.take_if(|delivered| client.start >= *delivered) {
            site.waited += client.start - delivered;
        }
    }
}

/// The column headers of a table of sites.
pub const HEAD: [&str; 6] = ["updates", "steps", "trained", "waited", "stale", "weight"];

/// A site's cells under [`HEAD`].
pub fn cells(site: &SiteStatistics) -> [String; 6] {
    let SiteStatistics { updates, steps, trained, staleness, weight, .. } = site;
    [
        updates.to_string(),
        steps.to_string(),
        format!("{trained:.0} s"),
        format!("{:.0}%", 100.0 * site.idle()),
        format!("{staleness:.1}"),
        format!("{weight:.3}"),
    ]
}
