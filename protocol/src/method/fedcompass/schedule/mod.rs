//! The FedCompass scheduler: a deterministic function of the updates that reached the coordinator and
//! their arrival times.
//!
//! Clients are assigned numbers of steps such that a group of them finishes together. A group closes
//! when all its clients have delivered or its deadline has passed; its updates are then aggregated, and
//! its clients get new assignments. A late update is aggregated with the next group that closes.
//!
//! All times are in seconds. The caller must ensure that time never goes back, and must handle what
//! [`Schedule::due`] returns first.

mod groups;
mod merging;

use bincode::{Decode, Encode};

use super::Rules;
use crate::basics::identity::PeerKey;
use crate::method::payload::Payload;

/// A tolerance, because (now + Q s - now) / s often rounds to just below Q and would lose a step.
const ROUNDING: f64 = 1e-9;
/// The lower bound on a step time, in seconds.
const FASTEST: f64 = 1e-9;
/// A client times out when it is late by this multiple of its expected training time.
const TIMEOUT_FACTOR: f64 = 3.0;
/// A client of unknown speed times out after this multiple of the slowest client's time for the largest
/// number of steps.
const FIRST_TIMEOUT_FACTOR: f64 = 8.0;

/// The coordinator's view of all clients. No number in it is NaN.
#[derive(Clone, PartialEq, Debug, Default, Encode, Decode)]
pub struct Schedule {
    /// Aggregations so far.
    pub version: u64,
    /// Updates that were aggregated.
    pub counted: u64,
    /// Updates that arrived.
    pub arrived: u32,
    /// Ascending by key.
    pub clients: Vec<Client>,
    /// In order of their creation.
    pub groups: Vec<Group>,
    /// The number of the next group.
    pub next_group: u32,
    /// Updates that were too late for their group.
    pub late: Vec<Update>,
}

impl Eq for Schedule {}

/// The scheduler's record of one client.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct Client {
    /// Its key.
    pub key: PeerKey,
    /// The relative weight of its updates; 0 until it is known.
    pub weight: u32,
    /// Smoothed seconds per step, including transfer time; 0 before its first update.
    pub pace: f64,
    /// Seconds per step by its own clock; 0 if it did not report them.
    pub step: f64,
    /// The number of steps assigned to it.
    pub steps: u32,
    /// When they were assigned.
    pub start: f64,
    /// The version, in aggregations, of the parameters that it trains from.
    pub base: u64,
    /// The group with which it is to arrive.
    pub group: Option<u32>,
    /// The number of its next update. A client that rejoins never reuses a number.
    pub next_update: u32,
    /// Its timeout, once its pace is known.
    pub patience: f64,
    /// Whether it has timed out. It becomes active again when it delivers.
    pub lost: bool,
}

/// Clients that are to arrive together.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct Group {
    /// Its number.
    pub number: u32,
    /// The clients that are still training.
    pub waiting: Vec<PeerKey>,
    /// The clients that have delivered, in order.
    pub arrived: Vec<PeerKey>,
    /// Their updates; empty once the group is closed.
    pub updates: Vec<Update>,
    /// When all are expected; 0 once it is closed.
    pub expected: f64,
    /// The deadline; 0 once the group is closed.
    pub latest: f64,
    /// Whether that time has passed.
    pub timed_out: bool,
}

/// An update delivered by a client.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Update {
    /// The client.
    pub client: PeerKey,
    /// Which of its updates.
    pub number: u32,
    /// The version, in aggregations, of the parameters that it was trained from.
    pub base: u64,
    /// Local steps in it.
    pub steps: u32,
    /// The update.
    pub payload: Payload,
}

/// An update with its share in an aggregation.
#[derive(Clone, PartialEq, Debug)]
pub struct Weighted {
    /// The update.
    pub update: Update,
    /// Aggregations that it is behind.
    pub staleness: u64,
    /// The weight by which it is multiplied.
    pub rate: f64,
}

/// What an input led to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Branch {
    /// A client's first update is aggregated on its own.
    First,
    /// Others of its group are awaited.
    Waits,
    /// It was the last of its group.
    Completes,
    /// Its group did not wait for it.
    Late,
    /// A group timed out with some updates.
    TimedOut,
    /// A group timed out without any update.
    Nothing,
    /// The group no longer exists.
    Gone,
}

