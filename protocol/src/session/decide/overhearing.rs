//! Records the other voters' messages while this one does not vote. A restarted voter may ask for them,
//! and this peer may be the only one that received them.

use super::Decide;
use super::consensus::{Consensus, Timeouts};
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;
use crate::session::context::Context;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

impl Decide {
    /// Passes another voter's statement to an observer, which verifies it and sends nothing.
    pub(crate) fn overhear(&mut self, now: Time, cx: &Context, readiness: Readiness, statement: Message) {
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
        // The observer's outputs only matter to a voter.
        while observer.poll_output().is_some() {}
    }

    /// Moves the observed statements into this voter's own consensus instance.
    pub(crate) fn take_in_overheard(&mut self, now: Time, cx: &Context, readiness: Readiness) {
        if !readiness.can_vote(cx) {
            return;
        }
        for statement in self.overheard(cx) {
            self.voting.consensus.take_in(now, statement);
        }
        self.observer = None;
    }

    /// Moves the statements that this voter received into an observer.
    pub(crate) fn turn_to_overhearing(&mut self, cx: &Context, readiness: Readiness) {
        // An observer says nothing, so no time runs for it.
        let since = cx.head_at;
        for statement in others_said(cx, &self.voting.consensus) {
            self.overhear(since, cx, readiness, statement);
        }
    }

    /// A seat's latest statements at the height after the head, as far as this peer received them.
    pub(crate) fn statements_of(&self, cx: &Context, key: &PeerKey) -> Vec<Message> {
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
