//! Tests the planner's estimates against simulated sessions: bytes of blobs and messages by role, and
//! utilization.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Method, MethodName, Overrun};
use driftless_protocol::model::{GptShape, Model};
use driftless_protocol::planner::{
    ByRole, Bytes, Circumstances, Line, ON_A_LINE, Peers, Plan, Role, plan, plan_of_blobs,
};
use driftless_protocol::session::WRITES_PER_DAY;
use driftless_sim::engine::{CostModel, EngineKind, LossCurve};
use driftless_sim::faults::Fault;
use driftless_sim::flows::Access;
use driftless_sim::network::Link;
use driftless_sim::scenario::Scenario;
use driftless_sim::setup::PeerSetup;
use driftless_sim::{Setup, World};

use crate::support::{closings, report, until, world};

/// Heights in which peers join and find each other, and heights that are counted here after them.
const BEFORE: usize = 12;
const COUNTED: usize = 28;
/// The allowed relative deviation from the plan.
const ALLOWED: f64 = 0.05;

/// Who takes part: voters first, then other contributors, then followers.
fn setup(name: MethodName, peers: Peers) -> Setup {
    let [others, followers] = [Role::Contributor, Role::Follower].map(|role| peers.with_role(role) as usize);
    let mut setup = Setup::small(7, peers.voters as usize);
    setup.peers.extend(std::iter::repeat_n(PeerSetup::contributor(), others));
    setup.peers.extend(std::iter::repeat_n(PeerSetup::follower(), followers));
    let manifest = &mut setup.manifest;
    let shape = GptShape { layers: 2, heads: 2, width: 32, context: 8, vocabulary: 256 };
    // These methods send a byte per sample whatever the model's size, but every peer moves all parameters for each.
    let small = GptShape { width: 4, ..shape };
    manifest.model = Model::Gpt(if name.is_fine_tuning() { small } else { shape });
    setup.set_method(name);
    let manifest = &mut setup.manifest;
    // A joiner would otherwise run permanently ahead of the initial members and announce twice.
    manifest.method.set_strict();
    // So that no two streams are due at one moment, and each slot has a height.
    manifest.method.set_period(12);
    manifest.stop_at = None;
    setup
}

fn around(peers: Peers) -> Circumstances {
    Circumstances {
        peers,
        lines: ByRole::new(|_| Line::default()),
        latency: Span::millis(1),
        steps_per_second: 10.0,
        threads: 1,
        tokens: 1_000_000,
        writes_per_day: WRITES_PER_DAY,
    }
}

fn planned(setup: &Setup, peers: Peers) -> Plan {
    plan(&setup.sealed_manifest(), &around(peers))
}

/// Peers keep training without a certificate, if the method allows it.
fn with_overrun(mut method: Method) -> Method {
    match &mut method {
        Method::StreamingDiLoCo(method) => method.max_overrun = Overrun::Slot,
        Method::TernLoCo(method) => method.overrun = 3,
        _ => {}
    }
    method
}

/// All bytes of every peer so far.
fn traffic(world: &World) -> Vec<Bytes> {
    let bytes = |peer: &driftless_sim::peer::Peer| {
        let traffic = peer.traffic();
        let [blobs_sent, blobs_received, control_sent, control_received] =
            [traffic.blobs_sent, traffic.blobs_received, traffic.messages_sent, traffic.messages_received]
                .map(|bytes| bytes as f64);
        Bytes { blobs_sent, blobs_received, control_sent, control_received }
    };
    world.peers().iter().map(bytes).collect()
}

