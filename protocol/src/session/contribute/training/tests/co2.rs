//! Tests of CO2's schedule, in which two rounds may be under way.

use super::*;

impl Peer {
    /// A member of a session of CO2 with H = 4, whose outer parameters after slot k are all k.
    fn co2() -> Peer {
        let mut terms = manifest();
        terms.method = Manifest::preset("gpt:tiny").unwrap().with_method(MethodName::Co2).method;
        terms.method.set_period(4);
        let charter = Arc::new(Charter::new(terms).unwrap());
        let state = charter.genesis_state();
        let mut peer = Peer::at(charter, state);
        peer.set_draws();
        peer
    }

    fn set_draws(&mut self) {
        let next = self.state.control.closed[0];
        self.training.set_draws(&[(next, keys().to_vec()), (next + 1, keys().to_vec())]);
    }

    /// The next slot closes.
    fn closes(&mut self, counted: bool) {
        let control = &mut self.state.control;
        let ordinal = control.closed[0];
        let index = control.index_of(&keys()[0]).unwrap();
        let flights = &self.training.shared.streams[0].in_flight;
        if counted {
            let flight = flights.iter().find(|flight| flight.ordinal == ordinal).unwrap();
            control.book(index, &flight.work.samples, 1, 1);
        }
        control.closed[0] += 1;
        control.turn_slot(
            ordinal,
            self.training.shared.charter.lease_rules(),
            self.training.shared.charter.missed_limit(),
        );
        let arrays = &mut self.state.arrays;
        arrays[2][0] = arrays[0][0].clone();
        arrays[0][0] = Array::new(&vec![ordinal as f32 + 1.0; arrays[0][0].len()]);
        let closing = Closing { slot: slot(0, ordinal), counted: Vec::new() };
        self.training.apply(&self.state, [(&closing, counted)].into_iter());
        self.set_draws();
    }

    fn changes(&mut self) -> String {
        std::mem::take(&mut self.changes).join(", ")
    }

    /// Samples behind the contribution to a slot that is under way: how many, and the first.
    fn claims(&self, ordinal: u32) -> (u64, u64) {
        let flights = &self.training.shared.streams[0].in_flight;
        let work = &flights.iter().find(|flight| flight.ordinal == ordinal).unwrap().work;
        (work.samples.len(), work.samples.iter().next().unwrap())
    }
}

#[test]
fn a_round_begins_as_soon_as_the_one_before_is_sent_and_at_most_two_are_under_way() {
    let mut peer = Peer::co2();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 1), 8));
    let genesis = peer.state.outer(0).to_vec()[0];
    assert_eq!(peer.changes(), format!("begin {genesis}, begin {genesis}"), "x_1 is x_0");
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Certificate));
    peer.closes(true);
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 2), 12));
    assert_eq!(peer.changes(), "begin 1");
    peer.closes(true);
    peer.closes(true);
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 3), 16));
    assert_eq!(peer.changes(), "begin 2", "slot 3 starts at what slot 1 led to");
    // Of the second epoch of leases: 4 steps of 12 samples each, never the same twice.
    assert_eq!((peer.claims(3).0, peer.goes_on()), (48, Did::Contributed(slot(0, 4), 20)));
}

#[test]
fn what_a_slot_closed_without_is_put_back_and_claimed_again_with_what_came_after() {
    let mut peer = Peer::co2();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    let (_, first) = peer.claims(0);
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 1), 8));
    peer.changes();
    peer.closes(false);
    // The next gets it at once, beside the one that is under way.
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 2), 8));
    assert_eq!(peer.changes(), "begin 1, put back 0");
    assert_eq!(peer.claims(2), (48, first));
    peer.closes(true);
    peer.closes(true);
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 3), 12));
    assert_eq!(peer.changes(), "begin 2");
}

#[test]
fn work_at_a_round_that_closed_is_carried_to_the_next() {
    let mut peer = Peer::co2();
    peer.training.shared.streams[0].due = 100;
    let Next::Work(_) = peer.training.next(&peer.state) else { panic!("theta is set") };
    let Next::Work(Work::Begin { .. }) = peer.training.next(&peer.state) else { panic!() };
    let Next::Work(Work::Train { .. }) = peer.training.next(&peer.state) else { panic!() };
    peer.training.trained(1, STEP);
    peer.closes(false);
    peer.closes(false);
    peer.training.shared.streams[0].due = 2;
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 2), 2));
    let genesis = peer.state.outer(0).to_vec()[0];
    assert!(peer.changes().ends_with("to 1"), "{genesis}");
    assert_eq!(peer.claims(2).0, 24);
}

#[test]
fn work_signed_before_a_restart_is_neither_repeated_nor_put_back() {
    let mut peer = Peer::co2();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    let work = peer.training.shared.streams[0].in_flight[0].work.clone();
    let charter = peer.training.shared.charter.clone();
    let mut back = Peer::at(charter, peer.state.clone());
    back.set_draws();
    back.training.restore_announced(slot(0, 0), work.clone());
    assert_eq!(back.goes_on(), Did::Contributed(slot(0, 1), 4));
    let flights = &back.training.shared.streams[0].in_flight;
    assert!(flights[1].work.samples.without(&work.samples) == flights[1].work.samples);
    back.closes(false);
    back.changes();
    assert_eq!(back.goes_on(), Did::Contributed(slot(0, 2), 8));
    assert_eq!(back.changes(), "begin 1");
    assert_eq!(back.claims(2), (48, work.samples.iter().next().unwrap()), "its samples are free again");
}

/// A session can end, or a peer stop, between a slot that closed without its contribution and the next
/// slot. Voters must still finish.
#[test]
fn what_is_to_be_put_back_and_cannot_be_holds_up_no_checkpoint_and_is_not_in_it() {
    let mut peer = Peer::co2();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 1), 8));
    peer.closes(false);
    peer.training.set_draws(&[(1, keys().to_vec()), (2, vec![keys()[1]])]);
    assert!(peer.training.settle(&peer.state.clone()).is_none());
    assert!(peer.training.is_settled());
    let saved = peer.training.save();
    let charter = peer.training.shared.charter.clone();
    let mut back = Peer::at(charter, peer.state.clone());
    back.training.restore(saved, &peer.state, false);
    assert!(matches!(back.training.next(&peer.state), Next::Work(Work::Reset { .. })));
    assert_eq!(back.training.shared.streams[0].steps, 0);
}
