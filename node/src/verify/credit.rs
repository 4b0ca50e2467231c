//! The members' totals according to a session's folder.

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition;
use driftless_protocol::session::credit::Credit;

use crate::offline::OfflineError;
use crate::store::{self, ChainReader, ReadBlock, SessionFolder, read_listing, snapshot_heights};

/// The stored totals, with the blocks since. Certificates are not checked, which would take long for a whole chain.
pub(crate) fn credit(folder: &SessionFolder, charter: &Charter) -> Result<Credit, OfflineError> {
    let (snapshots, mut credit) =
        (snapshot_heights(folder)?, store::credit::read(folder).unwrap_or_default());
    let from = snapshots.iter().copied().filter(|height| *height <= credit.height).max();
    let (mut control, mut head) = (from.is_none().then(|| charter.genesis_control()), charter.session);
    for read in ChainReader::open(folder, charter.session)? {
        let ReadBlock { block, hash, after_gap, .. } = read?;
        let (block, height) = (&block.block, block.block.height);
        control = match control.filter(|_| !after_gap) {
            Some(before) => {
                credit.add(charter, &before, block);
                transition::follow(charter, &before, head, block).ok().map(|plan| (*plan.control).clone())
            }
            None if Some(height) >= from && snapshots.contains(&height) => {
                let listing = read_listing(folder, charter.session, height).ok();
                listing.and_then(|listing| ControlPage::from_bytes(&listing.control).ok())
            }
            None => None,
        };
        head = hash;
    }
    Ok(credit)
}