/// Bytes of a slot that the peers of a role sent and received in the mean.
fn measured(setup: Setup, peers: Peers) -> ByRole<Bytes> {
    let mut world = world(setup);
    let seats = |world: &World| world.certified().control.seats.len() == peers.voters as usize;
    assert!(until(&mut world, 900_000, seats), "{}", report(&world));
    let from = world.decided().len() + BEFORE;
    let to = from + COUNTED;
    assert!(until(&mut world, 900_000, |world| world.decided().len() >= from), "{}", report(&world));
    let before = traffic(&world);
    assert!(until(&mut world, 900_000, |world| world.decided().len() >= to), "{}", report(&world));
    let after = traffic(&world);
    let closed = world.decided()[from..to].iter().flat_map(|decided| &decided.closed);
    let counted: Vec<usize> = closed.map(|(_, counted)| counted.len()).collect();
    assert!(counted.iter().all(|counted| *counted == peers.contributors as usize), "{counted:?}");
    let slots = counted.len() as f64;
    let mut first = 0;
    let roles = [Role::Voter, Role::Contributor, Role::Follower].map(|role| {
        let count = peers.with_role(role) as usize;
        let of_role = first..first + count;
        first += count;
        let mean = |of: fn(&Bytes) -> f64| {
            let sum: f64 = of_role.clone().map(|peer| of(&after[peer]) - of(&before[peer])).sum();
            sum / (count.max(1) as f64 * slots)
        };
        Bytes {
            blobs_sent: mean(|bytes| bytes.blobs_sent),
            blobs_received: mean(|bytes| bytes.blobs_received),
            control_sent: mean(|bytes| bytes.control_sent),
            control_received: mean(|bytes| bytes.control_received),
        }
    });
    let [voter, contributor, follower] = roles;
    ByRole { contributor, voter, follower }
}

fn check(name: MethodName, peers: Peers) {
    check_setup(name, setup(name, peers), peers);
}

fn check_setup(name: MethodName, setup: Setup, peers: Peers) {
    let plan = planned(&setup, peers);
    let measured = measured(setup, peers);
    let mut wrong = Vec::new();
    for role in Role::ALL.into_iter().filter(|role| peers.with_role(*role) > 0) {
        let (planned, measured) = (&plan.roles.of(role).bytes, measured.of(role));
        for (what, planned, measured) in [
            ("blobs sent", planned.blobs_sent, measured.blobs_sent),
            ("blobs received", planned.blobs_received, measured.blobs_received),
            ("control sent", planned.control_sent, measured.control_sent),
            ("control received", planned.control_received, measured.control_received),
        ] {
            let line =
                format!("{name} {} {what}: planned {planned:.1}, measured {measured:.1}", role.as_str());
            println!("{line} ({:+.2}%)", 100.0 * (measured / planned - 1.0));
            // What is as good as nothing (a follower sends where its chain ends) has no share.
            let near = (measured - planned).abs() <= (ALLOWED * planned).max(16.0);
            if !near {
                wrong.push(line);
            }
        }
    }
    assert!(wrong.is_empty(), "{peers:?}: {wrong:#?}");
}

#[test]
fn four_voters_send_and_receive_what_was_planned() {
    MethodName::general().for_each(|name| check(name, Peers::all_voting(4)));
}

#[test]
fn seven_voters_too() {
    MethodName::general().for_each(|name| check(name, Peers::all_voting(7)));
}

#[test]
fn contributors_without_seats_and_followers_too() {
    let peers = Peers { contributors: 7, voters: 3, followers: 2 };
    MethodName::general().for_each(|name| check(name, peers));
}

#[test]
fn and_where_one_decides_alone() {
    let peers = Peers { contributors: 5, voters: 1, followers: 1 };
    MethodName::general().for_each(|name| check(name, peers));
}

/// Voters exchange presence messages, and blocks carry roll calls.
#[test]
fn and_where_voters_are_elected() {
    let peers = Peers::all_voting(4);
    let mut setup = setup(MethodName::DEFAULT, peers);
    setup.elected = true;
    setup.peers[1..].fill_with(PeerSetup::candidate);
    check_setup(MethodName::DEFAULT, setup, peers);
}

