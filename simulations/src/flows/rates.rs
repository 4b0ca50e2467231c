//! Max-min fair bandwidth sharing by progressive filling (Bertsekas and Gallager, Data Networks, section
//! 6.5.2): no transfer can get more unless one with no more gets less.
//!
//! A link with spare capacity has no influence on any rate, so a change spreads only along saturated links.
//! Only the region that these connect is computed again, and it grows if another link fills up. The result is
//! exactly that of computing all rates.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::{Access, Key, Route};

/// One direction of an access link.
#[derive(Debug, Clone, Default)]
struct Link {
    capacity: u64,
    /// The transfers that move over it, in order.
    transfers: Vec<Key>,
    /// The sum of their rates.
    load: u128,
    /// Whether it was full after the last update.
    saturated: bool,
    /// Whether it is in the region of the next update.
    in_region: bool,
    /// While the region is filled: the capacity that is left, the number of transfers without a rate, and a
    /// position before which all have one.
    left: u64,
    open: u64,
    cursor: usize,
}

impl Link {
    /// Rates are rounded down, so a full link may have up to one byte per second and transfer to spare.
    fn is_full(&self) -> bool {
        self.load + self.transfers.len() as u128 > u128::from(self.capacity)
    }
}

/// A transfer that moves.
#[derive(Debug, Clone, Copy, Default)]
struct Transfer {
    links: [usize; 2],
    path: Option<u64>,
    rate: u64,
    /// The last filling that gave it a rate.
    filling: u64,
}

/// What may limit the rate of a transfer: its share of a link, or its path.
type Limit = Reverse<(u64, Key, Option<usize>)>;

/// The rates of all transfers that move.
#[derive(Debug)]
pub(super) struct Rates {
    /// Each peer's uplink, followed by its downlink.
    links: Vec<Link>,
    transfers: Vec<Transfer>,
    region: Vec<usize>,
    filling: u64,
    limits: BinaryHeap<Limit>,
}

impl Rates {
    pub(super) fn new(access: &[Access]) -> Rates {
        let link = |rate: Option<u64>| Link { capacity: rate.unwrap_or(u64::MAX), ..Link::default() };
        let links = access.iter().flat_map(|access| [link(access.up), link(access.down)]).collect();
        Rates { links, transfers: Vec::new(), region: Vec::new(), filling: 0, limits: BinaryHeap::new() }
    }

    pub(crate) fn set_access(&mut self, peer: usize, access: Access) {
        for (link, rate) in [(2 * peer, access.up), (2 * peer + 1, access.down)] {
            self.links[link].capacity = rate.unwrap_or(u64::MAX);
            self.include(link);
        }
    }

    /// Adds a transfer, which gets its rate at the next update.
    pub(crate) fn add(&mut self, key: Key, route: &Route) {
        let links @ [up, down] = [2 * route.from, 2 * route.to + 1];
        if self.transfers.len() <= key.index {
            self.transfers.resize(key.index + 1, Transfer::default());
        }
        self.transfers[key.index] = Transfer { links, path: route.path, ..Transfer::default() };
        for link in links {
            let transfers = &mut self.links[link].transfers;
            transfers.insert(transfers.partition_point(|other| *other < key), key);
        }
        // The update finds the other link if it matters.
        let urgency = |link: usize| (self.links[link].saturated, Reverse(self.links[link].capacity));
        self.include(if urgency(up) >= urgency(down) { up } else { down });
    }

    pub(super) fn remove(&mut self, key: Key) {
        let Transfer { links, rate, .. } = self.transfers[key.index];
        for index in links {
            let link = &mut self.links[index];
            if let Ok(at) = link.transfers.binary_search(&key) {
                link.transfers.remove(at);
            }
            link.load -= u128::from(rate);
            if link.saturated {
                self.include(index);
            }
        }
    }

    /// Computes the rates that may have changed, and reports each with its transfer's index.
    pub(super) fn update(&mut self, mut report: impl FnMut(usize, u64)) {
        self.grow(|link| link.saturated);
        loop {
            self.fill();
            let size = self.region.len();
            self.grow(|link| link.saturated || link.is_full());
            if self.region.len() == size {
                break;
            }
        }
        for index in self.region.drain(..) {
            let link = &mut self.links[index];
            (link.in_region, link.saturated) = (false, link.is_full());
            link.transfers.iter().for_each(|key| report(key.index, self.transfers[key.index].rate));
        }
    }

    fn include(&mut self, link: usize) {
        if !std::mem::replace(&mut self.links[link].in_region, true) {
            self.region.push(link);
        }
    }

    /// Extends the region along its transfers to all links that are `wanted`.
    fn grow(&mut self, wanted: impl Fn(&Link) -> bool) {
        let mut next = 0;
        while let Some(&link) = self.region.get(next) {
            for at in 0..self.links[link].transfers.len() {
                let [up, down] = self.transfers[self.links[link].transfers[at].index].links;
                let other = if up == link { down } else { up };
                if !self.links[other].in_region && wanted(&self.links[other]) {
                    self.include(other);
                }
            }
            next += 1;
        }
    }

    /// Gives the region's transfers their rates, the lowest first, and among equal ones the oldest first.
    fn fill(&mut self) {
        self.filling += 1;
        let mut limits = std::mem::take(&mut self.limits);
        for &index in &self.region {
            let link = &mut self.links[index];
            (link.left, link.open, link.cursor) = (link.capacity, link.transfers.len() as u64, 0);
            limits.extend(link.transfers.first().map(|key| Reverse((0, *key, Some(index)))));
            let path = |key: &Key| Some(Reverse((self.transfers[key.index].path?, *key, None)));
            limits.extend(link.transfers.iter().filter_map(path));
        }
        // Limits only rise, so an entry that is out of date comes up early and is put back.
        while let Some(mut lowest) = limits.peek_mut() {
            let Reverse((rate, key, link)) = *lowest;
            if link.is_none_or(|link| self.limit(link) == Some(*lowest)) {
                self.assign(key, rate);
            }
            match link.and_then(|link| self.limit(link)) {
                Some(limit) => *lowest = limit,
                None => drop(PeekMut::pop(lowest)),
            }
        }
        self.limits = limits;
    }

    /// A link's equal share, and its oldest transfer without a rate.
    fn limit(&mut self, index: usize) -> Option<Limit> {
        let link = &mut self.links[index];
        while self.transfers[link.transfers.get(link.cursor)?.index].filling == self.filling {
            link.cursor += 1;
        }
        Some(Reverse((link.left / link.open, link.transfers[link.cursor], Some(index))))
    }

    /// Sets the rate of a transfer, unless a lower limit has set it.
    fn assign(&mut self, key: Key, share: u64) {
        let transfer = &mut self.transfers[key.index];
        if std::mem::replace(&mut transfer.filling, self.filling) == self.filling {
            return;
        }
        let before = std::mem::replace(&mut transfer.rate, share);
        for link in transfer.links {
            let link = &mut self.links[link];
            link.load = link.load - u128::from(before) + u128::from(transfer.rate);
            if link.in_region {
                (link.left, link.open) = (link.left - share, link.open - 1);
            }
        }
    }
}
