//! Answers other peers' requests from the store, without involving the protocol.

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::limits;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::session::message::{BlockReply, Message, SnapshotOffer};

use super::Driver;
use super::neighbours::introduce;
use crate::store::StoreReader;
use driftless_network::control::ReplyHandle;

impl Driver {
    /// Answers one request on a thread that may block on the disk.
    pub(super) fn serve(&mut self, from: PeerKey, bytes: &[u8], reply: ReplyHandle) {
        let question = match Message::from_bytes(bytes) {
            Ok(question) => question,
            Err(error) => return tracing::debug!(from = %from.short(), %error, "ignoring an invalid request"),
        };
        let shows = match &question {
            Message::Show(shown) => self.parts.members.invite(from, shown, &self.session.state().control),
            _ => false,
        };
        if !self.parts.members.hears(&from) {
            reply.send(Message::Refused.to_bytes());
            return;
        }
        if shows && self.parts.members.checks_invitations() {
            self.greet(from);
        }
        if let Message::Downloading(state) = question {
            reply.send(self.downloading(from, state).to_bytes());
            return;
        }
        if question == Message::GetUnreached {
            reply.send(self.unreached().to_bytes());
            return;
        }
        if question == Message::GetLabels {
            // The script has written this file, or has checked its own labels against it.
            let path = self.parts.folder.path().join("trainer/labels.json");
            tokio::task::spawn_blocking(move || {
                reply.send(Message::Labels(std::fs::read(path).ok()).to_bytes())
            });
            return;
        }
        let (reader, manifest) = (self.parts.reader.clone(), self.parts.manifest.clone());
        if question == Message::GetPeers {
            let needs_neighbours = self.parts.members.has_swarm() || self.downloaders.is_sharing(&from);
            let peers = introduce((self.parts.neighbours)(), &self.parts.members, &from, |peer| {
                needs_neighbours && self.addresses.has_greeted(peer)
            });
            reply.send(Message::Peers(peers).to_bytes());
            return;
        }
        if let Message::GetCredit(name) = question {
            reply.send(self.answer_credit(name).to_bytes());
            return;
        }
        if let Message::Hello { data, .. } = &question {
            self.open_for(from, data);
        }
        let hello = (self.parts.hello)();
        let head = self.session.chain_end();
        let control = self.session.state().control.clone();
        tokio::task::spawn_blocking(move || {
            let latest = (question == Message::GetSnapshot { since: Height::MAX })
                .then(|| latest_page(&reader, &control));
            if let Some(answer) =
                latest.flatten().or_else(|| answer(&reader, &manifest, &hello, head, &question))
            {
                reply.send(answer.to_bytes());
            }
        });
    }
}

/// The head's control page without any other, for a peer that only estimates the session's cost. That of the newest snapshot may be
/// hours old, and lack the owner's changes.
fn latest_page(reader: &StoreReader, control: &ControlPage) -> Option<Message> {
    let block = reader.read_blocks(control.height, 1, limits::REPLY).ok()?.pop()?;
    Some(Message::Snapshot(Some(SnapshotOffer {
        block,
        control: control.to_bytes(),
        pages: Vec::new(),
        seatings: Vec::new(),
    })))
}

fn answer(
    reader: &StoreReader,
    manifest: &[u8],
    hello: &[String],
    head: u64,
    question: &Message,
) -> Option<Message> {
    match question {
        Message::GetBlocks { from } => {
            let bytes = limits::REPLY - (64 << 10);
            let blocks = reader.read_blocks(*from, limits::BLOCKS_PER_REPLY, bytes);
            let blocks =
                blocks.inspect_err(|error| tracing::warn!(%error, "cannot read blocks from disk")).ok()?;
            Some(Message::Blocks(BlockReply { blocks, head }))
        }
        Message::GetSnapshot { since } => Some(Message::Snapshot(reader.snapshot_offer(*since))),
        Message::Hello { .. } | Message::Show(_) => {
            Some(Message::Hello { data: hello.to_vec(), known: true })
        }
        Message::GetManifest => Some(Message::Manifest(manifest.to_vec())),
        _ => None,
    }
}