/// The result of an input.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    /// The case that applied.
    pub branch: Branch,
    /// The updates to apply now, in this order.
    pub aggregated: Vec<Weighted>,
    /// The clients that got new assignments, in this order. They train from the resulting parameters.
    pub dispatched: Vec<PeerKey>,
}

impl Outcome {
    fn of(branch: Branch) -> Outcome {
        Outcome { branch, aggregated: Vec::new(), dispatched: Vec::new() }
    }
}

impl Schedule {
    /// The client with this key.
    pub fn client(&self, key: &PeerKey) -> Option<&Client> {
        self.index_of(key).map(|index| &self.clients[index])
    }

    fn index_of(&self, key: &PeerKey) -> Option<usize> {
        self.clients.binary_search_by(|client| client.key.cmp(key)).ok()
    }

    fn client_mut(&mut self, key: &PeerKey) -> Option<&mut Client> {
        self.index_of(key).map(|index| &mut self.clients[index])
    }

    /// Whether a client's update waits for others of its group.
    pub(crate) fn is_waiting(&self, key: &PeerKey) -> bool {
        self.groups.iter().any(|group| group.updates.iter().any(|update| update.client == *key))
    }

    /// Updates that have not been aggregated yet.
    pub fn pending(&self) -> impl Iterator<Item = &Update> {
        self.late.iter().chain(self.groups.iter().flat_map(|group| &group.updates))
    }

    /// Adds a client, whose pace is still unknown, and assigns it its first steps.
    pub fn join(&mut self, rules: &Rules, now: f64, key: PeerKey, weight: u32) {
        let client = Client {
            key,
            weight,
            pace: 0.0,
            step: 0.0,
            steps: rules.most_steps,
            start: now,
            base: self.version,
            group: None,
            next_update: self.arrived,
            patience: 0.0,
            lost: false,
        };
        if let Err(at) = self.clients.binary_search_by(|other| other.key.cmp(&key)) {
            self.clients.insert(at, client);
        }
    }

    /// Drops all updates and assignments, and lets every client begin again with an unused update number.
    pub(crate) fn restart(&mut self, rules: &Rules, now: f64) {
        self.groups.clear();
        self.late.clear();
        self.version += 1;
        self.arrived += 1;
        for client in std::mem::take(&mut self.clients) {
            self.join(rules, now, client.key, client.weight);
        }
    }

    /// Records a client's weight and its self-reported step time.
    pub fn describe(&mut self, key: &PeerKey, weight: u32, step: f64) {
        self.client_mut(key).into_iter().for_each(|client| (client.weight, client.step) = (weight, step));
    }

    /// Clients receive the parameters as they are now.
    pub(crate) fn give(&mut self, keys: &[PeerKey]) {
        let version = self.version;
        keys.iter().for_each(|key| {
            self.client_mut(key).into_iter().for_each(|client| client.base = version);
        });
    }

    /// Handles a client's update. An unknown client changes nothing.
    pub fn arrive(&mut self, rules: &Rules, now: f64, key: PeerKey, payload: Payload) -> Outcome {
        let compat = rules.compat.is_some();
        let Some(client) = self.client_mut(&key) else { return Outcome::of(Branch::Gone) };
        let took = (now - client.start) / f64::from(client.steps);
        let is_first = client.pace == 0.0;
        client.pace = match is_first {
            true => took,
            false => (1.0 - rules.momentum) * client.pace + rules.momentum * took,
        };
        if !compat {
            client.pace = client.pace.max(FASTEST);
        }
        (client.next_update, client.lost) = (client.next_update + 1, false);
        let (base, steps, number) = (client.base, client.steps, client.next_update - 1);
        self.arrived += 1;
        let update = Update { client: key, number, base, steps, payload };
        if is_first {
            let aggregated = self.aggregate(rules, vec![update]);
            self.assign(rules, now, key);
            return Outcome { branch: Branch::First, aggregated, dispatched: vec![key] };
        }
        let group = self.client(&key).and_then(|client| client.group);
        let at = self.groups.iter().position(|one| Some(one.number) == group);
        match at.filter(|at| now <= self.groups[*at].latest) {
            Some(at) => {
                let group = &mut self.groups[at];
                group.waiting.retain(|waiting| *waiting != key);
                group.arrived.push(key);
                group.updates.push(update);
                match group.waiting.is_empty() {
                    true => self.close(rules, now, at, Branch::Completes),
                    false => Outcome::of(Branch::Waits),
                }
            }
            None => {
                at.into_iter().for_each(|at| self.take_out(at, &key));
                self.keep_late(rules, update);
                self.assign(rules, now, key);
                Outcome { dispatched: vec![key], ..Outcome::of(Branch::Late) }
            }
        }
    }

