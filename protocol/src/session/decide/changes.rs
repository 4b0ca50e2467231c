//! The owner's changes on their way into a block. The owner wants one value for each setting, and its latest command wins.
//!
//! A signed change cannot be recalled for certain, because a proposal may have it already. So the value that replaces it stays
//! wanted even if it is in effect, until no earlier signature is valid any more.

use crate::agreed::block::{Change, ChangeRequest, Height, Item, Rollback};
use crate::agreed::limits;
use crate::agreed::transition::{LEAVE_AGE, change_scope, check_requests};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, PeerKey, Signed};
use crate::basics::time::Time;
use crate::session::collect::blobs::Blobs;
use crate::session::context::{Context, MAX_PENDING};
use crate::session::message::Message;

#[derive(Debug, Default)]
pub(in crate::session) struct Changes {
    /// What this peer's user has last asked for, for each setting.
    pub wanted: Vec<Change>,
    /// The number of the session's changes and its height at the latest command.
    asked_at: (usize, Height),
    /// The changes that this voter proposes next.
    next: Vec<Signed<ChangeRequest>>,
}

impl Changes {
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "own changes", self.wanted.len(), MAX_PENDING);
    }

    /// Makes changes at the user's command.
    pub(crate) fn request(&mut self, cx: &mut Context, changes: Vec<Change>) {
        let is_replaced = |old: &Change| changes.iter().any(|new| new != old && new.has_setting_of(*old));
        let had_others = self.wanted.iter().any(is_replaced);
        for change in changes {
            self.wanted.retain(|old| !change.has_setting_of(*old));
            if self.wanted.len() < MAX_PENDING {
                self.wanted.push(change);
            }
        }
        // Bans may need many blocks, and nothing can follow a handover.
        self.wanted
            .sort_by_key(|change| (matches!(change, Change::Owner(_)), matches!(change, Change::Ban(_))));
        self.asked_at = (cx.state.control.changes().len(), cx.height());
        if !self.submit(cx) && had_others {
            self.group_received(cx, cx.me, Vec::new());
            self.send(cx, Vec::new());
        }
    }

    /// Takes changes that belong together. An empty list withdraws the sender's earlier ones.
    pub(crate) fn group_received(
        &mut self,
        cx: &Context,
        from: PeerKey,
        requests: Vec<Signed<ChangeRequest>>,
    ) {
        if requests.is_empty() {
            self.next.retain(|request| request.by != from);
        // Another sender could have left some of them out.
        } else if requests.iter().all(|request| request.by == from) {
            self.received(cx, requests);
        }
    }

    pub(crate) fn received(&mut self, cx: &Context, requests: Vec<Signed<ChangeRequest>>) {
        if cx.is_voter() && check_requests(&cx.charter, &cx.state.control, &requests).is_ok() {
            self.next = requests;
        }
    }

    /// Handles a new head.
    pub(crate) fn advance(&mut self, cx: &mut Context) {
        let next = std::mem::take(&mut self.next);
        self.received(cx, next);
        let (control, (number, height)) = (&cx.state.control, self.asked_at);
        if control.changes().len() > number || control.height > height + LEAVE_AGE {
            self.wanted.retain(|change| !change.is_in_effect(&cx.charter, control));
        }
        self.submit(cx);
    }

    /// The rollback among the next changes.
    pub(crate) fn rollback(&self) -> Option<Rollback> {
        self.next.iter().find_map(|request| request.content.change.rollback())
    }

    /// Downloads the parameters of that rollback.
    pub(crate) fn fetch_rollback(&self, now: Time, cx: &mut Context, blobs: &mut Blobs) {
        if let Some(Rollback { root, length, .. }) = self.rollback() {
            blobs.fetch_all(now, cx, vec![(root, length, vec![self.next[0].by])]);
        }
    }

    /// The next changes, unless they wait for a download.
    pub(crate) fn ready(&self, blobs: &Blobs) -> Vec<Item> {
        let is_ready = self.rollback().is_none_or(|rollback| blobs.holds(&rollback.root));
        self.next.iter().filter(|_| is_ready).cloned().map(Item::Change).collect()
    }

    /// Sends the missing changes to the voters, and gives up those that cannot be made. Returns whether it has sent any.
    fn submit(&mut self, cx: &mut Context) -> bool {
        loop {
            let requests = sign_missing(cx, &self.wanted);
            if requests.is_empty() {
                return false;
            }
            let Some((change, reason)) = first_refused(cx, &requests) else {
                self.send(cx, requests);
                return true;
            };
            self.wanted.retain(|wanted| !wanted.has_setting_of(change));
            // A ban is requested again until a block has it.
            if !matches!(change, Change::Ban(_)) {
                cx.warn(format!("a change was not made ({change}): {reason}"));
            }
        }
    }

    fn send(&mut self, cx: &mut Context, requests: Vec<Signed<ChangeRequest>>) {
        match &requests[..] {
            [one] => cx.send(cx.other_voters(), Message::Change(one.clone())),
            all => cx.send(cx.other_voters(), Message::Changes(all.to_vec())),
        }
        self.received(cx, requests);
    }
}

/// The first change that cannot follow those before it, and the reason.
fn first_refused(cx: &Context, requests: &[Signed<ChangeRequest>]) -> Option<(Change, &'static str)> {
    (0..requests.len()).find_map(|last| {
        let reason = check_requests(&cx.charter, &cx.state.control, &requests[..=last]).err()?;
        Some((requests[last].content.change, reason))
    })
}

/// Signs the changes that are not in effect yet, as far as one block can have them.
fn sign_missing(cx: &Context, changes: &[Change]) -> Vec<Signed<ChangeRequest>> {
    let (charter, control) = (&cx.charter, &cx.state.control);
    let missing = changes.iter().copied().filter(|change| !change.is_in_effect(charter, control));
    // A replaced rollback that was made after all would void the wanted one.
    let missing = missing.map(|change| match change {
        Change::Rollback(rollback) if control.rollback_after(rollback.asked_at).is_some() => {
            Change::Rollback(Rollback { asked_at: control.height, ..rollback })
        }
        other => other,
    });
    let sign = |(change, number)| {
        cx.signer.seal(
            Domain::Change,
            change_scope(charter),
            ChangeRequest { number, height: control.height, change },
        )
    };
    let most = if charter.features.recovery { limits::CHANGES } else { 1 };
    missing.take(most).zip(control.changes().len() as u32..).map(sign).collect()
}
