//! Tests of the local schedule, command by command.

mod co2;

use super::*;
use crate::agreed::committee::{Committee, QuorumRule};
use crate::agreed::manifest::{Data, DataFile, Manifest, Origin, Parent};
use crate::agreed::state::Array;
use crate::basics::identity::{Hash, Signer};
use crate::method::{Method, MethodName, Overrun};
use crate::session::machines::speeds::Speeds;

const STEP: Span = Span::millis(10);

/// A member of a `strict` session of two streams with H = 4: they are due at steps 4, 8, ... and
/// 6, 10, ...
struct Peer {
    training: Training,
    state: State,
    /// What it did to theta since it was last asked.
    changes: Vec<String>,
}

/// What a peer did that others see.
#[derive(Debug, PartialEq)]
enum Did {
    Contributed(Slot, u64),
    Waits(Waiting),
}

fn slot(stream: u16, ordinal: u32) -> Slot {
    Slot { stream, ordinal }
}

fn keys() -> [PeerKey; 2] {
    let mut keys = [1, 2].map(|n| Signer::from_seed([n; 32]).key());
    keys.sort();
    keys
}

fn manifest() -> Manifest {
    let mut preset = Manifest::preset("gpt:tiny").unwrap();
    let Method::StreamingDiLoCo(method) = &mut preset.method else { unreachable!() };
    (method.period, method.max_overrun) = (4, Overrun::Strict);
    let file = DataFile { name: "text".into(), length: 1 << 20, root: Hash::of(b"text") };
    Manifest {
        name: "schedule".into(),
        seed: [7; 32],
        ..preset.manifest(
            Committee::Named { keys: keys().to_vec(), quorum: QuorumRule::TwoThirds },
            Data::Public { files: vec![file], samples_per_epoch: 10_000 },
        )
    }
}

impl Peer {
    fn new() -> Peer {
        let charter = Arc::new(Charter::new(manifest()).unwrap());
        let state = charter.genesis_state();
        Peer::at(charter, state)
    }

    fn at(charter: Arc<Charter>, state: State) -> Peer {
        let mut training = Training::new(charter, keys()[0], &state);
        training.set_draws(&[(0, keys().to_vec()), (0, keys().to_vec())]);
        Peer { training, state, changes: Vec::new() }
    }

    /// Runs commands until one has a visible effect.
    fn goes_on(&mut self) -> Did {
        let first = |outer: Array| outer.to_vec()[0];
        loop {
            match self.training.next(&self.state) {
                Next::Contribute(slot) => panic!("{slot:?} has no batch"),
                Next::Work(Work::Train { progress, .. }) => {
                    let steps = progress.len() as u32;
                    self.training.trained(steps, STEP.times(u64::from(steps)));
                }
                Next::Work(Work::Encode { slot, .. }) => {
                    let work = self.training.claim(slot);
                    self.training.announced(slot, work);
                    return Did::Contributed(slot, self.training.step());
                }
                Next::Work(Work::Begin { outer, .. }) => self.changes.push(format!("begin {}", first(outer))),
                Next::Work(Work::Rebase { base, now, .. }) => {
                    self.changes.push(format!("rebase {} to {}", first(base), first(now)));
                }
                Next::Work(Work::PutBack { slot }) => self.changes.push(format!("put back {}", slot.ordinal)),
                Next::Work(_) => {}
                Next::Wait(waiting) => return Did::Waits(waiting),
            }
        }
    }
}

#[test]
fn streams_are_contributed_to_in_turn_and_strict_waits_tau_steps_later() {
    let mut peer = Peer::new();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Certificate));
    assert_eq!(peer.training.step(), 5);
}

#[test]
fn a_jump_clears_the_residual_and_lost_work_does_not() {
    let mut peer = Peer::new();
    let forgets = |peer: &mut Peer| match peer.training.next(&peer.state) {
        Next::Work(Work::Reset { forget, .. }) => forget,
        other => panic!("{other:?}"),
    };
    assert!(forgets(&mut peer));
    peer.training.start_over(&peer.state);
    assert!(!forgets(&mut peer));
    peer.training.align(&peer.state);
    assert!(forgets(&mut peer));
}

#[test]
fn a_peer_that_waits_for_a_certificate_contributes_to_earlier_slots_first() {
    let mut peer = Peer::new();
    peer.training.shared.streams[0].due = 100;
    assert_eq!(peer.goes_on(), Did::Contributed(slot(1, 0), 6));
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 7));
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Certificate));
}

