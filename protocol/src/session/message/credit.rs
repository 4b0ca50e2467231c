//! Each member's total work and display name.
//!
//! The control page forgets a member that leaves or is removed, so every peer adds up the blocks that it applies. It fills in
//! those that it skipped from a voter's totals. No decision depends on them, and they are not certified.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use crate::agreed::block::{Block, Height};
use crate::agreed::charter::Charter;
use crate::agreed::membership::{ControlPage, MAX_MEMBERS};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signed, Signer};

/// The name that a member wants to be shown under. Names need not be unique.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DisplayName {
    /// A name replaces those with a lower number.
    pub serial: u64,
    /// The name, or nothing to withdraw it.
    pub text: String,
}

impl DisplayName {
    /// The most characters in a name.
    pub const LONGEST: usize = 32;

    /// Whether the text is short enough, and cannot break a line or reverse the text around it.
    pub fn is_valid(text: &str) -> bool {
        let is_harmful =
            |one: char| one.is_control() || matches!(one, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        text.chars().count() <= Self::LONGEST && !text.contains(is_harmful)
    }

    /// Signs the name for one session.
    pub fn signed(self, signer: &Signer, session: Hash) -> Signed<DisplayName> {
        signer.seal(Domain::DisplayName, Scope { session, generation: 0 }, self)
    }
}

/// What one peer has contributed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Total {
    /// Its counted updates of stream 0.
    pub updates: u64,
    /// The tokens that it trained on for them.
    pub tokens: u64,
    name: Option<Box<Signed<DisplayName>>>,
}

impl Total {
    /// Its display name.
    pub fn name(&self) -> Option<&str> {
        self.name.as_ref().map(|name| name.content.text.as_str()).filter(|text| !text.is_empty())
    }
}

/// The totals of past and present members. Beyond [`MAX_MEMBERS`] of them, the smallest are forgotten.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Credit {
    /// The last block that was added.
    pub height: Height,
    /// The totals by key.
    pub totals: BTreeMap<PeerKey, Total>,
}

impl Credit {
    /// Adds a block, unless it was added before. `before` is the control page of its parent.
    pub fn add(&mut self, charter: &Charter, before: &ControlPage, block: &Block) {
        if block.height <= self.height {
            return;
        }
        self.height = block.height;
        let slots = block.closings().filter(|closing| closing.slot.stream == 0);
        let counted = slots.flat_map(|closing| &closing.counted).filter_map(|counted| {
            before.members.get(usize::from(counted.member)).map(|member| (member.key, counted.work.tokens))
        });
        let per_step = u64::from(charter.manifest.training.batch) * charter.tokens_per_sample();
        let merged = block.merged().iter().map(|merged| (merged.member, u64::from(merged.steps) * per_step));
        for (member, tokens) in counted.chain(merged) {
            let total = self.entry(member);
            total.updates = total.updates.saturating_add(1);
            total.tokens = total.tokens.saturating_add(tokens);
        }
    }

    /// Takes the larger of each total, and the newer of each name. Blocks that the other totals include are not added
    /// afterwards, so the caller must not pass another peer's totals from beyond its own head.
    pub fn merge(&mut self, session: Hash, other: Credit) {
        self.height = self.height.max(other.height);
        for (member, theirs) in other.totals {
            let total = self.entry(member);
            total.updates = total.updates.max(theirs.updates);
            total.tokens = total.tokens.max(theirs.tokens);
            if let Some(name) = theirs.name.filter(|name| name.by == member) {
                self.rename(session, *name);
            }
        }
    }

    /// Keeps a name if it is valid, signed and newer than the known one.
    pub fn rename(&mut self, session: Hash, name: Signed<DisplayName>) {
        let known = self.totals.get(&name.by).and_then(|total| total.name.as_ref());
        if known.is_none_or(|known| known.content.serial < name.content.serial)
            && DisplayName::is_valid(&name.content.text)
            && name.holds(Domain::DisplayName, Scope { session, generation: 0 })
        {
            let total = self.entry(name.by);
            total.name = Some(Box::new(name));
        }
    }

    /// The tokens of all peers together.
    pub fn tokens(&self) -> u64 {
        self.totals.values().fold(0, |sum, total| sum.saturating_add(total.tokens))
    }

    fn entry(&mut self, member: PeerKey) -> &mut Total {
        if self.totals.len() >= MAX_MEMBERS
            && !self.totals.contains_key(&member)
            && let Some(smallest) =
                self.totals.iter().min_by_key(|(_, total)| total.tokens).map(|(key, _)| *key)
        {
            self.totals.remove(&smallest);
        }
        self.totals.entry(member).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: Hash = Hash([3; 32]);

    fn name(by: u8, serial: u64, text: &str) -> Signed<DisplayName> {
        DisplayName { serial, text: text.into() }.signed(&Signer::from_seed([by; 32]), SESSION)
    }

    #[test]
    fn only_its_owner_changes_a_name_and_only_forwards() {
        let (mut credit, ada) = (Credit::default(), name(1, 0, "").by);
        credit.rename(SESSION, name(1, 5, "Ada"));
        credit.rename(SESSION, name(1, 4, "older"));
        credit.rename(SESSION, Signed { by: ada, ..name(2, 6, "forged") });
        credit.rename(Hash([4; 32]), name(1, 6, "of another session"));
        for harmful in ["two\nlines", "\u{1b}[2J", "\u{202e}reversed", &"x".repeat(33)] {
            credit.rename(SESSION, name(1, 6, harmful));
        }
        assert_eq!(credit.totals[&ada].name(), Some("Ada"));
        credit.rename(SESSION, name(1, 6, ""));
        assert_eq!(credit.totals[&ada].name(), None);
    }

    #[test]
    fn merging_takes_the_larger_totals_and_keeps_a_bounded_number() {
        let key = |number: u64| PeerKey(Hash::of(&number.to_le_bytes()).0);
        let credit = |totals: &mut dyn Iterator<Item = (u64, u64)>| Credit {
            height: 1,
            totals: totals.map(|(n, tokens)| (key(n), Total { updates: 1, tokens, name: None })).collect(),
        };
        let mut own = credit(&mut [(0, 10), (1, 5)].into_iter());
        own.merge(SESSION, credit(&mut [(0, 7), (1, 8), (2, 1)].into_iter()));
        assert_eq!([0, 1, 2].map(|n| own.totals[&key(n)].tokens), [10, 8, 1]);

        own.merge(SESSION, credit(&mut (3..MAX_MEMBERS as u64 + 1).map(|n| (n, 4))));
        assert_eq!(own.totals.len(), MAX_MEMBERS);
        assert!(!own.totals.contains_key(&key(2)) && own.totals.contains_key(&key(1)));
    }
}
