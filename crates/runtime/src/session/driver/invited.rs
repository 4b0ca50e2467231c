//! Checks that the chain contains the block named in the invitation. This prevents a long-range attack, in
//! which former voters sign a different chain for a joining peer.

use std::time::Duration;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{CertifiedBlock, Height};
use driftless_protocol::session::event::Record;
use driftless_protocol::session::message::Message;
use tokio::time::timeout;

use super::{Driver, DriverError};
use driftless_network::control::Control;

/// Timeout for fetching the blocks between the invitation's and a snapshot, which peers may not have kept.
const ASKING: Duration = Duration::from_secs(10);

impl Driver {
    /// Checks the invitation's block against the stored chain, if that is long enough.
    pub(super) async fn look_for_invited_on_disk(&mut self) -> Result<(), DriverError> {
        let Some((height, _)) = self.parts.invited else { return Ok(()) };
        let reader = self.parts.reader.clone();
        let read = move || reader.read_blocks(height, 1, usize::MAX);
        let blocks = tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Ok(Vec::new()))?;
        blocks.iter().try_for_each(|block| self.compare(block.block.height, block.block.hash()))
    }

    /// Checks a record before it is written.
    pub(super) async fn look_for_invited_in(&mut self, record: &Record) -> Result<(), DriverError> {
        match (self.parts.invited, record) {
            (Some(_), Record::Block(block)) => self.compare(block.block.height, block.block.hash()),
            (Some((height, _)), Record::Offer(offer))
                if (self.session.chain_end() + 1..=offer.block.block.height).contains(&height) =>
            {
                let (control, session) = (self.parts.control.clone(), self.session_id());
                match timeout(ASKING, ancestor(&control, session, height, &offer.block)).await {
                    Ok(Some(found)) => self.compare(height, found),
                    // Fall back to checking the voters at that height.
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn compare(&mut self, height: Height, found: Hash) -> Result<(), DriverError> {
        match self.parts.invited {
            Some((at, expected)) if at == height && found != expected => {
                Err(DriverError::OtherChain { height, expected, found })
            }
            Some((at, _)) if at == height => {
                self.parts.invited = None;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// The hash of the ancestor of `last` at `height`, from any peer that has all blocks in between.
async fn ancestor(control: &Control, session: Hash, height: Height, last: &CertifiedBlock) -> Option<Hash> {
    if last.block.height == height {
        return Some(last.block.hash());
    }
    for peer in control.connected() {
        let mut line = Line::new(height);
        while line.next <= last.block.height {
            let question = Message::GetBlocks { from: line.next }.to_bytes();
            let reply = control.request(session, peer, question).await.ok();
            let reply = reply.and_then(|bytes| Message::from_reply_bytes(&bytes).ok());
            let Some(Message::Blocks(reply)) = reply else { break };
            if !line.follow(&reply.blocks, last.block.height) {
                break;
            }
        }
        if line.end == Some(last.block.hash()) {
            return line.first;
        }
    }
    None
}

/// A run of blocks in which each links to the previous one.
#[derive(Debug)]
struct Line {
    next: Height,
    first: Option<Hash>,
    end: Option<Hash>,
}

impl Line {
    fn new(next: Height) -> Line {
        Line { next, first: None, end: None }
    }

    /// Extends the run with `blocks`, up to height `last`. Returns false if it made no progress.
    fn follow(&mut self, blocks: &[CertifiedBlock], last: Height) -> bool {
        let before = self.next;
        for block in blocks.iter().map(|certified| &certified.block) {
            let continues = block.height == self.next && self.end.is_none_or(|end| end == block.parent);
            if !continues || block.height > last {
                break;
            }
            let hash = block.hash();
            self.first.get_or_insert(hash);
            (self.end, self.next) = (Some(hash), self.next + 1);
        }
        self.next > before
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::block::{Block, Certificate};

    use super::*;

    /// Blocks of these heights; a chain from `seed`.
    fn chain(seed: u8, heights: std::ops::RangeInclusive<Height>) -> Vec<CertifiedBlock> {
        let mut parent = Hash([seed; 32]);
        let certified = heights.map(|height| {
            let block = Block { height, generation: 0, parent, items: Vec::new(), digest: Hash([seed; 32]) };
            parent = block.hash();
            CertifiedBlock { block, certificate: Certificate { attempt: 0, precommits: Vec::new() } }
        });
        certified.collect()
    }

    #[test]
    fn a_run_of_linked_blocks_leads_from_the_first_to_the_last() {
        let blocks = chain(1, 5..=9);
        let mut line = Line::new(5);
        assert!(line.follow(&blocks[..2], 8));
        assert!(!line.follow(&blocks[..2], 8), "it was there");
        assert!(!line.follow(&chain(2, 7..=9), 8), "another chain");
        assert!(!line.follow(&blocks[3..], 8), "one is missing");
        assert!(line.follow(&blocks[2..], 8));
        assert_eq!((line.first, line.end), (Some(blocks[0].block.hash()), Some(blocks[3].block.hash())));
    }
}
