//! What the chain says about the sites whose updates are in an exported state.

use std::collections::BTreeMap;

use driftless_datasets::MIN_RECORDS;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::membership::{ControlPage, Noise};

use driftless_runtime::offline::verify;
use driftless_runtime::offline::{Offline, OfflineError};

/// The contributors of a state, including those that have left.
pub(super) struct Sites {
    /// The rows that each stated with its latest update, or 0.
    rows: BTreeMap<PeerKey, u64>,
    noise: BTreeMap<PeerKey, Noise>,
    /// Whether this folder has all blocks up to the state. Otherwise a site that left early may be missing.
    is_complete: bool,
}

impl Sites {
    /// The present members that have been counted.
    pub(super) fn present(control: &ControlPage) -> Sites {
        let counted = control.members.iter().filter(|member| member.counted > 0);
        let rows: BTreeMap<_, _> = counted.map(|member| (member.key, 0)).collect();
        Sites { rows, noise: declared(control).collect(), is_complete: false }
    }

    /// Reads the stored chain up to the exported state.
    pub(super) fn read(offline: &Offline) -> Result<Sites, OfflineError> {
        let (control, mut blocks) = (&offline.state.control, 0);
        let (mut sites, mut rows) = (Sites::present(control), BTreeMap::new());
        verify::walk(&offline.folder, &offline.charter, None, &mut |before, block, _| {
            blocks += u64::from(block.height <= control.height);
            if !leads_to(block.height, control) {
                return;
            }
            sites.noise.extend(declared(before));
            let counted = block
                .closings()
                .filter(|closing| closing.slot.stream == 0)
                .flat_map(|closing| &closing.counted);
            let counted =
                counted.filter_map(|one| Some((before.members.get(usize::from(one.member))?.key, &one.work)));
            let arrived = block.arrivals().map(|arrival| (arrival.update.by, &arrival.update.content.work));
            rows.extend(counted.chain(arrived).map(|(key, work)| (key, work.samples.len())));
        })?;
        sites.is_complete = blocks == control.height;
        if sites.is_complete {
            // A rollback may have undone all of a present member's updates.
            sites.rows.clear();
        }
        sites.rows.extend(rows);
        Ok(sites)
    }

    /// The number of sites, as text.
    pub(super) fn count(&self) -> String {
        self.qualified(self.rows.len() as u64)
    }

    /// The rows of all sites together, if each has stated its own and they may be shown.
    pub(super) fn rows(&self) -> Option<String> {
        let total = self.rows.values().copied().fold(0, u64::saturating_add);
        (self.rows.values().all(|rows| *rows > 0) && total >= MIN_RECORDS as u64)
            .then(|| self.qualified(total))
    }

    /// The budgets that they have declared.
    pub(super) fn budgets(&self) -> impl Iterator<Item = Noise> {
        self.rows.keys().filter_map(|key| self.noise.get(key).copied())
    }

    fn qualified(&self, number: u64) -> String {
        format!("{}{number}", if self.is_complete { "" } else { "at least " })
    }
}

fn declared(control: &ControlPage) -> impl Iterator<Item = (PeerKey, Noise)> {
    control.declarations().iter().filter_map(|(key, declared)| Some((*key, declared.noise?)))
}

/// Whether the state of `control` builds on that of this `height`, which no rollback has undone then.
pub(super) fn leads_to(height: Height, control: &ControlPage) -> bool {
    let rollbacks =
        control.changes().iter().rev().filter_map(|(at, change)| Some((*at, change.rollback()?.height)));
    height
        <= rollbacks
            .fold(control.height, |end, (at, target)| if height < at && at <= end { target } else { end })
}
