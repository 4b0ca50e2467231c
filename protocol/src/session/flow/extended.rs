//! The entry points for the inputs and outputs of `extended.rs`.

use crate::basics::time::Time;
use crate::session::Session;
use crate::session::extended::{ExtendedInput, ExtendedMessage, ExtendedOutput};

impl Session {
    /// Takes one extended input; drain all outputs afterwards.
    pub fn handle_extended(&mut self, now: Time, input: ExtendedInput) {
        match input {
            ExtendedInput::Message(from, ExtendedMessage::Skip(slot)) => {
                self.collect.slots.skipped(self.cx.ground(), from, slot)
            }
            ExtendedInput::Message(from, ExtendedMessage::Changes(requests)) if requests.is_empty() => {
                self.decide.pending.changes.withdrawn(from)
            }
            ExtendedInput::Message(from, ExtendedMessage::Changes(requests)) => {
                // Another sender could have left some of them out.
                if requests.iter().all(|request| request.by == from) {
                    self.decide.pending.changes.received(&self.cx, requests);
                }
            }
            ExtendedInput::Message(from, ExtendedMessage::TooSlow(peer)) => {
                self.collect.slow_links.received(&mut self.cx, from, peer)
            }
            // The driver handles these.
            ExtendedInput::Message(
                _,
                ExtendedMessage::Metrics(..)
                | ExtendedMessage::Downloading(_)
                | ExtendedMessage::Downloaders(_)
                | ExtendedMessage::GetUnreached
                | ExtendedMessage::Unreached(_),
            ) => {}
            ExtendedInput::HasDownloaders(has_any) => self.participation.set_downloaders(now, has_any),
            ExtendedInput::Finished(slot, done) => self.remainder_done(now, slot, done),
            ExtendedInput::Changes(changes) => self.decide.pending.changes.request(&mut self.cx, changes),
        }
        self.make_progress(now);
    }

    /// The next extended output. Call it once [`poll_output`](Self::poll_output) has returned `None`. A driver that never calls it
    /// stays correct, but the session may wait for its peer more often.
    pub fn poll_extended(&mut self) -> Option<ExtendedOutput> {
        self.cx.extended.pop_front()
    }
}
