//! Records which peer had which samples.

use std::collections::BTreeMap;
use std::fmt::Write;

use driftless_compute::{Data, Table};
use driftless_protocol::agreed::manifest::Target;

use super::csv_cell;
use crate::engine::{EngineKind, PeerTask, shape_of};
use crate::world::World;

pub(super) const FILES: [&str; 2] = ["split-peers.csv", "split-rows.csv"];

/// A peer's number, its task and its samples.
type Part<'a> = (usize, &'a PeerTask, &'a [u64]);

/// The contents of the [`FILES`] that this run has: none without a split, and only the first for a text.
pub(super) fn record(world: &World) -> Result<Vec<String>, String> {
    let parts = world.peers().iter().enumerate().filter_map(|(number, peer)| match &peer.setup.engine {
        EngineKind::CpuWith(task) => Some((number, task, task.shard.as_deref()?)),
        _ => None,
    });
    let (parts, manifest): (Vec<Part<'_>>, _) = (parts.collect(), &world.charter().manifest);
    let Some((_, first, _)) = parts.first().filter(|_| !manifest.model.is_external()) else {
        return Ok(Vec::new());
    };
    let dataset =
        first.task.dataset(&shape_of(&manifest.model), manifest.seed).map_err(|error| error.to_string())?;
    let Data::Rows(table) = &*dataset.data else { return Ok(vec![peers(&parts, &[], &[])]) };
    let labels =
        if table.shape().is_of_values() { &[] } else { &table.labels()[..table.training_rows() as usize] };
    let names = match manifest.data.schema().map(|schema| &schema.label.holds) {
        Some(Target::Classes(names)) => &names[..],
        _ => &[],
    };
    Ok(vec![peers(&parts, labels, names), rows(&parts, table)])
}

/// One row per peer, with its number of samples of each class.
fn peers(parts: &[Part<'_>], labels: &[u32], names: &[String]) -> String {
    let classes: BTreeMap<u32, usize> = labels.iter().map(|label| (*label, 0)).collect();
    let mut text = String::from("peer,part,samples");
    for class in classes.keys() {
        let name = names.get(*class as usize).cloned().unwrap_or_else(|| class.to_string());
        let _ = write!(text, ",{}", csv_cell(&format!("class.{name}")));
    }
    for (peer, task, samples) in parts {
        let mut counts = classes.clone();
        for label in samples.iter().filter_map(|sample| labels.get(*sample as usize)) {
            *counts.entry(*label).or_default() += 1;
        }
        let _ = write!(text, "\n{peer},{},{}", csv_cell(&task.part), samples.len());
        text.extend(counts.values().map(|count| format!(",{count}")));
    }
    text + "\n"
}

/// The peer of every row, in the order of the files. A validation row has none.
fn rows(parts: &[Part<'_>], table: &Table) -> String {
    let sources = table.source_rows();
    let mut peers = vec![None; sources.len()];
    for (peer, _, samples) in parts {
        samples.iter().for_each(|sample| peers[sources[*sample as usize]] = Some(*peer));
    }
    let mut text = String::from("row,peer\n");
    for (row, peer) in peers.into_iter().enumerate() {
        let _ = writeln!(text, "{row},{}", peer.map(|peer| peer.to_string()).unwrap_or_default());
    }
    text
}
