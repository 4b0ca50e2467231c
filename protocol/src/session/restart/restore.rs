//! Restores a session from disk by replaying the blocks after its snapshot.

use std::collections::BTreeMap;

use super::Restart;
use crate::agreed::block::{Announcement, CertifiedBlock, Height};
use crate::basics::identity::Signed;
use crate::basics::mutant::Mutant;
use crate::session::context::Context;
use crate::session::event::{Checkpoint, Recovered};
use crate::session::follow::applying::Source;
use crate::session::machines::catch_up::CatchUp;
use crate::session::machines::consensus::WalRecord;
use crate::session::message::SnapshotOffer;

/// What is still to be replayed before this peer takes part again.
#[derive(Debug)]
pub(in crate::session) struct Restoring {
    blocks: BTreeMap<Height, CertifiedBlock>,
    pub wal: Vec<WalRecord>,
    pub signed: Vec<Signed<Announcement>>,
    pub checkpoint: Option<Checkpoint>,
    pub offer: Option<SnapshotOffer>,
    /// This peer was counted after its checkpoint, or may have been.
    pub counted_since: bool,
}

impl Restoring {
    /// Whether the block of this height is on disk already.
    pub(crate) fn covers(&self, height: Height) -> bool {
        self.blocks.contains_key(&height)
    }

    /// The log of the height that was running.
    pub(crate) fn wal(&self) -> &[WalRecord] {
        &self.wal
    }

    /// The height of the last block.
    pub(crate) fn last(&self) -> Option<Height> {
        self.blocks.last_key_value().map(|(height, _)| *height)
    }

    /// The block after `head`.
    pub(crate) fn next(&self, head: Height) -> Option<&CertifiedBlock> {
        self.blocks.get(&(head + 1))
    }
}

impl Restart {
    /// Keeps what the disk has after the snapshot at which this peer stands.
    pub(crate) fn begin_replay(&mut self, cx: &Context, recovered: Recovered) {
        let base = cx.height();
        let blocks = recovered.blocks.into_iter().map(|block| (block.block.height, block));
        self.restoring = Some(Restoring {
            counted_since: recovered.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.height < base),
            blocks: blocks.collect(),
            wal: if Mutant::ForgetsVotes.lives() { Vec::new() } else { recovered.wal },
            signed: if Mutant::ForgetsContributions.lives() { Vec::new() } else { recovered.signed },
            checkpoint: recovered.checkpoint,
            offer: recovered.offer,
        });
    }

    /// Where the block after the head comes from.
    pub(crate) fn source(&self, cx: &Context) -> Source<'_> {
        self.restoring.as_ref().map_or(Source::Peers, |restoring| Source::Disk(restoring.next(cx.height())))
    }

    /// Whether the block of this height is replayed from the disk.
    pub(crate) fn is_on_disk(&self, height: Height) -> bool {
        self.restoring.as_ref().is_some_and(|restoring| restoring.covers(height))
    }

    /// Where this peer's chain ends: the end of what is on its disk, while that is replayed.
    pub(crate) fn chain_end(&self, cx: &Context) -> Height {
        let restored = self.restoring.as_ref().and_then(|restoring| restoring.last());
        restored.unwrap_or(0).max(cx.height())
    }

    /// Notes while replaying whether a block after the checkpoint counted this peer.
    pub(crate) fn note_counted(&mut self, height: Height, counted: &[bool]) {
        if let Some(restoring) = &mut self.restoring {
            let later = restoring.checkpoint.as_ref().is_some_and(|checkpoint| height > checkpoint.height);
            restoring.counted_since |= later && counted.contains(&true);
        }
    }

    /// What is left to take up, once the last block on disk is applied.
    pub(crate) fn end_replay(&mut self, cx: &mut Context, catch_up: &mut CatchUp) -> Option<Restoring> {
        let restoring = self.restoring.take_if(|restoring| restoring.next(cx.height()).is_none())?;
        self.end_repair(cx, catch_up);
        Some(restoring)
    }
}
