//! Tests of sessions whose voters encode the mean, and of the swarm that spreads it.

use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Combine, EncodedMean};
use driftless_protocol::session::event::Event;
use driftless_sim::faults::Fault;
use driftless_sim::flows::Access;
use driftless_sim::network::Reach;
use driftless_sim::scenario::Scenario;
use driftless_sim::setup::PeerSetup;
use driftless_sim::{Setup, World};

use crate::support::{complete, has_event, report, until, world};

const VOTERS: usize = 4;

/// Four voters and further peers, none of which keeps its history.
fn setup(others: impl IntoIterator<Item = PeerSetup>) -> Setup {
    let mut setup = Setup::small(3, VOTERS);
    setup.peers.extend(others);
    setup.peers.iter_mut().for_each(|peer| peer.options.keep_history = false);
    let manifest = &mut setup.manifest;
    manifest.combine = Combine::EncodedMean(EncodedMean::default());
    (manifest.rules, manifest.stop_at) = (manifest.needed_rules(), None);
    setup
}

/// The bytes of blobs that each peer sends and receives during 20 heights, once all have joined.
fn traffic(setup: Setup) -> Vec<[u64; 2]> {
    let mut world = world(setup);
    let mut after = |heights: usize| {
        assert!(until(&mut world, 600_000, |world| world.decided().len() >= heights), "{}", report(&world));
        let bytes =
            world.peers().iter().map(|peer| [peer.traffic().blobs_sent, peer.traffic().blobs_received]);
        bytes.collect::<Vec<_>>()
    };
    let (before, end) = (after(12), after(32));
    before.into_iter().zip(end).map(|(before, end)| [end[0] - before[0], end[1] - before[1]]).collect()
}

fn mean(peers: &[[u64; 2]], way: usize) -> f64 {
    peers.iter().map(|bytes| bytes[way] as f64).sum::<f64>() / peers.len() as f64
}

#[test]
fn a_members_traffic_does_not_grow_with_the_session() {
    let [few, many] = [16, 48].map(|count| traffic(setup(vec![PeerSetup::contributor(); count])));
    for way in [0, 1] {
        let ratio = mean(&many[VOTERS..], way) / mean(&few[VOTERS..], way);
        assert!((0.9..1.1).contains(&ratio), "{way}: {ratio}");
    }
}

fn forwarding(mut setup: Setup) -> Setup {
    setup.manifest.forwarding = true;
    setup.manifest.rules = setup.manifest.needed_rules();
    setup
}

#[test]
fn with_forwarding_a_contributor_uploads_two_copies_whatever_the_number_of_voters() {
    for voters in [4, 12] {
        let others = [vec![PeerSetup::default(); voters - VOTERS], vec![PeerSetup::contributor(); 2]];
        let [direct, forwarded] = [setup(others.concat()), forwarding(setup(others.concat()))].map(traffic);
        // The voters hand the result to both contributors, so those upload nothing but their updates.
        let copies = voters as f64 * mean(&forwarded[voters..], 0) / mean(&direct[voters..], 0);
        assert!((1.9..2.1).contains(&copies), "{voters} voters: {copies}");
    }
}

#[test]
fn followers_add_nothing_to_the_voters_upload() {
    let with = |followers| {
        traffic(setup([vec![PeerSetup::contributor(); 8], vec![PeerSetup::follower(); followers]].concat()))
    };
    let ratio = mean(&with(80)[..VOTERS], 0) / mean(&with(0)[..VOTERS], 0);
    assert!(ratio < 1.05, "{ratio}");
}

#[test]
fn members_that_cannot_reach_each_other_get_the_result_from_the_voters() {
    let mut setup = setup(vec![PeerSetup { reach: Reach::RelayOnly, ..PeerSetup::contributor() }; 6]);
    setup.manifest.stop_at = Some(4000);
    complete(&mut world(setup), 120);
}

#[test]
fn peers_keep_the_results_and_delete_the_contributions() {
    let mut setup = setup([PeerSetup::contributor()]);
    setup.peers[1].options.keep_history = true;
    let mut world = world(setup);
    assert!(until(&mut world, 60_000, |world| world.decided().len() >= 10));
    let block = &world.peers()[0].disk().blocks()[&8].block;
    let kept =
        |peer: usize| block.blobs().filter(|root| world.peers()[peer].disk().blob(root).is_some()).count();
    assert_eq!([kept(0), kept(1), kept(VOTERS)], [16, 16 + 5, 16]);
}

#[test]
fn a_voter_that_dies_at_any_moment_of_an_exchange_costs_no_other_contribution() {
    for (outputs, forwards) in (0..120).step_by(6).flat_map(|outputs| [(outputs, false), (outputs, true)]) {
        let setup = setup(vec![PeerSetup::contributor(); 6]);
        let mut setup = if forwards { forwarding(setup) } else { setup };
        setup
            .peers
            .iter_mut()
            .for_each(|peer| peer.access = Access { up: Some(200_000), down: Some(1_000_000) });
        setup.manifest.deadline.minimum = Span::seconds(15);
        let mut world = world(setup);
        assert!(until(&mut world, 60_000, |world| world.decided().len() >= 10));
        world.inject(world.now(), Fault::Crash { peer: 1, outputs, down: None });
        assert!(until(&mut world, 120_000, |world| world.decided().len() >= 20), "{}", report(&world));
        let mut closed = world.decided()[10..].iter().flat_map(|decided| &decided.closed);
        assert!(
            closed.all(|(_, counted)| counted.iter().filter(|peer| **peer != 1).count() == 9),
            "{outputs}, {forwards}: {:?}",
            world.decided()
        );
    }
}

#[test]
fn the_members_with_the_best_links_take_the_seats() {
    let link = |up| PeerSetup { access: Access { up: Some(up), down: None }, ..PeerSetup::candidate() };
    let mut setup = setup([20_000, 20_000, 20_000, 2_000_000, 2_000_000, 2_000_000].map(link));
    setup.peers.drain(1..VOTERS);
    (setup.elected, setup.manifest.slowest_link) = (true, 10_000);
    let mut world = world(setup);
    assert!(
        until(&mut world, 600_000, |world| world.certified().control.seats.len() > 1),
        "{}",
        report(&world)
    );
    let has_seat = |peer: usize| world.certified().control.seats.contains(&world.peers()[peer].key);
    assert_eq!((1..7).filter(|peer| has_seat(*peer)).collect::<Vec<_>>(), [4, 5, 6]);
}

/// The second and third period of the shipped scenario, with half its peers.
#[test]
fn homes_that_train_a_billion_parameters_are_all_counted_and_never_wait() {
    let text = include_str!("../../scenarios/billion-64.toml")
        .replace("count = 48", "count = 24")
        .replace("count = 16", "count = 8");
    let mut world: World = Scenario::parse(&text).unwrap().plan().unwrap().world().unwrap();
    assert!(world.charter().manifest.combine.encoding().is_some());
    until(&mut world, 1_500_000, |_| false);
    let (_, counted) = world.decided().iter().flat_map(|decided| &decided.closed).next_back().unwrap();
    assert_eq!(counted.len(), 32);
    assert!(
        world.peers()[..8].iter().all(|voter| voter.trained() > Span::seconds(1_490)),
        "{}",
        report(&world)
    );
    assert!(
        !(0..32).any(|peer| has_event(&world, peer, |event| matches!(
            event,
            Event::Warning(_) | Event::TooSlow { .. }
        ))),
        "{}",
        report(&world)
    );
}
