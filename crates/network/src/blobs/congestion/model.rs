//! A simulated link with a drop-tail queue, which nodes and TCP share.

use std::collections::VecDeque;

use super::cubic::Cubic;
use super::*;

const PACKET: u16 = 1452;

#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub megabits: f64,
    pub rtt_ms: u64,
    pub queue_ms: u64,
    pub loss: f64,
    /// Acknowledgements are held up by at most this many milliseconds at a time, as on Wi-Fi.
    pub jitter_ms: u64,
    /// The second from which the route is longer, and by how many milliseconds.
    pub detour: (u64, u64),
    /// The first and the last second in which the flows are measured.
    pub measured: [u64; 2],
}

enum Sender {
    Node(Box<Fast>),
    Tcp(Cubic),
}

pub(super) struct Flow {
    sender: Sender,
    pub from_second: u64,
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
                    *cubic = Cubic::after_loss(now, cubic.advance(now, self.rtt));
                }
                (Sender::Tcp(_), _) => {}
            }
        }
        match &mut self.sender {
            Sender::Node(fast) => fast.packets(),
            Sender::Tcp(cubic) => cubic.advance(now, self.rtt).max(2.0),
        }
    }
}

/// The transfers of a node, whose clock is `late`.
pub(super) fn node(start: Instant, transfers: usize, from_second: u64, late: Duration) -> Vec<Flow> {
    let shared = Arc::new(Transfers::new(start + late));
    let sender = || Sender::Node(Box::new(Fast::new(shared.clone(), start, PACKET)));
    (0..transfers).map(|_| Flow::new(sender(), from_second)).collect()
}

/// Each flow's share of the link, and the 95th percentile of the queueing delay in milliseconds.
pub(super) fn run(link: Link, start: Instant, mut flows: Vec<Flow>) -> (Vec<f64>, u128) {
    let each = Duration::from_secs_f64(f64::from(PACKET) * 8e-6 / link.megabits);
    let (mut free, mut delays, mut random) = (start, Vec::new(), 1_u64);
    let [from, until] = link.measured;
    for tick in 0..until * 1000 {
        let now = start + Duration::from_millis(tick);
        if tick == from * 1000 {
            flows.iter_mut().for_each(|flow| flow.delivered = 0.0);
            delays.clear();
        }
        let rtt_ms = link.rtt_ms + if tick >= link.detour.0 * 1000 { link.detour.1 } else { 0 };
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
                let held = if random >> 24 & 7 == 0 { (random >> 28) % (link.jitter_ms + 1) } else { 0 };
                flow.in_flight.push_back((now, free + Duration::from_millis(rtt_ms + held), is_lost));
                flow.credit -= 1.0;
            }
        }
        delays.push(free.saturating_duration_since(now).as_millis());
    }
    delays.sort_unstable();
    let share = |flow: &Flow| flow.delivered * each.as_secs_f64() / (until - from) as f64;
    (flows.iter().map(share).collect(), delays[delays.len() * 95 / 100])
}

pub(super) const fn link(megabits: f64, rtt_ms: u64, queue_ms: u64, loss: f64) -> Link {
    Link { megabits, rtt_ms, queue_ms, loss, jitter_ms: 0, detour: (0, 0), measured: [30, 90] }
}

/// The first share is TCP's. It starts first unless the node starts at once.
pub(super) fn beside_tcp(link: Link, start: Instant, transfers: usize, node_from: u64) -> (Vec<f64>, u128) {
    let tcp_from = if node_from == 0 { 5 } else { 0 };
    // TCP has left slow start with a full queue.
    let peak = link.megabits * 125.0 * (link.rtt_ms + link.queue_ms) as f64 / f64::from(PACKET);
    let tcp = Sender::Tcp(Cubic::after_loss(start + Duration::from_secs(tcp_from), peak));
    let mut flows = vec![Flow::new(tcp, tcp_from)];
    flows.extend(node(start, transfers, node_from, Duration::ZERO));
    run(link, start, flows)
}
