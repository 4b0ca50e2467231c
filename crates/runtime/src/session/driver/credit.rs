//! Stores the members' totals and names, and exchanges them with the voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::control::Control;
use driftless_protocol::basics::identity::Signed;
use driftless_protocol::session::credit::{Credit, DisplayName};
use driftless_protocol::session::message::Message;
use tokio::sync::mpsc;

use super::Driver;
use crate::store;
use driftless_network::blobs::Route;

/// The interval between requests doubles from the first of these to the second.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));

/// The members of a session, for display.
#[derive(Debug, Default)]
pub struct Roster {
    /// The totals of past and present members.
    pub credit: Credit,
    pub members: Vec<PeerKey>,
    /// The peers of this session that this one is connected to.
    pub connected: Vec<PeerKey>,
    /// How blobs travel to each peer that has a data connection.
    pub paths: BTreeMap<PeerKey, Route>,
    /// The charter and the head's control page, once the driver runs.
    pub head: Option<(Arc<Charter>, Control)>,
    /// Whether the head is the last stored block. After a start, it is an earlier one for a while.
    pub is_restored: bool,
    /// This peer's changes that wait for a block.
    pub pending: Vec<Change>,
    /// After the last block: the peers that lack it, each with whether it is still downloading the session's files.
    pub awaited: BTreeMap<PeerKey, bool>,
    /// Why this peer does not stand for a seat, although its user wants that.
    pub seat_obstacle: Option<String>,
}

impl Roster {
    pub fn changes(&self) -> &[(Height, Change)] {
        self.head.as_ref().map_or(&[], |(_, control)| control.changes())
    }
}

/// The state of the exchange.
pub(super) struct Exchange {
    next: Instant,
    interval: Duration,
    turn: usize,
    own_name: Option<Signed<DisplayName>>,
    replies: mpsc::Sender<Credit>,
    pub inbox: mpsc::Receiver<Credit>,
    /// A voter's totals, until this peer has reached their height.
    pub ahead: Option<Credit>,
}

impl Exchange {
    pub(super) fn new() -> Exchange {
        let (replies, inbox) = mpsc::channel(1);
        Exchange {
            next: Instant::now(),
            interval: INTERVALS.0,
            turn: 0,
            own_name: None,
            replies,
            inbox,
            ahead: None,
        }
    }

    /// Asks again soon.
    pub(super) fn hurry(&mut self) {
        (self.next, self.interval) = (Instant::now(), INTERVALS.0);
    }
}

impl Driver {
    pub(super) fn restore_credit(&mut self) {
        let (session, stored) = (self.session_id(), store::credit::read(&self.parts.folder));
        // A merge would drop the names that were signed for a parent session.
        let replayed = std::mem::replace(self.session.credit(), stored.unwrap_or_default());
        self.session.credit().merge(session, replayed);
        self.parts.name.mark_changed();
        self.sign_name();
        self.publish_roster();
    }

    /// Call it before a snapshot is stored. The blocks after that are added again at a restart.
    pub(super) async fn store_credit(&mut self) {
        let (folder, credit) = (self.parts.folder.clone(), self.session.credit().clone());
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || store::credit::write(&folder, credit)).await
        {
            tracing::debug!(%error, "cannot store the members' totals");
        }
    }

    fn sign_name(&mut self) {
        if self.parts.name.has_changed().unwrap_or(false) {
            let (session, name) = (self.session_id(), self.parts.name.borrow_and_update().clone());
            let name = name.map(|name| name.signed(&self.parts.signer, session));
            // The name is logged once, although every request for the totals and every answer repeats it.
            self.exchange.own_name =
                name.filter(|name| self.log_message(&Message::GetCredit(Some(name.clone()))));
            self.exchange.hurry();
        }
        self.keep_name(self.exchange.own_name.clone());
    }

    /// Keeps the name of a past or present member.
    fn keep_name(&mut self, name: Option<Signed<DisplayName>>) {
        let (session, Some(name)) = (self.session_id(), name) else { return };
        if self.session.state().control.member(&name.by).is_some()
            || self.session.credit().totals.contains_key(&name.by)
        {
            self.session.credit().rename(session, name);
        }
    }

    /// Asks the next voter for its totals, if that is due.
    pub(super) fn exchange_credit(&mut self) {
        self.sign_name();
        self.publish_roster();
        let seats = self.session.state().control.seats.iter().copied();
        let voters: Vec<PeerKey> = seats.filter(|voter| self.addresses.has_greeted(voter)).collect();
        let (control, session, exchange) =
            (self.parts.control.clone(), self.session_id(), &mut self.exchange);
        if voters.is_empty() || Instant::now() < exchange.next {
            return;
        }
        exchange.next = Instant::now() + exchange.interval;
        exchange.interval = (2 * exchange.interval).min(INTERVALS.1);
        exchange.turn += 1;
        let voter = voters[(exchange.turn + usize::from(control.key().0[0])) % voters.len()];
        let (question, replies) =
            (Message::GetCredit(exchange.own_name.clone()).to_bytes(), exchange.replies.clone());
        tokio::spawn(async move {
            let reply = control.request(session, voter, question).await.ok();
            if let Some(Ok(Message::Credit(credit))) = reply.map(|bytes| Message::from_reply_bytes(&bytes)) {
                let _ = replies.try_send(credit);
            }
        });
    }

    pub(super) fn answer_credit(&mut self, name: Option<Signed<DisplayName>>) -> Message {
        self.keep_name(name);
        Message::Credit(self.session.credit().clone())
    }

    /// Merges a voter's totals once this peer has applied the blocks that they include.
    pub(super) fn merge_credit(&mut self) {
        let (session, head) = (self.session_id(), self.session.state().control.height);
        if let Some(credit) = self.exchange.ahead.take_if(|credit| credit.height <= head) {
            if let Some(parent) = self.parts.charter.manifest.origin.parent() {
                self.session.credit().merge(parent.session, credit.clone());
            }
            self.session.credit().merge(session, credit);
        }
    }

    pub(super) fn publish_roster(&mut self) {
        let members = self.session.state().control.members.iter().map(|member| member.key).collect();
        let connected = self.addresses.greeted();
        let head = Some((self.parts.charter.clone(), self.session.state().control.clone()));
        let awaited = self.awaited();
        self.parts.roster.send_replace(Roster {
            credit: self.session.credit().clone(),
            members,
            connected,
            paths: self.parts.plane.routes(),
            head,
            is_restored: self.session.state().control.height == self.session.chain_end(),
            pending: self.pending_changes(),
            awaited,
            seat_obstacle: self.candidacy.obstacle(),
        });
    }
}
