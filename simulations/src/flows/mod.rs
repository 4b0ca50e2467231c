//! A fluid model of transfers that share access links. As in `node`, senders and receivers give priority to
//! the earliest slot, and a sender serves a limited number of downloads at a time. This file decides which
//! transfers move, and `rates.rs` how fast. All arithmetic is in integers: microseconds, bytes per second,
//! and millionths of a byte.
//!
//! A transfer that begins or ends costs time only for the senders and links that it affects.

mod rates;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use driftless_protocol::agreed::limits::SERVED_DOWNLOADS;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::LONGEST_WAIT;

use rates::Rates;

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

impl Route {
    /// The peer that wants the transfer: the sender of a push, or the receiver of a fetch.
    fn owner(&self) -> usize {
        if self.offered.is_some() { self.from } else { self.to }
    }
}

/// Identifies a transfer. Keys are ordered by the transfers' beginnings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    number: u64,
    /// Its position in the tables of transfers, which is reused after it ends.
    index: usize,
}

/// The progress of a transfer.
#[derive(Debug, Clone, Copy)]
struct Flow {
    route: Route,
    /// Millionths of a byte that were left when the rate last changed.
    left: u64,
    since: Time,
    rate: u64,
    /// None while it stands still.
    end: Option<Time>,
}

impl Flow {
    /// Returns whether the rate is a new one.
    fn runs_at(&mut self, now: Time, rate: u64) -> bool {
        if rate == self.rate {
            return false;
        }
        self.left = self.left.saturating_sub(now.since(self.since).0.saturating_mul(self.rate));
        (self.since, self.rate) = (now, rate);
        self.end = (rate > 0).then(|| now + Span(self.left.div_ceil(rate)));
        true
    }
}

/// The transfers of one peer.
#[derive(Debug, Default)]
struct Queues {
    /// Other peers' fetches from it, by priority.
    downloads: BTreeSet<(u64, Key)>,
    /// Its pushes that their receivers have accepted, by priority.
    pushes: BTreeSet<(u64, Key)>,
    /// Those of both that move, in order.
    moving: Vec<Key>,
    /// When the first of these ends.
    next_end: Option<Time>,
    /// The number of its own fetches, by priority.
    fetching: BTreeMap<u64, usize>,
    /// Pushes to it that wait for those, and until when.
    offers: Vec<(Time, Key)>,
    /// Its own fetches and pushes.
    owned: BTreeSet<Key>,
}

/// All transfers of a simulation, each with a value that is returned at its end.
#[derive(Debug)]
pub(crate) struct Flows<T> {
    access: Vec<Access>,
    flows: Vec<Flow>,
    values: Vec<Option<T>>,
    free: Vec<usize>,
    next: u64,
    peers: Vec<Queues>,
    rates: Rates,
    /// Each sender's next end.
    ends: BTreeSet<(Time, usize)>,
    /// The pushes that wait at their receivers, by the time at which they stop waiting.
    offers: BTreeSet<(Time, Key)>,
    /// The peers whose queues have changed since the rates were computed.
    senders: Vec<usize>,
    receivers: Vec<usize>,
}

impl<T> Flows<T> {
    pub(crate) fn new(access: Vec<Access>) -> Flows<T> {
        Flows {
            peers: access.iter().map(|_| Queues::default()).collect(),
            rates: Rates::new(&access),
            access,
            flows: Vec::new(),
            values: Vec::new(),
            free: Vec::new(),
            next: 0,
            ends: BTreeSet::new(),
            offers: BTreeSet::new(),
            senders: Vec::new(),
            receivers: Vec::new(),
        }
    }

    /// Whether anything between the two is shared.
    pub(crate) fn are_limited(&self, from: usize, to: usize) -> bool {
        self.access[from].up.is_some() || self.access[to].down.is_some()
    }

    /// The number of fetches that a peer serves or has queued.
    pub(crate) fn downloads_from(&self, peer: usize) -> usize {
        self.peers[peer].downloads.len()
    }

