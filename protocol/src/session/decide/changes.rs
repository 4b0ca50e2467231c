//! The owner's changes on their way into a block, one at a time.

use std::collections::VecDeque;

use crate::agreed::block::{Change, ChangeRequest};
use crate::agreed::transition::{change_scope, check_change, check_request};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Signed};
use crate::session::context::{Context, MAX_PENDING};
use crate::session::message::Message;

#[derive(Debug, Default)]
pub(in crate::session) struct Changes {
    /// What this peer's user has asked for, in order.
    own: VecDeque<Change>,
    /// The change that this voter proposes next.
    pub next: Option<Signed<ChangeRequest>>,
}

impl Changes {
    pub fn holdings(&self, to: Tell<'_>) {
        report_size(to, "own changes", self.own.len(), MAX_PENDING);
    }

    /// Makes a change at the user's command.
    pub fn request(&mut self, cx: &mut Context, change: Change) {
        // A ban is requested again until a block has it.
        let is_repeated = matches!(change, Change::Ban(_)) && self.own.contains(&change);
        if !is_repeated && self.own.len() < MAX_PENDING {
            self.own.push_back(change);
        }
        self.submit(cx);
    }

    pub fn received(&mut self, cx: &Context, request: Signed<ChangeRequest>) {
        if cx.is_voter() && check_request(&cx.charter, &cx.state.control, cx.height() + 1, &request).is_ok() {
            self.next = Some(request);
        }
    }

    /// Handles a new head.
    pub fn advance(&mut self, cx: &mut Context) {
        self.next
            .take_if(|next| check_request(&cx.charter, &cx.state.control, cx.height() + 1, next).is_err());
        self.submit(cx);
    }

    /// Sends the first change that is possible to the voters. One that a block has made is no longer possible.
    fn submit(&mut self, cx: &mut Context) {
        let control = &cx.state.control;
        let is_possible = |change: &Change| check_change(&cx.charter, control, cx.me, *change).is_ok();
        self.own.drain(..self.own.iter().position(is_possible).unwrap_or(self.own.len()));
        let Some(&change) = self.own.front() else { return };
        let request = ChangeRequest { number: control.changes().len() as u32, height: cx.height(), change };
        let request = cx.signer.seal(Domain::Change, change_scope(&cx.charter), request);
        self.received(cx, request.clone());
        cx.send(cx.other_voters(), Message::Change(request));
    }
}