    /// The first group that ran out of time before `now`, with its time.
    pub fn due(&self, now: f64) -> Option<(u32, f64)> {
        let due = |group: &&Group| !group.timed_out && group.latest > 0.0 && group.latest < now;
        let due = self.groups.iter().filter(due).map(|group| (group.number, group.latest));
        due.min_by(|one, other| one.1.total_cmp(&other.1))
    }

    /// Handles the passing of a group's deadline.
    pub fn time_out(&mut self, rules: &Rules, now: f64, group: u32) -> Outcome {
        let Some(at) = self.groups.iter().position(|one| one.number == group) else {
            return Outcome::of(Branch::Gone);
        };
        self.groups[at].timed_out = true;
        if !self.groups[at].updates.is_empty() {
            return self.close(rules, now, at, Branch::TimedOut);
        }
        let late = match rules.compat {
            Some(_) => Vec::new(),
            None => std::mem::take(&mut self.late),
        };
        Outcome { aggregated: self.aggregate(rules, late), ..Outcome::of(Branch::Nothing) }
    }

    /// The first client that has been silent for too long at `now`.
    pub(crate) fn silent(&self, rules: &Rules, now: f64) -> Option<PeerKey> {
        let slowest = self.clients.iter().map(|client| client.pace).fold(0.0, f64::max);
        let first = FIRST_TIMEOUT_FACTOR * f64::from(rules.most_steps) * slowest;
        let silent = |client: &&Client| {
            let until = match client.pace {
                0.0 if slowest == 0.0 => f64::MAX,
                0.0 => client.start + first,
                _ => client.patience,
            };
            !client.lost && until < now && !self.is_waiting(&client.key)
        };
        self.clients.iter().find(silent).map(|client| client.key)
    }

    /// Stops waiting for a client. Updates that it already delivered are kept.
    pub(crate) fn lose(&mut self, rules: &Rules, now: f64, key: PeerKey) -> Outcome {
        let Some(client) = self.client_mut(&key) else { return Outcome::of(Branch::Gone) };
        client.lost = true;
        let group = client.group.take();
        let Some(at) = self.groups.iter().position(|one| Some(one.number) == group) else {
            return Outcome::of(Branch::Gone);
        };
        if !self.groups[at].waiting.contains(&key) {
            return Outcome::of(Branch::Waits);
        }
        self.take_out(at, &key);
        // Removing the client may have completed its group.
        match self.groups.get(at).filter(|one| Some(one.number) == group && one.waiting.is_empty()) {
            Some(_) => self.close(rules, now, at, Branch::Completes),
            None => Outcome::of(Branch::Waits),
        }
    }

    /// A client goes for good.
    pub(crate) fn leave(&mut self, rules: &Rules, now: f64, key: PeerKey) -> Outcome {
        let outcome = self.lose(rules, now, key);
        self.clients.retain(|client| client.key != key);
        outcome
    }

    /// Aggregates the remaining late updates at the end of the session.
    pub(crate) fn finish(&mut self, rules: &Rules) -> Vec<Weighted> {
        let mut rest = std::mem::take(&mut self.late);
        rest.extend(self.groups.iter_mut().flat_map(|group| std::mem::take(&mut group.updates)));
        self.aggregate(rules, rest)
    }

    /// Stops a group from waiting for a client. A group with no clients and no updates is removed.
    fn take_out(&mut self, at: usize, key: &PeerKey) {
        let group = &mut self.groups[at];
        group.waiting.retain(|waiting| waiting != key);
        if group.waiting.is_empty() && group.updates.is_empty() {
            self.groups.remove(at);
        }
    }
}