/// A world of voters whose blobs are as long as `gpt:gpt2`'s, over links that carry a period's in so
/// many seconds; and the share of the time in which they are planned to train.
fn on_links(mut setup: Setup, seconds: f64) -> (World, f64) {
    let peers = Peers::all_voting(setup.peers.len() as u32);
    let large = Model::named("gpt:gpt2").unwrap();
    let terms = Manifest { model: large, ..setup.sealed_manifest() };
    let blobs: u64 = plan(&terms, &around(peers)).blobs.iter().sum();
    let rate = (f64::from(peers.voters - 1) * blobs as f64 / seconds) as u64;
    // The simulator counts a blob's own bytes only.
    let planned_rate = Rate::bytes_per_second((rate as f64 * ON_A_LINE) as u64);
    let rates = Line { up: planned_rate, down: planned_rate };
    // In the simulator blobs are not asked for, they come: fewer ways than in `node`, so they must be short.
    let latency = Span::millis(1);
    let around = Circumstances { lines: ByRole::new(|_| rates), latency, ..around(peers) };
    // These simulations charge nothing for copying a fragment.
    let planned = plan_of_blobs(&terms, &around).pace.utilization;

    let line = Access { up: Some(rate), down: Some(rate) };
    let losses = LossCurve::new(&[(0, 1)]).unwrap();
    let engine = EngineKind::Cost(CostModel { parameters: large.parameters(), losses });
    setup.peers.iter_mut().for_each(|peer| (peer.access, peer.engine) = (line, engine.clone()));
    setup.link = Link { latency, ..Link::default() };
    setup.manifest.slowest_link = rate;
    if setup.manifest.method.sends_gradients() {
        // First contributions are whole gradients: a shorter deadline than they take is refused by the plan.
        setup.manifest.deadline.maximum = Span::seconds(600);
    }
    (world(setup), planned)
}

/// The share of the time that four voters train over links that carry a period's blobs in `share` of its
/// steps' time: planned, and measured.
fn trained(setup: Setup, share: f64) -> (f64, f64) {
    // 12 steps of 0.1 s.
    let (mut world, planned) = on_links(setup, share * 1.2);
    let sum = |world: &World| world.peers().iter().map(|peer| peer.trained().0).sum::<u64>() as f64;
    assert!(until(&mut world, 3_600_000, |world| world.decided().len() >= BEFORE), "{}", report(&world));
    let before = (world.now().0 as f64, sum(&world));
    let to = BEFORE + COUNTED / 2;
    assert!(until(&mut world, 3_600_000, |world| world.decided().len() >= to), "{}", report(&world));
    let measured = (sum(&world) - before.1) / (4.0 * (world.now().0 as f64 - before.0));
    (planned, measured)
}

