//! Who trains how many steps: a fold over what reached the coordinator, and when.
//!
//! Clients are given so many steps that a group of them arrives together. A group closes when all of it is there or its
//! latest time has passed; then its updates move the parameters, and its members are assigned anew. What comes later
//! moves them with the next group that closes.
//!
//! All times are seconds. The caller sees to it that time never goes back, and that what [`Schedule::due`] names comes first.

mod groups;
mod merging;

use bincode::{Decode, Encode};

use super::Rules;
use crate::basics::identity::PeerKey;
use crate::method::payload::Payload;

/// What keeps (now + Q s - now) / s, which is less than Q as often as not, from losing a step.
const ROUNDING: f64 = 1e-9;
/// A machine is no faster than this, in seconds for a step.
const FASTEST: f64 = 1e-9;
/// A client is given up when it is late by so many times what its steps take.
const PATIENCE: f64 = 3.0;
/// And one of which nothing is known after as many times as the slowest takes for the most steps.
const FIRST_PATIENCE: f64 = 8.0;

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
    /// What came too late for its group.
    pub late: Vec<Update>,
}

impl Eq for Schedule {}

/// One that trains.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct Client {
    /// Its key.
    pub key: PeerKey,
    /// What its updates weigh among the others'; 0 before it is known.
    pub weight: u32,
    /// Seconds for a step, smoothed, the way of its updates included; 0 before its first update.
    pub pace: f64,
    /// Seconds for a step by its own clock; 0 if it did not say.
    pub step: f64,
    /// Steps that it was given.
    pub steps: u32,
    /// When.
    pub start: f64,
    /// The aggregations behind the parameters that it trains from.
    pub base: u64,
    /// The group with which it is to arrive.
    pub group: Option<u32>,
    /// The number of its next update: whoever comes back uses none a second time.
    pub next_update: u32,
    /// When it is given up, once its pace is known.
    pub patience: f64,
    /// Whether it is: it counts again when it delivers.
    pub lost: bool,
}

/// Clients that are to arrive together.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct Group {
    /// Its number.
    pub number: u32,
    /// Who still trains.
    pub waiting: Vec<PeerKey>,
    /// Who arrived, in order.
    pub arrived: Vec<PeerKey>,
    /// What they brought; empty once the group is closed.
    pub updates: Vec<Update>,
    /// When all are expected; 0 once it is closed.
    pub expected: f64,
    /// When nobody is waited for any more; 0 once it is closed.
    pub latest: f64,
    /// Whether that time has passed.
    pub timed_out: bool,
}

/// What a client brought.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Update {
    /// Who.
    pub client: PeerKey,
    /// Which of its updates.
    pub number: u32,
    /// The aggregations behind the parameters that it was trained from.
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
    /// What it is multiplied by.
    pub rate: f64,
}

/// What an input led to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Branch {
    /// A first update counts alone.
    First,
    /// Others of its group are awaited.
    Waits,
    /// It was the last of its group.
    Completes,
    /// Its group did not wait for it.
    Late,
    /// A group ran out of time, and something of it was there.
    TimedOut,
    /// Or nothing was.
    Nothing,
    /// The group is not there any more.
    Gone,
}

/// What became of an input.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    /// What it was.
    pub branch: Branch,
    /// What moves the parameters now, in this order.
    pub aggregated: Vec<Weighted>,
    /// Who was given steps, in this order; they train from the parameters after that.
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
    pub fn is_waiting(&self, key: &PeerKey) -> bool {
        self.groups.iter().any(|group| group.updates.iter().any(|update| update.client == *key))
    }

    /// Updates that did not move the parameters yet.
    pub fn pending(&self) -> impl Iterator<Item = &Update> {
        self.late.iter().chain(self.groups.iter().flat_map(|group| &group.updates))
    }

    /// A client comes, and trains as many steps as there may be: nothing is known of its pace.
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

    /// Tells what a client's updates weigh, and how long it says that its steps take.
    pub fn describe(&mut self, key: &PeerKey, weight: u32, step: f64) {
        self.client_mut(key).into_iter().for_each(|client| (client.weight, client.step) = (weight, step));
    }

    /// Clients receive the parameters as they are now.
    pub fn give(&mut self, keys: &[PeerKey]) {
        let version = self.version;
        keys.iter().for_each(|key| {
            self.client_mut(key).into_iter().for_each(|client| client.base = version);
        });
    }

    /// A client delivers what it trained. (One that is not known changes nothing.)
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

    /// The latest arrival of a group has passed.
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
    pub fn silent(&self, rules: &Rules, now: f64) -> Option<PeerKey> {
        let slowest = self.clients.iter().map(|client| client.pace).fold(0.0, f64::max);
        let first = FIRST_PATIENCE * f64::from(rules.most_steps) * slowest;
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

    /// Nobody waits for a client any more; what it delivered stays.
    pub fn lose(&mut self, rules: &Rules, now: f64, key: PeerKey) -> Outcome {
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
        // What was taken out last may have left a group that is complete.
        match self.groups.get(at).filter(|one| Some(one.number) == group && one.waiting.is_empty()) {
            Some(_) => self.close(rules, now, at, Branch::Completes),
            None => Outcome::of(Branch::Waits),
        }
    }

    /// A client goes for good.
    pub fn leave(&mut self, rules: &Rules, now: f64, key: PeerKey) -> Outcome {
        let outcome = self.lose(rules, now, key);
        self.clients.retain(|client| client.key != key);
        outcome
    }

    /// What came too late for all groups moves the parameters in the end.
    pub fn finish(&mut self, rules: &Rules) -> Vec<Weighted> {
        let mut rest = std::mem::take(&mut self.late);
        rest.extend(self.groups.iter_mut().flat_map(|group| std::mem::take(&mut group.updates)));
        self.aggregate(rules, rest)
    }

    /// Takes a client out of those that a group waits for. A group that waits for nobody and has nothing is gone.
    fn take_out(&mut self, at: usize, key: &PeerKey) {
        let group = &mut self.groups[at];
        group.waiting.retain(|waiting| waiting != key);
        if group.waiting.is_empty() && group.updates.is_empty() {
            self.groups.remove(at);
        }
    }
}