#[test]
fn a_waiting_site_takes_the_steps_that_an_earlier_slot_needs_for_its_rows() {
    let mut peer = Peer::new();
    (peer.training.shared.streams[0].due, peer.training.shared.streams[0].encoded_at) = (100, 2);
    assert_eq!(peer.goes_on(), Did::Contributed(slot(1, 0), 6));
    peer.training.require_samples(6 * peer.training.samples_per_step());
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 8));
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Certificate));
}

#[test]
fn a_site_sends_no_stream_before_an_earlier_one_that_lacks_rows() {
    let mut peer = Peer::new();
    peer.training.require_samples(6 * peer.training.samples_per_step());
    peer.training.shared.streams[0].encoded_at = 2;
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 8));
}

#[test]
fn a_due_stream_whose_slot_is_in_flight_hides_no_earlier_one() {
    let mut peer = Peer::new();
    peer.state.control.closed = vec![1, 0];
    peer.state.control.draws.push(crate::agreed::membership::Draw { ordinal: 1, members: None });
    peer.training.set_draws(&[(1, keys().to_vec()), (0, keys().to_vec())]);
    peer.training.shared.streams[1].due = 100;
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 1), 4));
    peer.training.shared.streams[0].due = 5;
    assert_eq!(peer.goes_on(), Did::Contributed(slot(1, 0), 5));
}

#[test]
fn a_contribution_signed_before_a_restart_makes_the_next_one_due_a_slot_later() {
    let mut peer = Peer::new();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    let work = peer.training.shared.streams[0].in_flight.pop_front().unwrap().work;
    peer.training.shared.streams[0].due = 4;
    peer.training.restore_announced(slot(0, 0), work);
    assert_eq!(peer.training.shared.streams[0].due, 8);
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Certificate));
}

#[test]
fn without_samples_to_train_on_the_work_at_hand_is_contributed() {
    let mut peer = Peer::new();
    assert!(matches!(peer.training.next(&peer.state), Next::Work(Work::Reset { .. })));
    let Next::Work(Work::Train { .. }) = peer.training.next(&peer.state) else { panic!("it trains") };
    peer.training.trained(1, STEP);
    peer.training.shared.certified.leases.clear();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 1));
    assert_eq!(peer.goes_on(), Did::Contributed(slot(1, 0), 1));
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Turn));

    let mut fresh = Peer::new();
    fresh.training.shared.certified.leases.clear();
    assert_eq!(fresh.goes_on(), Did::Waits(Waiting::Turn), "it has done nothing yet");
}

#[test]
fn a_peer_contributes_only_to_slots_that_it_is_selected_for() {
    let mut peer = Peer::new();
    let [me, other] = keys();
    peer.training.set_draws(&[(0, vec![other]), (0, vec![other])]);
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Turn));
    // Selected for the rest of an ordinal on stream 1, but not for the next ordinal.
    peer.state.control.closed = vec![1, 0];
    peer.state.control.draws.push(crate::agreed::membership::Draw { ordinal: 1, members: None });
    peer.training.set_draws(&[(1, vec![other]), (0, vec![me])]);
    assert_eq!(peer.goes_on(), Did::Contributed(slot(1, 0), 6));
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Certificate));
}

#[test]
fn a_last_contribution_that_comes_earlier_is_still_the_last() {
    let mut peer = Peer::new();
    peer.training.shared.streams[0].due = 100;
    assert!(matches!(peer.training.next(&peer.state), Next::Work(Work::Reset { .. })));
    let Next::Work(Work::Train { .. }) = peer.training.next(&peer.state) else { panic!("it trains") };
    peer.training.trained(1, STEP);
    peer.training.finish();
    assert_eq!(peer.goes_on(), Did::Contributed(slot(1, 0), 6));
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 7));
    assert_eq!(peer.goes_on(), Did::Waits(Waiting::Turn));
    peer.training.shared.streams.iter_mut().for_each(|stream| stream.in_flight.clear());
    assert!(peer.training.is_finished());
}

#[test]
fn peers_fall_into_phase_with_those_that_announced_at_the_same_time() {
    let mut peer = Peer::new();
    peer.training.shared.streams[1].due = 100;
    assert_eq!(peer.goes_on(), Did::Contributed(slot(0, 0), 4));
    // At a peer that is in step stream 1 comes 2 steps after stream 0, and stream 0 again after 4.
    peer.training.shared.streams[0].in_flight.clear();
    peer.training.shared.fall_into_step(slot(0, 0), 4, &[1, 0]);
    assert_eq!((peer.training.shared.streams[0].due, peer.training.shared.streams[1].due), (8, 6));
}