#[test]
fn they_train_as_much_of_the_time_as_was_planned() {
    let mut wrong = Vec::new();
    for name in MethodName::general().filter(|name| !name.is_fine_tuning()) {
        let strict = setup(name, Peers::all_voting(4)).manifest.method;
        let both = [strict.clone(), with_overrun(strict)];
        for method in if both[0] == both[1] { &both[..1] } else { &both[..] } {
            for share in [0.3, 2.0] {
                let mut setup = setup(name, Peers::all_voting(4));
                setup.manifest.method = method.clone();
                let (planned, measured) = trained(setup, share);
                let overrun = method.overrun_steps();
                let line = format!(
                    "{name}, overrun {overrun}, {share}: planned {planned:.3}, measured {measured:.3}"
                );
                println!("{line}");
                if (planned - measured).abs() > ALLOWED {
                    wrong.push(line);
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A third of the peers vote: they fetch first, and the others once there is a block.
#[test]
fn volunteers_on_adsl_train_as_much_of_the_time_as_was_planned() {
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/adsl-co2.toml");
    let setup =
        Scenario::parse(&Scenario::text(&file).unwrap()).and_then(|scenario| scenario.plan()).unwrap().setup;
    let peers = Peers { contributors: 12, voters: 4, followers: 0 };
    let [up, down] = ["1Mbit", "16Mbit"].map(|rate| rate.parse().unwrap());
    let lines = ByRole::new(|_| Line { up, down });
    let around = Circumstances { lines, latency: Span::millis(40), steps_per_second: 0.5, ..around(peers) };
    let terms = Manifest { model: Model::named("gpt:tiny").unwrap(), ..setup.sealed_manifest() };
    let planned = plan(&terms, &around).pace.utilization;

    let mut world = world(Setup { manifest: Manifest { stop_at: None, ..setup.manifest }, ..setup });
    let sum = |world: &World| world.peers().iter().map(|peer| peer.trained().0).sum::<u64>() as f64;
    until(&mut world, 300_000, |_| false);
    let before = sum(&world);
    until(&mut world, 1_200_000, |_| false);
    let measured = (sum(&world) - before) / (12.0 * Span::seconds(900).0 as f64);
    println!("planned {planned:.3}, measured {measured:.3}");
    assert!((measured / planned - 1.0).abs() < 0.1, "planned {planned:.3}, measured {measured:.3}");
}

/// With many peers most copies are fetched after the announcements, which takes far longer than those did.
#[test]
fn a_member_that_announced_is_counted_however_long_the_blobs_take() {
    for name in [MethodName::StreamingDiLoCo, MethodName::SparseLoCo, MethodName::Co2] {
        let (mut world, _) = on_links(setup(name, Peers::all_voting(8)), 4.8);
        assert!(until(&mut world, 3_600_000, |world| world.decided().len() >= 40), "{}", report(&world));
        let counted: Vec<usize> = closings(&world).iter().map(|closing| closing.counted.len()).collect();
        println!("{name}: {counted:?}");
        assert!(counted.iter().all(|counted| *counted == 8), "{name}: {counted:?}");
    }
}

/// A peer is cut off for 8 s while exchanges of 40 s saturate all links. What it missed must have
/// priority over the next slot's pushes, or it would be late with its own and slow down many more slots.
#[test]
fn who_was_late_once_is_not_late_again() {
    let mut late = Vec::new();
    for moment in (0..40).step_by(5).map(Span::seconds) {
        let mut setup = setup(MethodName::StreamingDiLoCo, Peers::all_voting(4));
        setup.manifest.method = with_overrun(setup.manifest.method);
        setup.method().fragments = 2;
        setup.method().period = 45;
        setup.peers.iter_mut().for_each(|peer| peer.step = Span::millis(760));
        setup.manifest.deadline.maximum = Span::seconds(600);
        let (mut world, _) = on_links(setup, 80.0);
        let closed = |world: &World| {
            let closed = world.decided().iter().filter(|decided| !decided.closed.is_empty());
            closed.map(|decided| decided.at).collect::<Vec<_>>()
        };
        assert!(until(&mut world, 3_600_000, |world| closed(world).len() == 8), "{}", report(&world));
        let cut = world.now() + moment;
        world.inject(cut, Fault::Partition(vec![0, 0, 1, 0]));
        world.inject(cut + Span::seconds(8), Fault::Heal);
        assert!(until(&mut world, 3_600_000, |world| closed(world).len() == 20), "{}", report(&world));
        let exchanges =
            closed(&world).windows(2).map(|pair| pair[1].since(pair[0]).0 as f64 / 1e6).collect::<Vec<_>>();
        println!("{moment:?}: {exchanges:.1?}");
        // The one that it falls into, and the next.
        if exchanges[10..].iter().any(|seconds| (seconds / 40.0 - 1.0).abs() > ALLOWED) {
            late.push((moment, exchanges));
        }
    }
    assert!(late.is_empty(), "{late:.1?}");
}

#[test]
fn the_blobs_of_an_encoded_mean_are_as_planned() {
    let peers = Peers { contributors: 16, voters: 4, followers: 0 };
    let mut setup = setup(MethodName::TernLoCo, peers);
    setup.manifest.combine = "encoded-mean".parse().unwrap();
    setup.manifest.rules = setup.manifest.needed_rules();
    let (plan, measured) = (planned(&setup, peers), measured(setup, peers));
    for role in [Role::Voter, Role::Contributor] {
        let (planned, measured) = (plan.roles.of(role).bytes, measured.of(role));
        for ratio in
            [measured.blobs_sent / planned.blobs_sent, measured.blobs_received / planned.blobs_received]
        {
            assert!((ratio - 1.0).abs() < 2.0 * ALLOWED, "{role:?}: {measured:?}, planned {planned:?}");
        }
    }
}
