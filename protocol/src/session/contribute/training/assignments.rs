//! The local schedule for FedCompass, where the coordinator assigns each member its steps.
//!
//! The steps start from the outer parameters at the time when this peer learns of the assignment. Theta
//! is then independent until they are done, whatever the other members do.

use super::{Next, Training};
use crate::agreed::block::Slot;
use crate::agreed::state::State;
use crate::method::fedcompass::Client;
use crate::session::event::Waiting;
use crate::session::machines::worker::Work;

/// Identifies an assignment: the number of updates delivered before it, and when it was made.
pub(super) type Begun = (u32, u64);

fn name(client: &Client) -> Begun {
    (client.next_update, client.start.to_bits())
}

impl Training {
    pub(super) fn has_assignments(&self) -> bool {
        self.charter.manifest.method.is_asynchronous()
    }

    /// Adopts the state after a block.
    pub(super) fn apply_to_assignment(&mut self, state: &State) {
        self.adopt(&state.control);
        let client = state.control.coordination().and_then(|known| known.schedule.client(&self.me));
        let delivered = client.map_or(0, |client| client.next_update);
        self.streams[0].in_flight.retain(|flight| client.is_some() && flight.ordinal >= delivered);
    }

    pub(super) fn next_assigned(&mut self, state: &State) -> Next {
        if let Some(why) = self.stopped {
            return Next::Wait(why);
        }
        if self.paused {
            return Next::Wait(Waiting::Paused);
        }
        let Some(known) = state.control.coordination().filter(|_| self.member) else {
            return Next::Wait(Waiting::Turn);
        };
        if !self.streams[0].in_flight.is_empty() || known.schedule.is_waiting(&self.me) {
            return Next::Wait(Waiting::Certificate);
        }
        let Some(client) = known.schedule.client(&self.me) else { return Next::Wait(Waiting::Turn) };
        if self.reset || self.begun != Some(name(client)) {
            if self.finish_at.is_some() {
                // What it had begun is delivered, or void.
                return Next::Wait(Waiting::Turn);
            }
            return Next::Work(self.begin(client, state));
        }
        let stream = &self.streams[0];
        if stream.steps >= client.steps {
            return self.contribute(Slot { stream: 0, ordinal: client.next_update }, state);
        }
        match self.train(stream.due, state) {
            Some(work) => Next::Work(work),
            None => Next::Wait(Waiting::Turn),
        }
    }

    /// Theta becomes the outer parameters, and the steps are counted from there.
    fn begin(&mut self, client: &Client, state: &State) -> Work {
        self.begun = Some(name(client));
        let stream = &mut self.streams[0];
        (stream.steps, stream.tokens) = (0, 0);
        stream.due = self.step + u64::from(client.steps);
        stream.base = state.outer(0).clone();
        self.reset_to(state)
    }

    /// Whether nothing is left to be delivered before leaving.
    pub(super) fn has_delivered(&self) -> bool {
        let stream = &self.streams[0];
        stream.in_flight.is_empty()
            && (stream.steps == 0 || !self.member || self.paused || self.stopped.is_some())
    }
}
