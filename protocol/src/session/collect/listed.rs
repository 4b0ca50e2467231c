//! Rebuilds contributions of the one-byte method from the sample lists already received, so that they need no download.

use super::Collect;
use crate::agreed::block::{Block, Payload, Slot};
use crate::basics::identity::{Hash, PeerKey};
use crate::session::context::Context;
use crate::session::machines::batch::Batch;

impl Collect {
    /// Stores every contribution that a block counts and that the lists contain.
    pub(crate) fn take_listed(&mut self, cx: &mut Context, open_batch: Option<&Batch>, block: &Block) {
        if !cx.charter.manifest.method.is_lockstep() {
            return;
        }
        for closing in block.closings() {
            for counted in &closing.counted {
                let member = cx.state.control.members.get(usize::from(counted.member));
                if let (Some(key), Payload::Blob { root, length }) =
                    (member.map(|member| member.key), &counted.payload)
                {
                    self.take_from_lists(cx, open_batch, closing.slot, &key, *root, *length);
                }
            }
        }
    }

    /// Stores one contribution, if the lists give bytes with its hash.
    pub(super) fn take_from_lists(
        &mut self,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        slot: Slot,
        by: &PeerKey,
        root: Hash,
        length: u64,
    ) {
        let Some(method) = cx.charter.manifest.method.one_byte() else { return };
        let batch = open_batch.filter(|batch| batch.slot == slot);
        let Some(batch) = batch.filter(|_| !self.blobs.holds(&root)) else { return };
        let log = method.steps_of(length).and_then(|steps| batch.log_of(by, steps));
        let bytes = log.map(|log| log.encode(method.batch_steps));
        if let Some(bytes) = bytes.filter(|bytes| Hash::of(bytes) == root) {
            self.store(cx, root, bytes);
        }
    }
}
