//! Checks that no peer becomes a member without asking, or is removed without a reason. Missed slots are
//! tracked independently by key, from the blocks and the recorded selections.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::block::{Block, Change, Closing, Evidence, Item, Join};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::basics::identity::{Domain, Hash, PeerKey, Scope, Signed};

/// A member must be removed after missing this many slots of one stream for which it was selected.
const MISSED: u32 = 8;
/// The most heights that a request may be old.
const AGE: u64 = 16;

/// The slots of each stream that each member has missed since it was last counted there.
#[derive(Debug)]
pub(super) struct Members {
    session: Hash,
    contributors: usize,
    /// An abandoned round of secure aggregation is held only against the sites that its roster lacks.
    masked: bool,
    /// A slot with too few sites is given up, which is held against none.
    keeps_minimum: bool,
    /// The missed slots after which a member must be removed.
    limit: u32,
    missed: BTreeMap<(PeerKey, u16), u32>,
}

impl Members {
    /// A checker for a session with this charter.
    pub(super) fn new(charter: &Charter) -> Members {
        let contributors = usize::from(charter.manifest.max_contributors);
        let (session, masked) = (charter.session, charter.is_masked());
        let keeps_minimum = charter.manifest.keeps_minimum;
        // Invited members may miss a minute of timed rounds, up to 60 of them.
        let rounds = charter.features.timed_rounds.filter(|_| charter.features.full_weights);
        let limit =
            rounds.map_or(MISSED, |rounds| ((60_000_000 / rounds.time.0.max(1)) as u32).clamp(MISSED, 60));
        Members { session, contributors, masked, keeps_minimum, limit, missed: BTreeMap::new() }
    }

    /// A block leads from one control page to the next.
    ///
    /// # Errors
    /// If the members after it may not be those.
    pub(crate) fn observe(
        &mut self,
        before: &ControlPage,
        block: &Block,
        after: &ControlPage,
    ) -> Result<(), String> {
        let mut silent = BTreeSet::new();
        for closing in block.closings() {
            self.close(before, block, closing);
            if closing.slot.stream == 0 {
                // Inactive members are removed when a slot of stream 0 closes.
                let missed = self.missed.iter().filter(|(_, missed)| **missed >= self.limit);
                silent.extend(missed.map(|((key, _), _)| *key));
            }
        }
        let scope = Scope { session: self.session, generation: before.generation };
        let keys = |page: &ControlPage| page.members.iter().map(|member| member.key).collect::<BTreeSet<_>>();
        let (old, new) = (keys(before), keys(after));
        for key in old.difference(&new) {
            if !silent.contains(key) && !block.items.iter().any(|item| removes(item, scope, key)) {
                return Err(format!("{} was removed without a reason", key.short()));
            }
        }
        let joins: Vec<&Signed<Join>> = block.items.iter().filter_map(join).collect();
        for key in &new {
            let asked = joins.iter().find(|join| join.by == *key);
            let stays = old.contains(key) && !silent.contains(key);
            match asked {
                Some(join) => may_join(before, block, scope, join)?,
                None if stays => {}
                None if old.contains(key) => {
                    return Err(format!("{} missed {} slots and stays a member", key.short(), self.limit));
                }
                None => return Err(format!("{} became a member without asking to join", key.short())),
            }
        }
        self.missed.retain(|(key, _), _| new.contains(key) && joins.iter().all(|join| join.by != *key));
        Ok(())
    }

    /// Records which members were selected for a slot and which were counted.
    fn close(&mut self, before: &ControlPage, block: &Block, closing: &Closing) {
        let slot = closing.slot;
        let lowered = before.changes().iter().any(|(_, change)| *change == Change::MinSites(1));
        if self.keeps_minimum && !lowered && !self.masked && closing.counted.is_empty() {
            return;
        }
        for key in before.drawn(slot.ordinal, block.parent, self.contributors) {
            let is_absent = before.roster().is_some_and(|roster| !roster.sites().contains(&key));
            if !self.masked || !closing.counted.is_empty() || is_absent {
                *self.missed.entry((key, slot.stream)).or_default() += 1;
            }
        }
        for counted in &closing.counted {
            if let Some(member) = before.members.get(usize::from(counted.member)) {
                self.missed.insert((member.key, slot.stream), 0);
            }
        }
    }
}

fn join(item: &Item) -> Option<&Signed<Join>> {
    match item {
        Item::Join(join) => Some(join),
        _ => None,
    }
}

/// Whether an item ends this member's membership: its request to leave, or evidence against it.
fn removes(item: &Item, scope: Scope, key: &PeerKey) -> bool {
    match item {
        Item::Leave(leave) => leave.by == *key && leave.holds(Domain::Leave, scope),
        Item::Convict(evidence) => accused(evidence) == *key,
        Item::Change(request) => request.content.change == Change::Ban(*key),
        _ => false,
    }
}

pub(super) fn accused(evidence: &Evidence) -> PeerKey {
    match evidence {
        Evidence::Announcements(pair) => pair[0].by,
        Evidence::Votes(pair) => pair[0].by,
        Evidence::Proposals(pair) => pair[0].by,
        Evidence::Revoked(statement) => statement.content.key,
        Evidence::FailedChecks(findings) => findings[0].content.member,
    }
}

fn may_join(before: &ControlPage, block: &Block, scope: Scope, join: &Signed<Join>) -> Result<(), String> {
    let asked_at = join.content.height;
    let recent = asked_at <= block.height && block.height - asked_at <= AGE;
    let convicted = before.convicted.contains(&join.by);
    if recent && !convicted && join.holds(Domain::Join, scope) {
        return Ok(());
    }
    Err(format!("{} joins at height {} with a request from height {asked_at}", join.by.short(), block.height))
}
