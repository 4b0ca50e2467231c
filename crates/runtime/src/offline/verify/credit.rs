//! The members' totals and weights according to a session's folder. Certificates are not checked, which would take long for a
//! whole chain.

use std::collections::BTreeMap;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Block, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition::{self, Plan};
use driftless_protocol::session::credit::Credit;

use crate::offline::OfflineError;
use crate::store::{self, ChainReader, ReadBlock, SessionFolder, read_listing, snapshot_heights};

/// The stored totals, with the blocks since.
pub fn credit(folder: &SessionFolder, charter: &Charter) -> Result<Credit, OfflineError> {
    Ok(credit_and_head(folder, charter)?.0)
}

/// The totals, and the control page after the last block if the folder leads to it.
pub fn credit_and_head(
    folder: &SessionFolder,
    charter: &Charter,
) -> Result<(Credit, Option<ControlPage>), OfflineError> {
    let mut credit = store::credit::read(folder).unwrap_or_default();
    let from = snapshot_heights(folder)?.into_iter().filter(|height| *height <= credit.height).max();
    let head = walk(folder, charter, from, &mut |before, block, _| credit.add(charter, before, block))?;
    Ok((credit, head))
}

/// The weight of each member's latest update in the stored chain.
pub fn weights(folder: &SessionFolder, charter: &Charter) -> Result<BTreeMap<PeerKey, u64>, OfflineError> {
    let mut weights = BTreeMap::new();
    walk(folder, charter, None, &mut |_, _, plan| {
        let Some(plan) = plan else { return };
        let parts = plan.aggregations.iter().flat_map(|aggregation| &aggregation.parts);
        let clients = plan.control.coordination().into_iter().flat_map(|known| &known.schedule.clients);
        let all = parts
            .map(|part| (part.member, part.weight))
            .chain(clients.map(|client| (client.key, client.weight.into())));
        weights.extend(all.filter(|(_, weight)| *weight > 0));
    })?;
    Ok(weights)
}

/// Visits the blocks after the snapshot `from`, or all that can be followed, each with the control page before it. Returns the
/// last control page.
pub fn walk(
    folder: &SessionFolder,
    charter: &Charter,
    from: Option<Height>,
    visit: &mut dyn FnMut(&ControlPage, &Block, Option<&Plan>),
) -> Result<Option<ControlPage>, OfflineError> {
    let snapshots = snapshot_heights(folder)?;
    // The snapshot of the genesis state has no block.
    let from = from.filter(|height| *height > 0);
    let (mut control, mut head) = (from.is_none().then(|| charter.genesis_control()), charter.session);
    for read in ChainReader::open(folder, charter.session)? {
        let ReadBlock { block, hash, after_gap, .. } = read?;
        let (block, height) = (&block.block, block.block.height);
        control = match control.filter(|_| !after_gap) {
            Some(before) => {
                let plan = transition::follow(charter, &before, head, block).ok();
                visit(&before, block, plan.as_ref());
                plan.map(|plan| (*plan.control).clone())
            }
            None if Some(height) >= from && snapshots.contains(&height) => {
                let listing = read_listing(folder, charter.session, height).ok();
                listing.and_then(|listing| ControlPage::from_bytes(&listing.control).ok())
            }
            None => None,
        };
        head = hash;
    }
    Ok(control)
}
