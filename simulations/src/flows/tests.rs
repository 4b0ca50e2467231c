use super::*;
use crate::random::Random;

fn line(up: u64, down: u64) -> Access {
    Access { up: Some(up), down: Some(down) }
}

fn route(from: usize, to: usize) -> Route {
    Route { from, to, path: None, turn: 0, offered: None }
}

/// Ends of all flows, in order.
fn run(flows: &mut Flows<char>) -> Vec<(u64, char)> {
    let mut ends = Vec::new();
    while let Some(end) = flows.next_change() {
        ends.extend(flows.take_ended(end).into_iter().map(|(_, _, name)| (end.0, name)));
    }
    ends
}

#[test]
fn one_transfer_runs_at_the_slower_of_both_links() {
    let mut flows = Flows::new(vec![line(100, 100), line(1_000, 1_000)]);
    flows.begin(Time(0), route(0, 1), 50, 'a');
    flows.begin(Time(0), Route { path: Some(20), ..route(1, 0) }, 50, 'b');
    assert_eq!(run(&mut flows), [(500_000, 'a'), (2_500_000, 'b')]);
}

/// Two share an upload of 100 B/s; once the short one is through, the other has it alone.
#[test]
fn shares_change_when_others_begin_and_end() {
    let mut flows = Flows::new(vec![line(100, 100), line(1_000, 1_000), line(1_000, 10)]);
    flows.begin(Time(0), route(0, 1), 100, 'a');
    flows.begin(Time(500_000), route(0, 1), 25, 'b');
    // a: 50 B in 0.5 s, 25 B in the next 0.5 s, then 25 B alone.
    assert_eq!(run(&mut flows), [(1_000_000, 'b'), (1_250_000, 'a')]);
    // What a slow sink leaves of its share is the other's: 90 B in the first second.
    flows.begin(Time(2_000_000), route(0, 1), 100, 'c');
    flows.begin(Time(2_000_000), route(0, 2), 10, 'd');
    assert_eq!(run(&mut flows), [(3_000_000, 'd'), (3_100_000, 'c')]);
}

/// As two uploads of a peer in `node` do (`blobs/uplink.rs`).
#[test]
fn a_later_turn_waits_at_its_source_and_takes_nothing_at_its_sink() {
    let mut flows = Flows::new(vec![line(100, 100); 4]);
    flows.begin(Time(0), Route { turn: 2, ..route(0, 2) }, 100, 'a');
    flows.begin(Time(0), Route { turn: 1, ..route(0, 1) }, 100, 'b');
    flows.begin(Time(0), Route { turn: 3, ..route(3, 2) }, 100, 'c');
    assert_eq!(run(&mut flows), [(1_000_000, 'b'), (1_000_000, 'c'), (2_000_000, 'a')]);
}

/// As an offered blob in `node` does (`blobs/downlink.rs`).
#[test]
fn a_push_waits_for_what_its_sink_fetches_with_an_earlier_turn_but_not_for_ever() {
    let mut flows = Flows::new(vec![line(100, 100); 3]);
    let push = Route { turn: 2, offered: Some(Time(0)), ..route(1, 2) };
    flows.begin(Time(0), Route { turn: 1, ..route(0, 2) }, 100, 'a');
    flows.begin(Time(0), push, 100, 'b');
    assert_eq!(run(&mut flows), [(1_000_000, 'a'), (2_000_000, 'b')]);
    // From the tenth second on they share the link.
    flows.begin(Time(0), Route { turn: 1, ..route(0, 2) }, 2_000, 'a');
    flows.begin(Time(0), push, 100, 'b');
    assert_eq!(run(&mut flows), [(12_000_000, 'b'), (21_000_000, 'a')]);
}

#[test]
fn a_transfer_to_a_very_slow_receiver_holds_up_no_other() {
    let mut flows = Flows::new(vec![line(101, 100), line(100, 1), line(100, 100)]);
    flows.begin(Time(0), route(0, 1), 10, 'a');
    flows.begin(Time(0), Route { turn: 1, ..route(0, 2) }, 100, 'b');
    assert_eq!(run(&mut flows), [(1_000_000, 'b'), (10_000_000, 'a')]);
}

#[test]
fn what_is_cut_off_ends_at_once() {
    let mut flows = Flows::new(vec![line(100, 100); 3]);
    flows.begin(Time(0), route(0, 1), 100, 'a');
    flows.begin(Time(0), route(0, 2), 100, 'b');
    let cut = flows.take_cut(Time(1_000_000), |_, to| to != 1);
    assert_eq!(cut, [(0, 1, 'a')]);
    assert_eq!(run(&mut flows), [(1_500_000, 'b')]);
}