    /// Changes a peer's bandwidth, also for the transfers under way.
    pub(crate) fn set_access(&mut self, now: Time, peer: usize, access: Access) {
        self.access[peer] = access;
        self.rates.set_access(peer, access);
        // Any sender may now have a receiver that crawls.
        self.senders.extend(0..self.peers.len());
        self.share(now);
    }

    /// A transfer of `length` bytes begins.
    pub(crate) fn begin(&mut self, now: Time, route: Route, length: u64, then: T) {
        let flow = Flow { route, left: length.saturating_mul(1_000_000), since: now, rate: 0, end: None };
        let index = self.free.pop().unwrap_or_else(|| {
            self.flows.push(flow);
            self.values.push(None);
            self.flows.len() - 1
        });
        (self.flows[index], self.values[index]) = (flow, Some(then));
        let key = Key { number: self.next, index };
        self.next += 1;
        self.peers[route.owner()].owned.insert(key);
        match route.offered {
            Some(offered) => {
                self.peers[route.to].offers.push((offered + LONGEST_WAIT, key));
                self.offers.insert((offered + LONGEST_WAIT, key));
                self.receivers.push(route.to);
            }
            None => {
                *self.peers[route.to].fetching.entry(route.turn).or_default() += 1;
                self.peers[route.from].downloads.insert((route.turn, key));
                self.senders.push(route.from);
            }
        }
        self.share(now);
    }

    /// A peer's own fetches and pushes.
    pub(crate) fn of(&self, owner: usize) -> impl Iterator<Item = &T> {
        self.peers[owner].owned.iter().filter_map(|key| self.values[key.index].as_ref())
    }

    /// When the next one ends, or has waited long enough at its receiver.
    pub(crate) fn next_change(&self) -> Option<Time> {
        let end = self.ends.first().map(|(end, _)| *end);
        end.into_iter().chain(self.offers.first().map(|(until, _)| *until)).min()
    }

    /// Those that are over, in order of their beginnings.
    pub(crate) fn take_ended(&mut self, now: Time) -> Vec<(usize, usize, T)> {
        let senders = self.ends.iter().take_while(|(end, _)| *end <= now);
        let moving = senders.flat_map(|(_, sender)| &self.peers[*sender].moving);
        let ended = moving.filter(|key| self.flows[key.index].end.is_some_and(|end| end <= now));
        self.take(now, ended.copied().collect())
    }

    /// Those that are cut off: `joins` says whether two peers still reach each other.
    pub(crate) fn take_cut(
        &mut self,
        now: Time,
        joins: impl Fn(usize, usize) -> bool,
    ) -> Vec<(usize, usize, T)> {
        let is_cut = |key: &&Key| {
            let Route { from, to, .. } = self.flows[key.index].route;
            !joins(from, to)
        };
        let cut = self.peers.iter().flat_map(|peer| &peer.owned).filter(is_cut);
        self.take(now, cut.copied().collect())
    }

    /// Those of a peer's own fetches and pushes that it gives up.
    pub(crate) fn take_given_up(
        &mut self,
        now: Time,
        owner: usize,
        given_up: impl Fn(&T) -> bool,
    ) -> Vec<(usize, usize, T)> {
        let is_given_up = |key: &&Key| self.values[key.index].as_ref().is_some_and(&given_up);
        self.take(now, self.peers[owner].owned.iter().filter(is_given_up).copied().collect())
    }

    fn take(&mut self, now: Time, mut keys: Vec<Key>) -> Vec<(usize, usize, T)> {
        keys.sort_unstable();
        let taken = keys.iter().filter_map(|key| self.remove(*key)).collect();
        self.share(now);
        self.free.extend(keys.iter().map(|key| key.index));
        taken
    }

