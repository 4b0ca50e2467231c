//! The pool of joins, leaves, candidacies, declarations, bandwidths, revocations, changes and evidence that wait for a block.

use std::collections::BTreeMap;

use super::changes::Changes;
use crate::agreed::block::{Block, Change, ChangeRequest, Evidence, Item, Join, Leave, Revocation, Stand};
use crate::agreed::membership::Declaration;
use crate::agreed::{limits, transition};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::session::collect::blobs::Blobs;
use crate::session::collect::slots::Slots;
use crate::session::context::{Context, MAX_PENDING};
use crate::session::message::Message;

/// Statements that no block has yet.
#[derive(Debug, Default)]
pub(in crate::session) struct Pending {
    joins: BTreeMap<PeerKey, Signed<Join>>,
    leaves: BTreeMap<PeerKey, Signed<Leave>>,
    stands: BTreeMap<PeerKey, Signed<Stand>>,
    declarations: BTreeMap<PeerKey, Signed<Declaration>>,
    uplinks: BTreeMap<PeerKey, Signed<ChangeRequest>>,
    evidence: Vec<Evidence>,
    pub changes: Changes,
}

impl Pending {
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "joins", self.joins.len(), MAX_PENDING);
        report_size(to, "farewells", self.leaves.len(), MAX_PENDING);
        report_size(to, "candidacies", self.stands.len(), MAX_PENDING);
        report_size(to, "declarations", self.declarations.len(), MAX_PENDING);
        report_size(to, "bandwidths", self.uplinks.len(), MAX_PENDING);
        report_size(to, "evidence", self.evidence.len(), MAX_PENDING);
        self.changes.holdings(to);
    }

    /// Removes a key's pending candidacy to make room for a newer one.
    pub(crate) fn withdraw_stand(&mut self, key: &PeerKey) {
        self.stands.remove(key);
    }

    pub(crate) fn join_received(&mut self, cx: &Context, join: Signed<Join>) {
        if !cx.is_voter() || self.joins.len() >= MAX_PENDING || self.joins.contains_key(&join.by) {
            return;
        }
        let control = &cx.state.control;
        if transition::check_join(&cx.charter, cx.scope(), control, control.height + 1, &join).is_ok() {
            self.joins.insert(join.by, join);
        }
    }

    pub(crate) fn leave_received(&mut self, cx: &Context, leave: Signed<Leave>) {
        if !cx.is_voter() || self.leaves.len() >= MAX_PENDING || self.leaves.contains_key(&leave.by) {
            return;
        }
        let control = &cx.state.control;
        if transition::check_leave(cx.scope(), control, control.height + 1, &leave).is_ok() {
            self.leaves.insert(leave.by, leave);
        }
    }

    pub(crate) fn stand_received(&mut self, cx: &Context, statement: Signed<Stand>) {
        let stands = &self.stands;
        if !cx.is_voter() || stands.len() >= MAX_PENDING || stands.contains_key(&statement.by) {
            return;
        }
        let (control, next) = (&cx.state.control, cx.height() + 1);
        if transition::check_stand(&cx.charter, cx.scope(), control, next, &statement).is_ok() {
            self.stands.insert(statement.by, statement);
        }
    }

    pub(crate) fn declaration_received(&mut self, cx: &Context, statement: Signed<Declaration>) {
        let (control, next) = (&cx.state.control, cx.height() + 1);
        if cx.is_voter()
            && self.declarations.len() < MAX_PENDING
            && transition::check_declaration(&cx.charter, cx.scope(), control, next, &statement).is_ok()
        {
            self.declarations.insert(statement.by, statement);
        }
    }

    /// Handles a member's statement about its bandwidth, or a change of the owner.
    pub(crate) fn change_received(&mut self, cx: &Context, request: Signed<ChangeRequest>) {
        if request.content.uplink().is_none() {
            self.changes.received(cx, vec![request]);
        } else if cx.is_voter()
            && self.uplinks.len() < MAX_PENDING
            && transition::check_uplink(&cx.charter, &cx.state.control, cx.height() + 1, &request).is_ok()
        {
            self.uplinks.insert(request.by, request);
        }
    }

    /// Revokes a member or an invitation at the user's command.
    pub(crate) fn revoke(&mut self, cx: &mut Context, key: PeerKey) {
        if cx.charter.owner(&cx.state.control) == Some(cx.me) {
            return self.changes.request(cx, vec![Change::Ban(key)]);
        }
        let scope = Scope { session: cx.charter.session, generation: 0 };
        let statement = cx.signer.seal(Domain::Revocation, scope, Revocation { key });
        self.revocation_received(cx, statement);
        self.repeat_revocations(cx);
    }

    pub(crate) fn revocation_received(&mut self, cx: &mut Context, statement: Signed<Revocation>) {
        self.keep_evidence(cx, Evidence::Revoked(statement));
    }

    /// Resends the revocations that are not in a block yet.
    fn repeat_revocations(&self, cx: &mut Context) {
        let own = self.evidence.iter().filter_map(|evidence| match evidence {
            Evidence::Revoked(statement) if statement.by == cx.me => Some(Message::Revoke(statement.clone())),
            _ => None,
        });
        for message in own.collect::<Vec<_>>() {
            cx.send(cx.other_voters(), message);
        }
    }

    /// A block reveals what a member announced to other voters, which may contradict what it announced
    /// here.
    pub(crate) fn note_contradictions(&mut self, cx: &mut Context, slots: &Slots, block: &Block) {
        for evidence in slots.contradictions(cx.ground(), block) {
            self.keep_evidence(cx, evidence);
        }
    }

    pub(crate) fn keep_evidence(&mut self, cx: &mut Context, evidence: Evidence) {
        let is_known = |known: &Evidence| match (known, &evidence) {
            (Evidence::FailedChecks(known), Evidence::FailedChecks(new)) => known
                .first()
                .zip(new.first())
                .is_some_and(|(known, new)| known.content.member == new.content.member),
            _ => *known == evidence,
        };
        if self.evidence.len() >= MAX_PENDING || self.evidence.iter().any(is_known) {
            return;
        }
        let control = &cx.state.control;
        let Ok(key) = transition::check_evidence(&cx.charter, cx.scope(), control, &evidence) else {
            return;
        };
        // A sole voter that banned itself would end the session for good. It stops signing instead, until its user decides.
        if key == cx.me && cx.voters() == [key] {
            return;
        }
        if !matches!(evidence, Evidence::Revoked(_) | Evidence::FailedChecks(_)) {
            cx.warn(format!("{} equivocated: it signed two conflicting messages", key.short()));
        }
        self.evidence.push(evidence);
    }

    /// Whether a statement is worth a block of its own. Bandwidths wait for the next one.
    pub(crate) fn has_statements(&self, blobs: &Blobs) -> bool {
        let of_members =
            self.stands.is_empty() && self.declarations.is_empty() && self.changes.ready(blobs).is_empty();
        !(self.joins.is_empty() && self.leaves.is_empty() && self.evidence.is_empty() && of_members)
    }

    /// As many as one block may have, without the owner's changes.
    pub(crate) fn statements(&self) -> Vec<Item> {
        let joins = self.joins.values().take(limits::JOINS).cloned().map(Item::Join);
        let leaves = self.leaves.values().take(limits::JOINS).cloned().map(Item::Leave);
        let convictions = self.evidence.iter().take(1).cloned().map(Item::Convict);
        let stands = self.stands.values().take(limits::JOINS).cloned().map(Item::Stand);
        let declarations = self.declarations.values().take(limits::JOINS).cloned().map(Item::Declare);
        let uplinks = self.uplinks.values().take(limits::JOINS).cloned().map(Item::Change);
        joins.chain(leaves).chain(convictions).chain(stands).chain(declarations).chain(uplinks).collect()
    }

    /// Drops statements that the new head has fulfilled or made stale.
    pub(crate) fn forget_stale(&mut self, cx: &mut Context) {
        let (charter, scope, control) = (&cx.charter, cx.scope(), &cx.state.control);
        let next = control.height + 1;
        self.joins.retain(|_, join| transition::check_join(charter, scope, control, next, join).is_ok());
        self.leaves.retain(|_, leave| transition::check_leave(scope, control, next, leave).is_ok());
        self.stands
            .retain(|_, statement| transition::check_stand(charter, scope, control, next, statement).is_ok());
        self.declarations.retain(|_, statement| {
            transition::check_declaration(charter, scope, control, next, statement).is_ok()
        });
        self.uplinks
            .retain(|_, statement| transition::check_uplink(charter, control, next, statement).is_ok());
        self.evidence
            .retain(|evidence| transition::check_evidence(charter, scope, control, evidence).is_ok());
        self.repeat_revocations(cx);
        self.changes.advance(cx);
    }
}