/// 64 share 6,400 B/s for a second, and then the last one has the link to itself.
#[test]
fn downloads_beyond_the_senders_limit_wait_in_a_queue() {
    let mut flows = Flows::new(vec![line(6_400, 1_000_000); 2]);
    (0..SERVED_DOWNLOADS).for_each(|_| flows.begin(Time(0), route(0, 1), 100, 'a'));
    flows.begin(Time(0), route(0, 1), 64, 'b');
    let ends = run(&mut flows);
    assert_eq!(ends[..64], [(1_000_000, 'a'); 64]);
    assert_eq!(ends[64..], [(1_010_000, 'b')]);
}

#[test]
fn a_new_bandwidth_applies_to_transfers_under_way() {
    let mut flows = Flows::new(vec![line(100, 100), Access::default()]);
    flows.begin(Time(0), route(0, 1), 200, 'a');
    flows.set_access(Time(1_000_000), 0, line(10, 100));
    assert_eq!(flows.next_change(), Some(Time(11_000_000)));
    flows.set_access(Time(2_000_000), 0, Access::default());
    assert_eq!(run(&mut flows), [(2_000_001, 'a')]);
}

/// Progressive filling as the textbook has it: over all transfers, one at a time.
fn textbook_rates(access: &[Access], routes: &[Route]) -> Vec<u64> {
    let capacities = access.iter().flat_map(|line| [line.up, line.down]);
    let mut links: Vec<(u64, u64)> = capacities.map(|rate| (rate.unwrap_or(u64::MAX), 0)).collect();
    let of = |route: &Route| [2 * route.from, 2 * route.to + 1];
    routes.iter().flat_map(of).for_each(|link| links[link].1 += 1);
    let mut rates = vec![None; routes.len()];
    loop {
        let share = |route: &Route| {
            of(route).map(|link| links[link].0 / links[link].1).into_iter().chain(route.path).min().unwrap()
        };
        let open = routes.iter().enumerate().filter(|(at, _)| rates[*at].is_none());
        let Some((rate, at)) = open.map(|(at, route)| (share(route), at)).min() else { break };
        rates[at] = Some(rate);
        for link in of(&routes[at]) {
            links[link] = (links[link].0 - rate, links[link].1 - 1);
        }
    }
    rates.into_iter().flatten().collect()
}

#[test]
fn local_updates_give_exactly_the_rates_of_a_full_computation() {
    for seed in 0..60 {
        let mut random = Random::new(seed, "flows");
        let most = [8, 100, 1_000_000][seed as usize % 3];
        let rate = |random: &mut Random| random.chance(850).then(|| 1 + random.below(most));
        let line = |random: &mut Random| Access { up: rate(random), down: rate(random) };
        let mut access: Vec<Access> = (0..8).map(|_| line(&mut random)).collect();
        let mut rates = Rates::new(&access);
        let (mut moving, mut found) = (Vec::<(Key, Route)>::new(), [0; 150]);
        for index in 0..found.len() {
            let [from, to] = [(); 2].map(|()| random.below(8) as usize);
            match random.below(10) {
                0 => {
                    access[from] = line(&mut random);
                    rates.set_access(from, access[from]);
                }
                1..=4 if !moving.is_empty() => {
                    rates.remove(moving.remove(random.below(moving.len() as u64) as usize).0);
                }
                _ => {
                    let path = random.chance(200).then(|| 1 + random.below(most));
                    let (key, route) =
                        (Key { number: index as u64, index }, Route { path, ..route(from, to) });
                    rates.add(key, &route);
                    moving.push((key, route));
                }
            }
            if random.chance(700) {
                rates.update(|index, rate| found[index] = rate);
                let (found, routes): (Vec<u64>, Vec<Route>) =
                    moving.iter().map(|(key, route)| (found[key.index], *route)).unzip();
                assert_eq!(found, textbook_rates(&access, &routes), "seed {seed}, change {index}");
            }
        }
    }
}

/// Every uplink is saturated and no downlink is, as with home connections.
#[test]
fn the_work_for_one_more_transfer_does_not_grow_with_the_number_of_peers() {
    for peers in [16, 256] {
        let mut rates = Rates::new(&vec![line(1_000, 5_000); peers]);
        let key = |index: usize| Key { number: index as u64, index };
        for index in 0..8 * peers {
            rates.add(key(index), &route(index / 8, (index / 8 + 1 + index % 8) % peers));
        }
        rates.update(|_, _| {});
        rates.add(key(8 * peers), &route(0, 9));
        let mut computed = 0;
        rates.update(|_, _| computed += 1);
        assert_eq!(computed, 9);
    }
}