    fn remove(&mut self, key: Key) -> Option<(usize, usize, T)> {
        let route = self.flows[key.index].route;
        self.peers[route.owner()].owned.remove(&key);
        let receiver = &mut self.peers[route.to];
        if let Some(offered) = route.offered {
            receiver.offers.retain(|(_, other)| *other != key);
            self.offers.remove(&(offered + LONGEST_WAIT, key));
            self.peers[route.from].pushes.remove(&(route.turn, key));
        } else {
            match receiver.fetching.get_mut(&route.turn) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(receiver.fetching.remove(&route.turn)),
            }
            self.peers[route.from].downloads.remove(&(route.turn, key));
            self.receivers.push(route.to);
        }
        self.senders.push(route.from);
        Some((route.from, route.to, self.values[key.index].take()?))
    }

    /// Brings the rates and the ends up to date with the queues.
    fn share(&mut self, now: Time) {
        let overdue = self.offers.iter().take_while(|(until, _)| *until <= now);
        self.receivers.extend(overdue.map(|(_, key)| self.flows[key.index].route.to));
        while let Some(receiver) = self.receivers.pop() {
            self.accept_offers(now, receiver);
        }
        let mut senders = take(&mut self.senders);
        senders.sort_unstable();
        senders.dedup();
        senders.retain(|sender| self.choose_moving(now, *sender));
        self.rates.update(|index, rate| {
            let flow = &mut self.flows[index];
            if flow.runs_at(now, rate) && senders.last() != Some(&flow.route.from) {
                senders.push(flow.route.from);
            }
        });
        senders.sort_unstable();
        senders.dedup();
        for sender in senders.drain(..) {
            self.find_next_end(sender);
        }
        self.senders = senders;
    }

    /// Starts the pushes that need not wait for their receiver's fetches. Once started, a push never waits
    /// for them again.
    fn accept_offers(&mut self, now: Time, receiver: usize) {
        let mut offers = take(&mut self.peers[receiver].offers);
        let fetched = self.peers[receiver].fetching.first_key_value().map_or(u64::MAX, |(turn, _)| *turn);
        offers.retain(|&(until, key)| {
            let route = self.flows[key.index].route;
            let waits = now < until && fetched < route.turn;
            if !waits {
                self.offers.remove(&(until, key));
                self.peers[route.from].pushes.insert((route.turn, key));
                self.senders.push(route.from);
            }
            waits
        });
        self.peers[receiver].offers = offers;
    }

    /// Lets a sender's transfers with the highest priority move. Returns whether those are others than before.
    fn choose_moving(&mut self, now: Time, sender: usize) -> bool {
        let Queues { downloads, pushes, moving: before, .. } = &self.peers[sender];
        let holds_up = |(_, key): &&(u64, Key)| !crawls(&self.access, &self.flows[key.index].route);
        let served = || downloads.iter().take(SERVED_DOWNLOADS);
        let first = served().find(holds_up).into_iter().chain(pushes.iter().find(holds_up));
        let first = first.map(|(turn, _)| *turn).min().unwrap_or(u64::MAX);
        let moves = |(turn, _): &&(u64, Key)| *turn <= first;
        let moving = served().take_while(moves).chain(pushes.iter().take_while(moves));
        let mut moving: Vec<Key> = moving.map(|(_, key)| *key).collect();
        moving.sort_unstable();
        if moving == *before {
            return false;
        }
        for key in before.iter().filter(|key| moving.binary_search(key).is_err()) {
            self.flows[key.index].runs_at(now, 0);
            self.rates.remove(*key);
        }
        for key in moving.iter().filter(|key| before.binary_search(key).is_err()) {
            self.rates.add(*key, &self.flows[key.index].route);
        }
        self.peers[sender].moving = moving;
        true
    }

    fn find_next_end(&mut self, sender: usize) {
        let Queues { moving, next_end, .. } = &mut self.peers[sender];
        let end = moving.iter().filter_map(|key| self.flows[key.index].end).min();
        if let Some(before) = std::mem::replace(next_end, end) {
            self.ends.remove(&(before, sender));
        }
        self.ends.extend(end.map(|end| (end, sender)));
    }
}

/// Whether the receiver is so slow that the transfer holds up no other of its sender. In `node` that is so for an upload
/// that hands over less than 32 KiB in 2 s. Links that slow are common here, so it must also leave its sender's link idle.
fn crawls(access: &[Access], route: &Route) -> bool {
    let rates = access[route.from].up.zip(access[route.to].down);
    rates.is_some_and(|(up, down)| down < 16 << 10 && down < up / 8)
}
