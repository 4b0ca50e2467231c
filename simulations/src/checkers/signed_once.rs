//! Checks that no honest key equivocates on a slot, vote or proposal, even across crashes.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::block::{Attempt, Height, Slot, Step};
use driftless_protocol::basics::identity::{Hash, PeerKey};
use driftless_protocol::basics::wire;
use driftless_protocol::session::message::Message;

/// What a signature may be given for only once, in one generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Slot(Slot),
    Proposal(Height, Attempt),
    Vote(Height, Attempt, Step),
}

/// Everything that left honest peers: key and subject to content.
#[derive(Debug, Default)]
pub(crate) struct SignedOnce {
    said: BTreeMap<(PeerKey, u32, Subject), Hash>,
    /// For peers that may come back with an older folder, the statements that reached another peer. The
    /// rest can neither be reported back to them nor used against them.
    heard: BTreeMap<PeerKey, BTreeSet<(u32, Subject)>>,
}

impl SignedOnce {
    /// A peer's folder is copied.
    pub(crate) fn copied(&mut self, key: PeerKey) {
        self.heard.entry(key).or_default();
    }

    /// The copy takes the folder's place.
    pub(crate) fn restored(&mut self, key: PeerKey) {
        let heard = self.heard.remove(&key).unwrap_or_default();
        self.said
            .retain(|(by, generation, subject), _| *by != key || heard.contains(&(*generation, *subject)));
        self.heard.insert(key, heard);
    }

    /// A peer has lost its folder, and nobody may be online to remind it.
    pub(super) fn forget(&mut self, key: PeerKey) {
        self.said.retain(|(by, ..), _| *by != key);
    }

    /// Whether this peer's delivered statements must be tracked.
    pub(crate) fn listens_to(&self, key: &PeerKey) -> bool {
        self.heard.contains_key(key)
    }

    /// A statement of `by` reached another peer.
    pub(crate) fn heard(&mut self, by: PeerKey, generation: u32, message: &Message) {
        if let Some((author, subject, _)) = statement(message)
            && author == by
            && let Some(heard) = self.heard.get_mut(&by)
        {
            heard.insert((generation, subject));
        }
    }

    /// `by` sends `message`, signed for a committee of this generation; only its own statements are
    /// judged.
    ///
    /// # Errors
    /// If it said something else before.
    pub(crate) fn observe(&mut self, by: PeerKey, generation: u32, message: &Message) -> Result<(), String> {
        let Some((author, subject, content)) = statement(message) else { return Ok(()) };
        if author != by {
            return Ok(());
        }
        let content = Hash::of(&content);
        match self.said.insert((author, generation, subject), content) {
            Some(before) if before != content => Err(format!("two signatures for {subject:?}")),
            _ => Ok(()),
        }
    }
}

/// A message's author, subject and content, if it is a statement.
fn statement(message: &Message) -> Option<(PeerKey, Subject, Vec<u8>)> {
    Some(match message {
        Message::Announce { announcement, .. } => {
            let content = &announcement.content;
            (announcement.by, Subject::Slot(content.slot), wire::encode(content))
        }
        Message::Propose { proposal, .. } => {
            let content = &proposal.content;
            let subject = Subject::Proposal(content.height, content.attempt);
            (proposal.by, subject, wire::encode(content))
        }
        Message::Vote(vote) => {
            let content = &vote.content;
            let subject = Subject::Vote(content.height, content.attempt, content.step);
            (vote.by, subject, wire::encode(content))
        }
        _ => return None,
    })
}
