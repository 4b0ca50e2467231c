//! What the other voters say while this one does not vote: it may be asked for it, and it may be the
//! only one who heard it.

use super::Decide;
use super::consensus::{Consensus, Timeouts};
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;
use crate::session::context::Context;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

impl Decide {
    /// A statement of another voter: kept by an observer, which verifies it and says nothing.
    pub fn overhear(&mut self, now: Time, cx: &Context, readiness: Readiness, statement: Message) {
        if !cx.is_voter() || !readiness.knows_itself() || cx.is_complete() {
            return;
        }
        let (height, generation) = (cx.height() + 1, cx.generation());
        let seats = cx.seats();
        let observe = || {
            let known = cx.charter.cache.signatures.clone();
            Consensus::new(None, cx.charter.session, known, Timeouts::default())
        };
        let observer = self.observer.get_or_insert_with(observe);
        if observer.height() != height {
            observer.start_height(now, height, generation, cx.head, seats);
        }
        observer.take_in(now, statement);
        // What it would want to know concerns voters.
        while observer.poll_output().is_some() {}
    }

    /// This voter takes in what it overheard: from now on it is asked for what it was told itself.
    pub fn take_in_overheard(&mut self, now: Time, cx: &Context, readiness: Readiness) {
        if !readiness.can_vote(cx) {
            return;
        }
        for statement in self.overheard(cx) {
            self.voting.consensus.take_in(now, statement);
        }
        self.observer = None;
    }

    /// What this voter was told by others is overheard from now on.
    pub fn turn_to_overhearing(&mut self, cx: &Context, readiness: Readiness) {
        // An observer says nothing, so no time runs for it.
        let since = cx.head_at;
        for statement in others_said(cx, &self.voting.consensus) {
            self.overhear(since, cx, readiness, statement);
        }
    }

    /// What a seat said last at the height after the head, as far as this peer was told.
    pub fn statements_of(&self, cx: &Context, key: &PeerKey) -> Vec<Message> {
        let running = [Some(&self.voting.consensus), self.observer.as_ref()].into_iter().flatten();
        let running = running.filter(|consensus| consensus.height() == cx.height() + 1);
        running.flat_map(|consensus| consensus.statements_of(key)).collect()
    }

    fn overheard(&self, cx: &Context) -> Vec<Message> {
        let observer = self.observer.as_ref().filter(|observer| observer.height() == cx.height() + 1);
        observer.map_or_else(Vec::new, |observer| others_said(cx, observer))
    }
}

fn others_said(cx: &Context, consensus: &Consensus) -> Vec<Message> {
    let others = cx.voters().iter().filter(|key| **key != cx.me);
    others.flat_map(|key| consensus.statements_of(key)).collect()
}
