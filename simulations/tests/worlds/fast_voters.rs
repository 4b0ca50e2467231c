//! Large invited sessions on home links, in which a few members turn out to have fast lines.

use driftless_protocol::agreed::manifest::{FastRounds, TimedRounds};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, EncodedMean};
use driftless_protocol::session::event::Command;
use driftless_sim::World;
use driftless_sim::faults::Fault;
use driftless_sim::flows::Access;
use driftless_sim::scenario::Scenario;
use driftless_sim::setup::Setup;

use crate::support::{at, closings, report, until, world};

const HOMES: usize = 12;
const FAST: [usize; 4] = [12, 13, 14, 15];

/// The last four members have fast lines and this role. One of them crashes in the second `crash`.
fn many_peers(seed: u64, role: &str, crash: Option<u64>) -> World {
    world(setup(seed, role, crash))
}

fn setup(seed: u64, role: &str, crash: Option<u64>) -> Setup {
    let group = |count: usize, role: &str, [up, down]: [&str; 2]| {
        format!("[[peers]]\ncount = {count}\nrole = '{role}'\nstep = '1s'\nup = '{up}'\ndown = '{down}'\n")
    };
    let home = ["20Mbit", "100Mbit"];
    let text = format!(
        "name = 'x'\nmethod = 'auto'\nforecast = false\ncommittee = 'elected'\nseed = {seed}\ntokens = 2_000_000\n\
         batch = 8\nperiod = 9\nsession.method.tern-loco.fragments = 4\n\
         [cost-model]\nparameters = 100_000_000\nloss = [[0, 5.0]]\n[network]\nlatency = '10ms'\n{}{}{}",
        group(1, "voter", home),
        group(HOMES - 1, "candidate", home),
        group(FAST.len(), role, ["1Gbit"; 2]),
    );
    let mut setup = Scenario::parse(&text).unwrap().plan().unwrap().setup;
    let (manifest, ternary) = (&mut setup.manifest, |bytes| Codec::Ternary(Ternary { bytes }));
    manifest.method.set_codec(ternary(200));
    manifest.combine = Combine::EncodedMean(EncodedMean { codec: ternary(336), pieces: 4 });
    (manifest.seats, manifest.fast_voters) = (Some(4), true);
    manifest.timed_rounds = Some(TimedRounds::new(Span::seconds(20), 1));
    manifest.fast_rounds = Some(FastRounds::new(ternary(768), ternary(768), Span::seconds(10)));
    setup.faults.extend(
        crash.map(|second| (at(1000 * second), Fault::Crash { peer: FAST[0], outputs: 0, down: None })),
    );
    setup
}

fn voters(world: &World) -> Vec<usize> {
    let seats = &world.certified().control.seats;
    (0..world.peers().len()).filter(|peer| seats.contains(&world.peers()[*peer].key)).collect()
}

/// Runs this many rounds. Returns their mean seconds, and the updates that the last one counted with the length of one.
fn rounds(world: &mut World, count: u32) -> (f64, usize, u64) {
    let (began, end) = (world.now(), world.certified().control.closed[0] + count);
    assert!(until(world, 3_600_000, |world| world.certified().control.closed[0] >= end), "{}", report(world));
    let last = closings(world).pop().unwrap().counted;
    (world.now().since(began).0 as f64 / 1e6 / f64::from(count), last.len(), last[0].payload.bytes())
}

/// The lengths of an update of the first fragment, with the usual and with the finer codec.
fn lengths(world: &World) -> [u64; 2] {
    [200, 768].map(|bytes| Codec::Ternary(Ternary { bytes }).encoded_len(world.charter().lengths[0]))
}

#[test]
fn fast_lines_are_elected_and_carry_finer_updates_for_all() {
    for seed in 1..=3 {
        let mut world = many_peers(seed, "candidate", None);
        rounds(&mut world, 11);
        assert_eq!(voters(&world), FAST, "seed {seed}");
        let sent =
            |world: &World| world.peers()[..HOMES].iter().map(|peer| peer.traffic().blobs_sent).sum::<u64>();
        let received = |world: &World| world.peers()[FAST[0]].traffic().blobs_received;
        let before = [sent(&world), received(&world)];
        let (seconds, counted, length) = rounds(&mut world, 4);
        assert_eq!((counted, length), (16, lengths(&world)[1]), "seed {seed}");
        // A voter receives each of 15 updates once. A home uploads its own once, and passes on no result.
        let updates = (received(&world) - before[1]) as f64 / 15.0;
        let copies = (sent(&world) - before[0]) as f64 / HOMES as f64 / updates;
        assert!((0.9..1.1).contains(&copies), "seed {seed}: {copies} copies");
        assert!(seconds < 20.0, "seed {seed}: {seconds} s is no shorter than a usual round");
    }
}

#[test]
fn fast_links_that_join_as_reserves_are_elected() {
    let mut setup = setup(1, "candidate", None);
    (setup.manifest.reserves, setup.manifest.max_contributors) = (true, 8);
    FAST.iter().for_each(|peer| setup.peers[*peer].start = at(100_000));
    let mut world = world(setup);
    assert!(until(&mut world, 1_200_000, |world| voters(world) == FAST), "{}", report(&world));
    let (_, counted, length) = rounds(&mut world, 3);
    assert_eq!((counted, length), (8, lengths(&world)[1]));
}

#[test]
fn a_fast_line_gets_no_seat_unless_its_member_is_a_candidate() {
    let mut world = many_peers(1, "contributor", None);
    let (_, counted, length) = rounds(&mut world, 11);
    assert_eq!((counted, length, voters(&world).len()), (16, lengths(&world)[0], 4));
    assert!(voters(&world).iter().all(|voter| *voter < HOMES));
}

/// A voter uploads its update to three others, and a quarter of two copies of the result.
#[test]
fn slow_machines_that_skip_rounds_still_pass_results_on() {
    let mut setup = setup(1, "contributor", None);
    for (index, peer) in setup.peers.iter_mut().enumerate().skip(4) {
        (peer.access, peer.step) =
            (Access { up: Some(2_500_000), down: Some(12_500_000) }, Span::seconds([1, 30, 35][index % 3]));
    }
    let mut world = world(setup);
    rounds(&mut world, 8);
    let sent = |world: &World| {
        voters(world).iter().map(|voter| world.peers()[*voter].traffic().blobs_sent).sum::<u64>()
    };
    let (seated, before) = (voters(&world), sent(&world));
    rounds(&mut world, 8);
    let per_round = |bytes| Codec::Ternary(Ternary { bytes }).encoded_len(100_000_000) as f64;
    let share = (sent(&world) - before) as f64 / 8.0 / (12.0 * per_round(200) + 2.0 * per_round(336));
    assert!(voters(&world) == seated && share < 1.2, "the voters sent {share} times their part");
}

#[test]
fn the_session_slows_down_and_continues_when_its_fast_voters_crash_or_leave() {
    let mut world = many_peers(1, "candidate", Some(450));
    until(&mut world, 449_000, |_| false);
    assert_eq!(voters(&world), FAST);
    let (_, counted, length) = rounds(&mut world, 10);
    assert_eq!((counted, length), (15, lengths(&world)[0]));
    for peer in &FAST[1..] {
        world.command(world.now(), *peer, Command::Leave);
    }
    rounds(&mut world, 4);
    let (seconds, counted, _) = rounds(&mut world, 4);
    assert_eq!((counted, voters(&world).len()), (HOMES, 4));
    assert!((15.0..30.0).contains(&seconds), "{seconds} s");
}
