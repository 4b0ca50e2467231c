//! The owner's changes on their way into a block. Those of one command enter the same block, if the session allows that.

use std::collections::VecDeque;

use crate::agreed::block::{Change, ChangeRequest, Item, Rollback};
use crate::agreed::transition::{change_scope, check_requests, redundancy};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Signed};
use crate::basics::time::Time;
use crate::session::collect::blobs::Blobs;
use crate::session::context::{Context, MAX_PENDING};
use crate::session::extended::{ExtendedMessage, ExtendedOutput};
use crate::session::message::Message;

#[derive(Debug, Default)]
pub(in crate::session) struct Changes {
    /// What this peer's user has asked for, command by command.
    pub own: VecDeque<Vec<Change>>,
    /// The changes that this voter proposes next.
    next: Vec<Signed<ChangeRequest>>,
}

impl Changes {
    pub fn holdings(&self, to: Tell<'_>) {
        report_size(to, "own changes", self.own.len(), MAX_PENDING);
    }

    /// Makes changes at the user's command.
    pub fn request(&mut self, cx: &mut Context, changes: Vec<Change>) {
        let is_repeated = is_ban(&changes) && self.own.contains(&changes);
        if !is_repeated && self.own.len() < MAX_PENDING {
            self.own.push_back(changes);
        }
        self.submit(cx);
    }

    pub fn received(&mut self, cx: &Context, requests: Vec<Signed<ChangeRequest>>) {
        if cx.is_voter() && check_requests(&cx.charter, &cx.state.control, &requests).is_ok() {
            self.next = requests;
        }
    }

    /// Handles a new head.
    pub fn advance(&mut self, cx: &mut Context) {
        let next = std::mem::take(&mut self.next);
        self.received(cx, next);
        self.submit(cx);
    }

    /// The rollback among the next changes.
    pub fn rollback(&self) -> Option<Rollback> {
        self.next.iter().find_map(|request| request.content.change.rollback())
    }

    /// Downloads the parameters of that rollback.
    pub fn fetch_rollback(&self, now: Time, cx: &mut Context, blobs: &mut Blobs) {
        if let Some(Rollback { root, length, .. }) = self.rollback() {
            blobs.fetch_all(now, cx, vec![(root, length, vec![self.next[0].by])]);
        }
    }

    /// The next changes, unless they wait for a download.
    pub fn ready(&self, blobs: &Blobs) -> Vec<Item> {
        let is_ready = self.rollback().is_none_or(|rollback| blobs.holds(&rollback.root));
        self.next.iter().filter(|_| is_ready).cloned().map(Item::Change).collect()
    }

    /// Sends the changes of the first unfinished command to the voters.
    fn submit(&mut self, cx: &mut Context) {
        while let Some(changes) = self.own.front() {
            let requests = sign_missing(cx, changes);
            match check_requests(&cx.charter, &cx.state.control, &requests) {
                Ok(()) => return self.send(cx, requests),
                Err(_) if requests.is_empty() || is_ban(changes) => {}
                Err(reason) => {
                    let changes: Vec<String> = changes.iter().map(Change::to_string).collect();
                    cx.warn(format!("a change was not made ({}): {reason}", changes.join("; ")));
                }
            }
            self.own.pop_front();
        }
    }

    fn send(&mut self, cx: &mut Context, requests: Vec<Signed<ChangeRequest>>) {
        match &requests[..] {
            [one] => cx.send(cx.other_voters(), Message::Change(one.clone())),
            all => cx.output_extended(ExtendedOutput::Send(
                cx.other_voters(),
                ExtendedMessage::Changes(all.to_vec()),
            )),
        }
        self.received(cx, requests);
    }
}

/// A ban is requested again until a block has it.
fn is_ban(changes: &[Change]) -> bool {
    matches!(changes, [Change::Ban(_)])
}

/// Signs the changes that are not in effect yet, as far as one block can have them.
fn sign_missing(cx: &Context, changes: &[Change]) -> Vec<Signed<ChangeRequest>> {
    let (charter, control) = (&cx.charter, &cx.state.control);
    let missing = changes.iter().copied().filter(|change| redundancy(charter, control, *change).is_none());
    let sign = |(change, number)| {
        cx.signer.seal(
            Domain::Change,
            change_scope(charter),
            ChangeRequest { number, height: control.height, change },
        )
    };
    let most = if charter.features.recovery { changes.len() } else { 1 };
    missing.take(most).zip(control.changes().len() as u32..).map(sign).collect()
}
