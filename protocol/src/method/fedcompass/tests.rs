//! Tests of the scheduler of Li et al. 2024 on cases worked out by hand.

use std::collections::BTreeMap;

use super::schedule::Branch;
use super::*;
use crate::basics::identity::PeerKey;
use crate::method::payload::Payload;

fn rules(most_steps: u32, least_steps: u32, latest: f64) -> Rules {
    Rules {
        most_steps,
        least_steps: LeastSteps::Steps(least_steps),
        momentum: 0.9,
        latest,
        alpha: 0.9,
        staleness: Staleness::Polynomial { a: 0.5 },
        compat: None,
    }
}

fn key(name: char) -> PeerKey {
    PeerKey([name as u8; 32])
}

/// One parameter, and updates that are numbers.
struct World {
    rules: Rules,
    schedule: Schedule,
    w: f64,
    updates: BTreeMap<(PeerKey, u32), f64>,
    /// Every update that was aggregated.
    counted: Vec<(PeerKey, u32)>,
    /// Time, who, w.
    log: Vec<(f64, String, f64)>,
}

impl World {
    fn new(rules: Rules, names: &str) -> World {
        let mut schedule = Schedule::default();
        names.chars().for_each(|name| schedule.join(&rules, 0.0, key(name), 1));
        World { rules, schedule, w: 0.0, updates: BTreeMap::new(), counted: Vec::new(), log: Vec::new() }
    }

    fn steps(&self, name: char) -> u32 {
        self.schedule.client(&key(name)).unwrap().steps
    }

    fn apply(&mut self, now: f64, aggregated: &[Weighted]) {
        for one in aggregated {
            let name = (one.update.client, one.update.number);
            self.w -= self.updates[&name] * one.rate;
            assert!(!self.counted.contains(&name), "{name:?} counts twice");
            self.counted.push(name);
        }
        if !aggregated.is_empty() {
            let names = aggregated.iter().map(|one| char::from(one.update.client.0[0]));
            self.log.push((now, names.collect(), self.w));
        }
    }

    fn arrive(&mut self, now: f64, name: char, u: f64) -> Branch {
        while let Some((group, at)) = self.schedule.due(now) {
            let outcome = self.schedule.time_out(&self.rules, at, group);
            self.apply(at, &outcome.aggregated);
        }
        let number = self.schedule.client(&key(name)).unwrap().next_update;
        self.updates.insert((key(name), number), u);
        let outcome = self.schedule.arrive(&self.rules, now, key(name), Payload::Inline(Vec::new()));
        self.apply(now, &outcome.aggregated);
        outcome.branch
    }
}

#[test]
fn clients_join_groups_that_they_can_meet_and_open_others() {
    let rules = rules(100, 20, 1.2);
    let mut schedule = Schedule::default();
    let expected = [
        ('a', 10.0, 0.1, 100, 0, 20.0, 22.0),
        ('b', 12.0, 0.25, 32, 0, 20.0, 22.0),
        ('c', 13.0, 0.5, 38, 1, 32.0, 35.8),
        ('d', 14.0, 2.0, 35, 2, 84.0, 98.0),
        ('e', 14.0, 0.05, 100, 3, 19.0, 20.0),
        ('f', 21.0, 0.3, 36, 1, 32.0, 35.8),
    ];
    for (name, now, pace, steps, group, by, latest) in expected {
        // A first update brings the pace: the client began so long before.
        schedule.join(&rules, now - 100.0 * pace, key(name), 1);
        schedule.arrive(&rules, now, key(name), Payload::Inline(Vec::new()));
        let client = schedule.client(&key(name)).unwrap();
        let joined = schedule.groups.iter().find(|one| Some(one.number) == client.group).unwrap();
        assert_eq!((client.steps, joined.number), (steps, group), "{name}");
        assert!((joined.expected - by).abs() < 1e-9 && (joined.latest - latest).abs() < 1e-9, "{joined:?}");
    }
}

