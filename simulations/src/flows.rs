//! A fluid model of transfers that share access links. A transfer's bandwidth is the smaller of its
//! shares at the sender and the receiver, capped by the path between them, and changes whenever another
//! transfer begins or ends there. As in `node`, senders and receivers give priority to the earliest
//! slot. All arithmetic is in integers: microseconds, bytes per second, and millionths of a byte.

use std::collections::BTreeMap;

use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::LONGEST_WAIT;

/// The bandwidth of a peer's access link in each direction, in bytes per second; `None` for no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Access {
    /// From the peer.
    pub up: Option<u64>,
    /// To the peer.
    pub down: Option<u64>,
}

/// Between whom a transfer goes, and how.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub from: usize,
    pub to: usize,
    /// The bandwidth of the path between the two.
    pub path: Option<u64>,
    /// Its priority: it pauses while its sender has a transfer with a lower number.
    pub turn: u64,
    /// When it was offered, if it is a push. It waits for a while for its receiver's higher-priority
    /// fetches.
    pub offered: Option<Time>,
}

/// A transfer under way, with what is to happen at its end.
#[derive(Debug)]
struct Flow<T> {
    route: Route,
    /// Millionths of a byte that were left when the rate last changed.
    left: u64,
    since: Time,
    rate: u64,
    /// While it waits at its sink.
    waits_until: Option<Time>,
    then: T,
}

impl<T> Flow<T> {
    /// None while it stands still.
    fn end(&self) -> Option<Time> {
        (self.rate > 0).then(|| self.since + Span(self.left.div_ceil(self.rate)))
    }

    fn runs_at(&mut self, now: Time, rate: u64) {
        if rate != self.rate {
            self.left = self.left.saturating_sub(now.since(self.since).0.saturating_mul(self.rate));
            (self.since, self.rate) = (now, rate);
        }
    }
}

/// All transfers of a simulation.
#[derive(Debug)]
pub(crate) struct Flows<T> {
    access: Vec<Access>,
    flows: BTreeMap<u64, Flow<T>>,
    next: u64,
}

impl<T> Flows<T> {
    pub fn new(access: Vec<Access>) -> Flows<T> {
        Flows { access, flows: BTreeMap::new(), next: 0 }
    }

    /// Whether anything between the two is shared.
    pub fn are_limited(&self, from: usize, to: usize) -> bool {
        self.access[from].up.is_some() || self.access[to].down.is_some()
    }

    /// A transfer of `length` bytes begins.
    pub fn begin(&mut self, now: Time, route: Route, length: u64, then: T) {
        let left = length.saturating_mul(1_000_000);
        let waits_until = route.offered.map(|offered| offered + LONGEST_WAIT);
        self.flows.insert(self.next, Flow { route, left, since: now, rate: 0, waits_until, then });
        self.next += 1;
        self.share(now);
    }

    /// What is under way.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.flows.values().map(|flow| &flow.then)
    }

    /// When the next one ends, or has waited long enough at its sink.
    pub fn next_change(&self) -> Option<Time> {
        self.flows.values().filter_map(|flow| flow.waits_until.or(flow.end())).min()
    }

    /// Those that are over, in order of their beginnings.
    pub fn take_ended(&mut self, now: Time) -> Vec<(usize, usize, T)> {
        self.take(now, |flow| flow.end().is_some_and(|end| end <= now))
    }

    /// Those that are cut off: `joins` says whether two peers still reach each other.
    pub fn take_cut(&mut self, now: Time, joins: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize, T)> {
        self.take(now, |flow| !joins(flow.route.from, flow.route.to))
    }

    /// Those that are given up.
    pub fn take_given_up(&mut self, now: Time, given_up: impl Fn(&T) -> bool) -> Vec<(usize, usize, T)> {
        self.take(now, |flow| given_up(&flow.then))
    }

    fn take(&mut self, now: Time, over: impl Fn(&Flow<T>) -> bool) -> Vec<(usize, usize, T)> {
        let ids: Vec<u64> = self.flows.iter().filter(|(_, flow)| over(flow)).map(|(id, _)| *id).collect();
        let ended = ids.iter().filter_map(|id| self.flows.remove(id));
        let ended: Vec<_> = ended.map(|flow| (flow.route.from, flow.route.to, flow.then)).collect();
        self.share(now);
        ended
    }

    /// Recomputes all bandwidths. Active transfers share their links evenly, and capacity that one
    /// cannot use goes to the others.
    fn share(&mut self, now: Time) {
        let mut fetched = vec![u64::MAX; self.access.len()];
        for Flow { route, .. } in self.flows.values().filter(|flow| flow.route.offered.is_none()) {
            fetched[route.to] = fetched[route.to].min(route.turn);
        }
        let mut turns = vec![u64::MAX; self.access.len()];
        for Flow { route, waits_until, .. } in self.flows.values_mut() {
            // Once it has started, it no longer waits.
            *waits_until = waits_until.filter(|until| now < *until && fetched[route.to] < route.turn);
            if waits_until.is_none() && !crawls(&self.access, route) {
                turns[route.from] = turns[route.from].min(route.turn);
            }
        }
        let (moving, waiting): (Vec<_>, Vec<_>) = self
            .flows
            .values_mut()
            .partition(|flow| flow.waits_until.is_none() && flow.route.turn <= turns[flow.route.from]);
        waiting.into_iter().for_each(|flow| flow.runs_at(now, 0));
        let routes: Vec<Route> = moving.iter().map(|flow| flow.route).collect();
        for (flow, rate) in moving.into_iter().zip(fair_rates(&self.access, &routes)) {
            flow.runs_at(now, rate);
        }
    }
}

/// Whether the receiver is so slow that the transfer holds up no other of its sender. In `node` that is so for an upload
/// that hands over less than 32 KiB in 2 s. Links that slow are common here, so it must also leave its sender's link idle.
fn crawls(access: &[Access], route: &Route) -> bool {
    let rates = access[route.from].up.zip(access[route.to].down);
    rates.is_some_and(|(up, down)| down < 16 << 10 && down < up / 8)
}

/// The max-min fair bandwidths of transfers that share links: none can get more unless one with no more
/// gets less.
fn fair_rates(access: &[Access], routes: &[Route]) -> Vec<u64> {
    // Each link's remaining capacity and number of unassigned transfers: uplinks first, then downlinks.
    let up = access.iter().map(|line| (line.up.unwrap_or(u64::MAX), 0));
    let mut lines: Vec<(u64, u64)> =
        up.chain(access.iter().map(|line| (line.down.unwrap_or(u64::MAX), 0))).collect();
    let of = |route: &Route| [route.from, access.len() + route.to];
    routes.iter().flat_map(of).for_each(|line| lines[line].1 += 1);
    let mut rates = vec![None; routes.len()];
    loop {
        let share = |route: &Route| {
            let lines = of(route).map(|line| lines[line].0 / lines[line].1);
            lines.into_iter().chain(route.path).min().unwrap_or(u64::MAX)
        };
        let open = routes.iter().enumerate().filter(|(at, _)| rates[*at].is_none());
        let Some((rate, at)) = open.map(|(at, route)| (share(route), at)).min() else { break };
        rates[at] = Some(rate.max(1));
        for line in of(&routes[at]) {
            lines[line] = (lines[line].0 - rate, lines[line].1 - 1);
        }
    }
    rates.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
