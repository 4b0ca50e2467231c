//! The schedule of FedCompass, where the coordinator assigns each member its steps.
//!
//! The steps start from the outer parameters at the time when this peer learns of the assignment. Theta
//! is then independent until they are done and the update is sent, whatever the other members do.

use super::Next;
use super::shared::Shared;
use crate::agreed::block::Slot;
use crate::agreed::state::State;
use crate::session::event::Waiting;

#[derive(Debug, Default)]
pub(super) struct Assignments {
    /// The assignment that theta belongs to: the number of updates delivered before it, and the bits of the time when it was made.
    begun: Option<(u32, u64)>,
}

impl Assignments {
    pub(super) fn next(&mut self, shared: &mut Shared, state: &State) -> Next {
        if let Some(why) = shared.halted() {
            return Next::Wait(why);
        }
        let Some(known) = state.control.coordination().filter(|_| shared.certified.is_member) else {
            return Next::Wait(Waiting::Turn);
        };
        let stream = &mut shared.streams[0];
        if !stream.in_flight.is_empty() || known.schedule.is_waiting(&shared.me) {
            return Next::Wait(Waiting::Certificate);
        }
        let Some(client) = known.schedule.client(&shared.me) else { return Next::Wait(Waiting::Turn) };
        let assignment = Some((client.next_update, client.start.to_bits()));
        if shared.reset || self.begun != assignment {
            if shared.finish_at.is_some() {
                // What it had begun is delivered, or void.
                return Next::Wait(Waiting::Turn);
            }
            self.begun = assignment;
            (stream.steps, stream.tokens) = (0, 0);
            stream.due = shared.step + u64::from(client.steps);
            stream.base = state.outer(0).clone();
            return Next::Work(shared.reset_to(state));
        }
        if stream.steps >= client.steps {
            return shared.encode(Slot { stream: 0, ordinal: client.next_update }, state);
        }
        let due = stream.due;
        shared.train(due, state).map_or(Next::Wait(Waiting::Turn), Next::Work)
    }

    /// Adopts the state after a block.
    pub(super) fn apply(shared: &mut Shared, state: &State) {
        shared.adopt(&state.control);
        let client = state.control.coordination().and_then(|known| known.schedule.client(&shared.me));
        let flights = &mut shared.streams[0].in_flight;
        flights.retain(|flight| client.is_some_and(|client| flight.ordinal >= client.next_update));
    }

    /// Whether nothing is left to be delivered before leaving.
    pub(super) fn has_delivered(shared: &Shared) -> bool {
        let stream = &shared.streams[0];
        stream.in_flight.is_empty()
            && (stream.steps == 0 || !shared.certified.is_member || shared.halted().is_some())
    }
}