#[test]
fn two_clients_of_different_speed_fall_into_step() {
    let mut world = World::new(rules(100, 20, 1.5), "abc");
    world.w = 4.0;
    let mut clients = [('a', 1.0 / 16.0, 0.0), ('b', 1.0 / 8.0, 1.0)]
        .map(|(name, pace, target)| (name, pace, target, 4.0_f64, 100.0_f64 * pace));
    while world.log.len() < 12 {
        // Ties go to the client that was dispatched first.
        let order = |at: &usize| {
            let (name, .., arrives) = clients[*at];
            (arrives, world.schedule.client(&key(name)).unwrap().start)
        };
        let next = (0..2).min_by(|one, other| order(one).partial_cmp(&order(other)).unwrap()).unwrap();
        let (name, _, target, from, at) = clients[next];
        let steps = world.steps(name);
        let local = target + (63.0_f64 / 64.0).powi(steps as i32) * (from - target);
        clients[next].4 = f64::INFINITY;
        world.arrive(at, name, from - local);
        for (name, pace, _, from, arrives) in &mut clients {
            let client = world.schedule.client(&key(*name)).unwrap();
            let received = client.start == at && client.base == world.schedule.version;
            if received && !world.schedule.is_waiting(&key(*name)) {
                (*from, *arrives) = (world.w, at + f64::from(client.steps) * *pace);
            }
        }
    }
    let expected = [
        (6.25, "a", 3.0484498810),
        (12.5, "b", 2.5438142246),
        (12.5, "a", 2.0310287224),
        (18.75, "a", 1.5478723168),
        (21.875, "ba", 1.1094798994),
        (28.125, "ab", 0.8276491012),
    ];
    for ((at, who, w), (found_at, found, found_w)) in expected.iter().zip(&world.log) {
        assert_eq!((at, who), (found_at, &found.as_str()), "{:?}", world.log);
        assert!((w - found_w).abs() < 1e-9, "{:?}", world.log);
    }
    assert!(world.log[6..].windows(2).all(|pair| pair[1].0 - pair[0].0 == 6.25 && pair[1].1 == "ab"));
    assert_eq!((world.steps('a'), world.steps('b')), (100, 50));
}

#[test]
fn what_comes_late_is_counted_with_the_next_group() {
    let run = |late_by: f64| {
        let mut world = World::new(rules(100, 20, 1.2), "ab");
        world.arrive(10.0, 'a', 0.0);
        assert_eq!(world.steps('a'), 100);
        world.arrive(11.0, 'b', 0.0);
        assert_eq!(world.steps('b'), 81);
        assert_eq!(world.arrive(20.0, 'b', 1.0), Branch::Waits);
        // The timer at 22 comes before what arrived after it, however much later it is looked at.
        assert_eq!(world.arrive(22.0 + late_by, 'a', 1.0), Branch::Late);
        assert!(!world.schedule.is_waiting(&key('b')));
        assert_eq!((world.log[2].0, world.log[2].1.as_str()), (22.0, "b"));
        assert!((world.log[2].2 + 0.45).abs() < 1e-9);
        world
    };
    let mut world = run(2.0);
    assert_eq!((world.steps('a'), world.steps('b')), (66, 100));
    assert_eq!(world.arrive(32.966, 'a', 10.0), Branch::Waits);
    world.arrive(32.976, 'b', 1.0);
    let (_, who, w) = world.log.last().unwrap();
    assert_eq!(who, "aab");
    assert!((w + 5.659807621).abs() < 1e-9, "{w}");
    run(0.0001);
}

#[test]
fn a_client_that_slows_down_for_ever_still_moves_the_parameters() {
    let mut world = World::new(rules(100, 20, 1.2), "ab");
    world.arrive(10.0, 'a', 0.0);
    for _ in 0..6 {
        let client = world.schedule.client(&key('a')).unwrap();
        let at = client.start + 1.5 * f64::from(client.steps) * client.pace;
        assert_eq!(world.arrive(at, 'a', 1.0), Branch::Late);
    }
    assert!((world.w + 1.722792206).abs() < 1e-9, "{}", world.w);
    assert_eq!((world.schedule.version, world.schedule.late.len()), (6, 1));
    assert_eq!(world.schedule.finish(&world.rules).len(), 1);
}