/// A peer that comes back in the middle of a period must not train four full steps, or the others wait
/// for it at every later slot.
#[test]
fn a_returning_peer_contributes_when_the_others_do() {
    let mut peer = Peer::new();
    peer.training.start_over(&peer.state.clone());
    assert_eq!((peer.training.shared.streams[0].due, peer.training.shared.streams[1].due), (4, 6));
    // The others announced to stream 1 just now: stream 0 is next, 2 steps later.
    peer.training.shared.join_in(slot(1, 0), &[1, 1]);
    assert_eq!((peer.training.shared.streams[0].due, peer.training.shared.streams[1].due), (2, 4));
    // After a late block, the later ones are a better guide, as long as there is hardly any work.
    peer.training.shared.join_in(slot(0, 1), &[2, 1]);
    assert_eq!((peer.training.shared.streams[0].due, peer.training.shared.streams[1].due), (4, 2));
    peer.training.shared.streams.iter_mut().for_each(|stream| stream.steps = 3);
    peer.training.shared.join_in(slot(1, 1), &[2, 2]);
    assert_eq!(
        (peer.training.shared.streams[0].due, peer.training.shared.streams[1].due),
        (2, 2),
        "only sooner"
    );
}

#[test]
fn a_resumed_session_continues_its_parents_learning_rate_and_sample_order() {
    let mut before = Peer::new();
    let terms = manifest();
    before.state.control.height = 9;
    before.state.control.counted_tokens = terms.training.budget_tokens / 4;
    before.state.control.pool.next = 7_000;
    let origin = Origin::Session(Parent::of(Hash::of(b"parent"), &before.state, [1; 32]));
    let charter = Arc::new(Charter::new(Manifest { origin, ..terms }).unwrap());
    let state = State { control: charter.genesis_control().into(), ..before.state };
    let mut peer = Peer::at(charter, state);
    loop {
        match peer.training.next(&peer.state) {
            Next::Work(Work::Train { progress, samples, .. }) => {
                assert_eq!(progress[0], 0.25);
                let crate::session::machines::worker::Samples::Leased(positions) = samples else {
                    panic!("leased")
                };
                assert_eq!(positions[0], 7_000);
                return;
            }
            Next::Work(_) => {}
            Next::Contribute(slot) => panic!("{slot:?} has no batch"),
            Next::Wait(waiting) => panic!("{waiting:?}"),
        }
    }
}

#[test]
fn the_learning_rate_follows_the_contributors_up_to_its_limit() {
    let mut manifest = manifest();
    manifest.rate_scaling = Some(3);
    let charter = Arc::new(Charter::new(manifest.with_current_rules()).unwrap());
    let state = charter.genesis_state();
    let Peer { mut training, state, .. } = Peer::at(charter, state);
    for (contributors, factor) in [(2, 2.0), (5, 3.0), (1, 1.0)] {
        training.set_draws(&[(0, vec![keys()[0]; contributors])]);
        let work = training.shared.train(u64::MAX, &state);
        assert!(matches!(work, Some(Work::ScaleRates(found)) if found == factor), "{contributors}: {work:?}");
    }
}

#[test]
fn a_limited_factor_starts_from_the_planned_rate_and_an_earlier_one_from_a_fraction() {
    for (limit, expected) in
        [(Some(1.5), [1.0, 1.125, 1.5]), (Some(1.0), [1.0; 3]), (None, [0.25, 0.6875, 2.0])]
    {
        let mut manifest = manifest();
        (manifest.tuned_for, manifest.crowd_warmup, manifest.max_retuning) = (Some(1), Some(0.5), limit);
        manifest.training.budget_tokens = 800;
        let charter = Arc::new(Charter::new(manifest.with_current_rules()).unwrap());
        let Peer { mut training, state, .. } = Peer::at(charter.clone(), charter.genesis_state());
        training.set_draws(&[(0, vec![keys()[0]; 4])]);
        let factors = [0, 200, 400].map(|tokens| {
            training.shared.certified.counted_tokens = tokens;
            training.shared.train(u64::MAX, &state);
            training.shared.engine.rate_factor
        });
        assert_eq!(factors, expected);
    }
}

/// With one step and two, the weighted mean of the updates has 5/3 of the 3 steps. With seven and ten, it has 149/17 of the 17.
#[test]
fn a_slower_member_counts_as_a_fraction_for_the_learning_rate() {
    let Peer { training, mut state, .. } = Peer::new();
    for (speeds, expected) in
        [([1000, 2000], 1.8), ([700, 1000], 1.94), ([1000, 1010], 2.0), ([1000, 0], 1.0), ([0, 0], 1.0)]
    {
        state.control.members.iter_mut().zip(speeds).for_each(|(member, speed)| member.speed = speed);
        let found = Speeds::new(&training.shared.charter, &state.control, None).effective_members();
        assert_eq!(found, (256.0_f32 * expected).ceil() / 256.0, "{speeds:?}");
    }
}
