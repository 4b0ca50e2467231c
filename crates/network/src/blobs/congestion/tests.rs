//! The controller on a simulated link. `driftless-measure links` does the same with real sockets.

use std::time::{Duration, Instant};

use super::cubic::Cubic;
use super::model::{Link, beside_tcp, link, node, run};

/// Runs every case, and fails with all that `judge` rejects.
fn check<T: Copy + std::fmt::Debug>(cases: &[T], judge: impl Fn(T, Instant) -> (bool, (Vec<f64>, u128))) {
    let failed = cases.iter().filter(|case| {
        let (is_right, (shares, delay)) = judge(**case, Instant::now());
        println!("{case:?}: shares {shares:.2?}, {delay} ms{}", if is_right { "" } else { ": WRONG" });
        !is_right
    });
    assert_eq!(failed.count(), 0);
}

#[test]
fn one_transfer_fills_a_link_with_random_loss_and_keeps_its_queue_short() {
    let links = [
        link(10.0, 150, 100, 0.005),
        link(10.0, 300, 100, 0.02),
        link(30.0, 300, 300, 0.0),
        link(5.0, 20, 1000, 0.0),
        link(1.5, 40, 2000, 0.0),
        link(100.0, 200, 50, 0.01),
        link(20.0, 20, 5, 0.0),
        Link { jitter_ms: 8, ..link(10.0, 100, 300, 0.01) },
    ];
    check(&links, |link, start| {
        let found = run(link, start, node(start, 1, 0, Duration::ZERO));
        (found.0[0] > 0.9 && found.1 <= 100, found)
    });
}

#[test]
fn sixteen_transfers_share_an_uplink_and_keep_its_queue_short() {
    check(
        &[link(5.0, 20, 1000, 0.0), link(20.0, 200, 1000, 0.005), link(100.0, 50, 300, 0.0)],
        |link, start| {
            let found = run(link, start, node(start, 16, 0, Duration::ZERO));
            let is_shared = found.0.iter().all(|share| *share > 0.25 / 16.0);
            (is_shared && found.0.iter().sum::<f64>() > 0.9 && found.1 <= 100, found)
        },
    );
}

#[test]
fn transfers_that_start_late_on_a_slow_uplink_do_not_compete_with_each_other() {
    check(&[0, 10, 20, 30, 40, 60], |jitter_ms, start| {
        let mut flows = node(start, 16, 0, Duration::ZERO);
        flows.iter_mut().zip(0..).for_each(|(flow, number)| flow.from_second = number / 2);
        let found = run(Link { jitter_ms, measured: [20, 80], ..link(5.0, 20, 1000, 0.0) }, start, flows);
        // A late transfer takes the queue that it finds for its route, and adds to it. Competing ones would fill all of it.
        (found.1 <= 250, found)
    });
}

#[test]
fn tcp_keeps_half_of_the_link_and_a_node_a_tenth_whichever_came_first() {
    let links = [
        link(5.0, 20, 1000, 0.0),
        link(10.0, 40, 100, 0.0),
        link(20.0, 150, 200, 0.0),
        link(50.0, 20, 300, 0.0),
    ];
    let cases: Vec<_> =
        links.into_iter().flat_map(|link| [(link, 1, 0), (link, 1, 15), (link, 4, 0)]).collect();
    check(&cases, |(link, transfers, node_from), start| {
        let found = beside_tcp(link, start, transfers, node_from);
        (found.0[0] >= 0.5 && found.0[1..].iter().sum::<f64>() >= 0.1, found)
    });
}

#[test]
fn two_nodes_get_a_third_each_even_if_their_clocks_differ() {
    let links = [link(5.0, 20, 1000, 0.0), link(20.0, 150, 200, 0.005), link(50.0, 40, 300, 0.0)];
    let cases: Vec<_> = links.into_iter().flat_map(|link| [(link, 0), (link, 2)]).collect();
    check(&cases, |(link, late), start| {
        let mut flows = node(start, 1, 0, Duration::ZERO);
        flows.extend(node(start, 1, 12, Duration::from_secs(late)));
        let found = run(link, start, flows);
        (found.0.iter().all(|share| *share >= 1.0 / 3.0) && found.1 <= 100, found)
    });
}

/// Every combination of these rates, round trips and queues.
fn grid(megabits: &[f64], rtts_ms: &[u64], queues_ms: &[u64]) -> Vec<Link> {
    let paths = megabits.iter().flat_map(|rate| rtts_ms.iter().map(move |rtt| (*rate, *rtt)));
    paths.flat_map(|(rate, rtt)| queues_ms.iter().map(move |queue| link(rate, rtt, *queue, 0.0))).collect()
}

fn check_sharing(links: &[Link]) {
    let cases: Vec<_> = links.iter().flat_map(|link| [(*link, 0), (*link, 15)]).collect();
    check(&cases, |(link, node_from), start| {
        let found = beside_tcp(link, start, 1, node_from);
        (found.0[0] >= 0.4 && found.0[1] >= 0.1, found)
    });
}

/// The rate is measured over the five seconds that end 20 s after the change, which include a probe.
fn check_detours(links: &[Link]) {
    let cases: Vec<_> =
        links.iter().flat_map(|link| [(*link, 21, 15), (*link, 23, 40), (*link, 21, 100)]).collect();
    check(&cases, |(link, at, more_ms), start| {
        let alone = |link| run(link, start, node(start, 1, 0, Duration::ZERO));
        let before = alone(Link { measured: [at - 10, at], ..link }).0[0];
        let (after, delay) = alone(Link { detour: (at, more_ms), measured: [at + 15, at + 20], ..link });
        (after[0] >= 0.8 * before, (vec![before, after[0]], delay))
    });
}

#[test]
fn short_and_medium_queues_are_shared_with_tcp() {
    check_sharing(&grid(&[20.0], &[40], &[5, 15, 50]));
}

#[test]
fn the_rate_returns_after_a_route_has_become_longer() {
    check_detours(&grid(&[20.0], &[40], &[5, 200]));
}

#[test]
fn several_transfers_notice_a_longer_route_too() {
    check(&[15, 40, 100], |more_ms, start| {
        let link = Link { detour: (21, more_ms), measured: [36, 41], ..link(20.0, 10, 200, 0.0) };
        let found = run(link, start, node(start, 4, 0, Duration::ZERO));
        (found.0.iter().sum::<f64>() >= 0.8, found)
    });
}

#[test]
fn cubic_returns_to_its_peak_after_k_seconds_of_sending_but_not_during_a_pause() {
    // RFC 9438, figure 2: K is the cube root of 288 (1 - 0.7) / 0.4, which is 6 s.
    let start = Instant::now();
    let mut cubic = Cubic::after_loss(start, 288.0);
    let windows =
        [1, 2, 3, 100, 101, 102].map(|second| cubic.advance(start + Duration::from_secs(second), 1.0));
    assert!((windows[5] - 288.0).abs() < 1e-6, "{windows:?}");
}