#[test]
fn a_client_that_is_gone_is_not_waited_for() {
    let mut world = World::new(rules(100, 20, 1.2), "ab");
    world.arrive(10.0, 'a', 0.0);
    world.arrive(11.0, 'b', 0.0);
    assert_eq!(world.arrive(19.0, 'b', 1.0), Branch::Waits);
    // a leaves: b's update counts at once, and b continues.
    let outcome = world.schedule.leave(&world.rules, 19.5, key('a'));
    assert_eq!((outcome.aggregated.len(), outcome.dispatched), (1, vec![key('b')]));
    // It weighs as much as all there are.
    assert!((outcome.aggregated[0].rate - 0.9).abs() < 1e-12);
    // b goes silent and times out. Its later update counts as late instead of being lost.
    let patience = world.schedule.client(&key('b')).unwrap().patience;
    assert_eq!(world.schedule.silent(&world.rules, patience), None);
    assert_eq!(world.schedule.silent(&world.rules, patience + 1.0), Some(key('b')));
    world.schedule.lose(&world.rules, patience + 1.0, key('b'));
    assert_eq!((world.schedule.silent(&world.rules, 1e9), world.schedule.groups.len()), (None, 0));
    assert_eq!(world.arrive(1e4, 'b', 1.0), Branch::Late);
    assert_eq!(world.schedule.pending().count(), 1);
}

#[test]
fn shares_go_by_weight_and_never_overshoot() {
    let mut schedule = Schedule::default();
    let rules = Rules { alpha: 1.0, ..rules(10, 2, 1.2) };
    schedule.join(&rules, 0.0, key('a'), 900);
    schedule.join(&rules, 0.0, key('b'), 100);
    let share = |schedule: &mut Schedule, now, name| {
        schedule.arrive(&rules, now, key(name), Payload::Inline(Vec::new())).aggregated[0].rate
    };
    assert!((share(&mut schedule, 1.0, 'a') - 0.9).abs() < 1e-12);
    assert!((share(&mut schedule, 1.0, 'b') - 0.1 / 2.0_f64.sqrt()).abs() < 1e-12);
    // A client that leaves no longer has a share, but its update is kept. The weights still add up to at
    // most alpha.
    let mut world = World::new(Rules { staleness: Staleness::Constant, ..rules }, "abc");
    for (at, name) in [(1.0, 'a'), (1.0, 'b'), (1.0, 'c'), (1.5, 'a')] {
        world.arrive(at, name, 1.0);
    }
    let before = world.w;
    let outcome = world.schedule.leave(&world.rules, 1.6, key('a'));
    world.apply(1.6, &outcome.aggregated);
    world.arrive(1.7, 'b', 1.0);
    world.arrive(1.8, 'c', 1.0);
    assert!((before - world.w - 1.0).abs() < 1e-12, "{:?}", world.log);
}

#[test]
fn the_fewest_steps_follow_the_spread_of_the_paces() {
    let auto = |paces: &[f64], step: f64| {
        let mut schedule = Schedule::default();
        let rules = rules(200, 20, 1.2);
        "abc".chars().zip(paces).for_each(|(name, _)| schedule.join(&rules, 0.0, key(name), 1));
        for (client, pace) in schedule.clients.iter_mut().zip(paces) {
            (client.pace, client.step) = (*pace, if *pace > 0.0 { step } else { 0.0 });
        }
        LeastSteps::Auto.of(200, &schedule.clients)
    };
    assert_eq!([auto(&[0.0], 0.0), auto(&[0.1, 0.8, 0.0], 0.0), auto(&[0.001, 10.0], 0.0)], [200, 25, 1]);
    // Two equally fast machines, one of them with a high latency.
    assert_eq!(auto(&[0.001, 0.02], 0.001), 200);
}
