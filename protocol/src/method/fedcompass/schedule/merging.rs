//! Decides which updates a group merges when it closes, and their weights.

use std::collections::BTreeMap;

use super::{Branch, Outcome, Schedule, Update, Weighted};
use crate::basics::identity::PeerKey;
use crate::method::fedcompass::{Compat, Rules};

impl Schedule {
    pub(super) fn keep_late(&mut self, rules: &Rules, update: Update) {
        if rules.compat.is_some() {
            self.counted += 1;
            if let Some(earlier) = self.late.iter_mut().find(|earlier| earlier.client == update.client) {
                *earlier = update;
                return;
            }
        }
        self.late.push(update);
    }

    /// Aggregates a group's updates, together with those that were too late for other groups.
    pub(super) fn close(&mut self, rules: &Rules, now: f64, at: usize, branch: Branch) -> Outcome {
        let group = &mut self.groups[at];
        (group.expected, group.latest, group.timed_out) = (0.0, 0.0, true);
        let updates = std::mem::take(&mut group.updates);
        let mut arrived: Vec<PeerKey> = updates.iter().map(|update| update.client).collect();
        let mut all = std::mem::take(&mut self.late);
        for update in updates {
            let same = all.iter_mut().find(|late| rules.compat.is_some() && late.client == update.client);
            match same {
                Some(late) => *late = update,
                None => all.push(update),
            }
        }
        let aggregated = self.aggregate(rules, all);
        if self.groups[at].waiting.is_empty() {
            self.groups.remove(at);
        }
        // A client that left after delivering gets no new assignment.
        arrived.retain(|key| self.index_of(key).is_some());
        arrived.sort_by(|one, other| self.pace(one).total_cmp(&self.pace(other)));
        arrived.iter().for_each(|key| self.assign(rules, now, *key));
        Outcome { branch, aggregated, dispatched: arrived }
    }

    pub(super) fn pace(&self, key: &PeerKey) -> f64 {
        self.client(key).map_or(0.0, |client| client.pace)
    }

    pub(super) fn aggregate(&mut self, rules: &Rules, updates: Vec<Update>) -> Vec<Weighted> {
        if updates.is_empty() {
            return Vec::new();
        }
        let weigh = |update: Update| {
            let staleness = self.version - update.base;
            let rate = rules.alpha * rules.staleness.weight(staleness) * self.share(rules, &update.client);
            Weighted { update, staleness, rate }
        };
        let mut weighted: Vec<Weighted> = updates.into_iter().map(weigh).collect();
        // Shares computed before and after a client left may add up to more than 1. Late updates count
        // as separate steps.
        let mut clients: BTreeMap<PeerKey, f64> = BTreeMap::new();
        for Weighted { update, rate, .. } in &weighted {
            let largest = clients.entry(update.client).or_default();
            *largest = largest.max(*rate);
        }
        let sum: f64 = clients.values().sum();
        if sum > 1.0 && rules.compat.is_none() {
            weighted.iter_mut().for_each(|one| one.rate /= sum);
        }
        self.version += 1;
        self.counted += weighted.len() as u64;
        weighted
    }

    /// A client's share of the total weight of the active clients. Clients whose weight is unknown count
    /// with the mean of the others.
    fn share(&self, rules: &Rules, key: &PeerKey) -> f64 {
        if let Some(Compat { clients }) = rules.compat {
            return clients.map_or(1.0, |clients| 1.0 / f64::from(clients));
        }
        let active = || self.clients.iter().filter(|client| !client.lost || client.key == *key);
        let known = active().filter(|client| client.weight > 0);
        let (count, sum) =
            known.fold((0, 0), |(count, sum), client| (count + 1, sum + u64::from(client.weight)));
        let own = self.client(key).map_or(0, |client| client.weight);
        match (own, count) {
            // A client that left after delivering, or reported no weight, gets an equal share.
            (0, _) | (_, 0) => 1.0 / active().count().max(1) as f64,
            _ => f64::from(own) / (sum as f64 / f64::from(count) * active().count() as f64),
        }
    }
}
