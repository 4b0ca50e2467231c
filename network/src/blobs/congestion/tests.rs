//! The controller on a simulated link with a drop-tail queue. `driftless-measure links` does the same with real sockets.

use std::collections::VecDeque;

use super::competition::Cubic;
use super::*;

const PACKET: u16 = 1452;
const SECONDS: u64 = 90;
/// The flows are measured from here on.
const SETTLED: u64 = 30;

#[derive(Debug, Clone, Copy)]
struct Link {
    megabits: f64,
    rtt_ms: u64,
    queue_ms: u64,
    loss: f64,
}

enum Sender {
    Node(Box<Fast>),
    Tcp(Cubic),
}

struct Flow {
    sender: Sender,
    from_second: u64,
    /// When each packet was sent, when its fate is known, and whether it is lost.
    in_flight: VecDeque<(Instant, Instant, bool)>,
    rtt: f64,
    /// The packets that quinn's pacer would allow.
    credit: f64,
    delivered: f64,
}

impl Flow {
    fn new(sender: Sender, from_second: u64) -> Flow {
        Flow { sender, from_second, in_flight: VecDeque::new(), rtt: 0.1, credit: 0.0, delivered: 0.0 }
    }

    /// Takes the acknowledgements that have arrived, and returns the window.
    fn receive(&mut self, now: Instant) -> f64 {
        while let Some((sent, _, is_lost)) = self.in_flight.pop_front_if(|(_, known, _)| *known <= now) {
            self.rtt += ((now - sent).as_secs_f64() - self.rtt) / 8.0;
            self.delivered += f64::from(!is_lost);
            match (&mut self.sender, is_lost) {
                (Sender::Node(fast), true) => fast.congested(now, sent, 1.0),
                (Sender::Node(fast), false) => {
                    fast.in_flight = self.in_flight.len() as f64;
                    fast.acknowledged(now, sent, 1.0, false);
                }
                (Sender::Tcp(cubic), true) if sent > cubic.since => {
                    *cubic = Cubic { since: now, peak: cubic.window(now, self.rtt) };
                }
                (Sender::Tcp(_), _) => {}
            }
        }
        match &self.sender {
            Sender::Node(fast) => fast.packets(),
            Sender::Tcp(cubic) => cubic.window(now, self.rtt).max(2.0),
        }
    }
}

/// The transfers of a node, whose clock is `late`.
fn node(start: Instant, transfers: usize, from_second: u64, late: Duration) -> Vec<Flow> {
    let shared = Arc::new(Transfers::new(start + late));
    let sender = || Sender::Node(Box::new(Fast::new(shared.clone(), start, PACKET)));
    (0..transfers).map(|_| Flow::new(sender(), from_second)).collect()
}

/// Each flow's share of the link, and the 95th percentile of the queueing delay in milliseconds.
fn run(link: Link, start: Instant, mut flows: Vec<Flow>) -> (Vec<f64>, u128) {
    let each = Duration::from_secs_f64(f64::from(PACKET) * 8e-6 / link.megabits);
    let (mut free, mut delays, mut random) = (start, Vec::new(), 1_u64);
    for tick in 0..SECONDS * 1000 {
        let now = start + Duration::from_millis(tick);
        if tick == SETTLED * 1000 {
            flows.iter_mut().for_each(|flow| flow.delivered = 0.0);
            delays.clear();
        }
        let count = flows.len();
        for turn in 0..count {
            let flow = &mut flows[(turn + tick as usize) % count];
            let window = flow.receive(now);
            flow.credit = (flow.credit + 1.25e-3 * window / flow.rtt).min(10.0 + link.megabits / 4.0);
            while tick >= flow.from_second * 1000
                && flow.credit >= 1.0
                && (flow.in_flight.len() + 1) as f64 <= window
            {
                random =
                    random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                // The queue's end varies by a few packets, or its losses would always hit the same flow.
                let limit = Duration::from_millis(link.queue_ms) + each * (random >> 20 & 3) as u32;
                let is_lost = free > now + limit || ((random >> 40) as f64) < link.loss * f64::from(1 << 24);
                free = free.max(now) + if is_lost { Duration::ZERO } else { each };
                flow.in_flight.push_back((now, free + Duration::from_millis(link.rtt_ms), is_lost));
                flow.credit -= 1.0;
            }
        }
        delays.push(free.saturating_duration_since(now).as_millis());
    }
    delays.sort_unstable();
    let share = |flow: &Flow| flow.delivered * each.as_secs_f64() / (SECONDS - SETTLED) as f64;
    (flows.iter().map(share).collect(), delays[delays.len() * 95 / 100])
}

/// Runs every case, and fails with all that `judge` rejects.
fn check<T: Copy + std::fmt::Debug>(cases: &[T], judge: impl Fn(T, Instant) -> (bool, (Vec<f64>, u128))) {
    let failed = cases.iter().filter(|case| {
        let (is_right, (shares, delay)) = judge(**case, Instant::now());
        println!("{case:?}: shares {shares:.2?}, {delay} ms{}", if is_right { "" } else { ": WRONG" });
        !is_right
    });
    assert_eq!(failed.count(), 0);
}

const fn link(megabits: f64, rtt_ms: u64, queue_ms: u64, loss: f64) -> Link {
    Link { megabits, rtt_ms, queue_ms, loss }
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
        let tcp_from = if node_from == 0 { 5 } else { 0 };
        // TCP has left slow start with a full queue.
        let peak = link.megabits * 125.0 * (link.rtt_ms + link.queue_ms) as f64 / f64::from(PACKET);
        let tcp = Sender::Tcp(Cubic { since: start + Duration::from_secs(tcp_from), peak });
        let mut flows = vec![Flow::new(tcp, tcp_from)];
        flows.extend(node(start, transfers, node_from, Duration::ZERO));
        let found = run(link, start, flows);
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
