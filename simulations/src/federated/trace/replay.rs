//! Drives the product's FedCompass scheduler through a trace's events.

use std::collections::BTreeMap;

use driftless_protocol::agreed::block::Payload;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::method::fedcompass::{Branch, Outcome, Rules, Schedule, Weighted};
use serde_json::{Value, json};

use super::{Client, Trace};

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Due {
    Arrive(usize),
    Timer(u32),
}

pub(super) struct Replay<'a> {
    trace: &'a Trace,
    rules: Rules,
    schedule: Schedule,
    w: Vec<f64>,
    /// By client: the parameters that it received, and its rounds so far.
    received: Vec<(Vec<f64>, usize)>,
    /// What each client's updates are, by their number.
    updates: BTreeMap<(PeerKey, u32), Vec<f64>>,
    /// When, whether it is a timer, and in which order it was planned.
    queue: Vec<(f64, bool, usize, Due)>,
    planned: usize,
}

fn key(client: usize) -> PeerKey {
    PeerKey([client as u8; 32])
}

impl Replay<'_> {
    pub(super) fn new(trace: &Trace, rules: Rules) -> Replay<'_> {
        let mut schedule = Schedule::default();
        (0..trace.clients.len()).for_each(|client| schedule.join(&rules, 0.0, key(client), 1));
        Replay {
            rules,
            schedule,
            w: trace.w0.clone(),
            received: vec![(trace.w0.clone(), 0); trace.clients.len()],
            updates: BTreeMap::new(),
            queue: Vec::new(),
            planned: 0,
            trace,
        }
    }

    fn name(&self, key: &PeerKey) -> &str {
        &self.trace.clients[usize::from(key.0[0])].id
    }

    fn names<'a>(&self, keys: impl IntoIterator<Item = &'a PeerKey>) -> Vec<&str> {
        keys.into_iter().map(|key| self.name(key)).collect()
    }

    fn plan(&mut self, at: f64, due: Due) {
        self.queue.push((at, matches!(due, Due::Timer(_)), self.planned, due));
        self.planned += 1;
    }

    /// The parameters leave for a client, which will be back with its update.
    pub(super) fn dispatch(&mut self, client: usize, now: f64) -> Value {
        let Client { step_time, comm_time, .. } = &self.trace.clients[client];
        let assigned = self.schedule.client(&key(client)).expect("it joined");
        let (steps, group) = (assigned.steps, assigned.group);
        let round = self.received[client].1;
        let back = now + f64::from(steps) * step_time[round % step_time.len()] + comm_time;
        self.received[client].0.clone_from(&self.w);
        self.plan(back, Due::Arrive(client));
        json!({"client": self.name(&key(client)), "t": now, "local_steps": steps, "group": group,
            "will_arrive_t": back})
    }

    pub(super) fn next_event(&mut self) -> Option<Value> {
        let order = |one: &(f64, bool, usize, Due), other: &(f64, bool, usize, Due)| {
            one.0.total_cmp(&other.0).then((one.1, one.2).cmp(&(other.1, other.2)))
        };
        let next =
            (0..self.queue.len()).min_by(|one, other| order(&self.queue[*one], &self.queue[*other]))?;
        let (now, _, _, due) = self.queue.remove(next);
        let groups = self.schedule.next_group;
        let (mut event, outcome, single) = match due {
            Due::Arrive(client) => self.arrive(now, client),
            Due::Timer(group) => {
                let outcome = self.schedule.time_out(&self.rules, now, group);
                (json!({"type": "timer", "group": group}), outcome, false)
            }
        };
        let aggregated = match outcome.aggregated.as_slice() {
            [] => Vec::new(),
            entries => vec![self.aggregate(entries, single)],
        };
        let dispatched = outcome.dispatched.iter();
        let dispatched: Vec<Value> =
            dispatched.map(|client| self.dispatch(usize::from(client.0[0]), now)).collect();
        for group in groups..self.schedule.next_group {
            let latest = self.schedule.groups.iter().find(|one| one.number == group).map(|one| one.latest);
            self.plan(latest.expect("it was opened just now"), Due::Timer(group));
        }
        let more = json!({"t": now, "branch": branch(&outcome), "aggregate": aggregated,
            "dispatch": dispatched, "state": self.state()});
        if let (Value::Object(event), Value::Object(more)) = (&mut event, more) {
            event.extend(more);
        }
        Some(event)
    }

    fn arrive(&mut self, now: f64, client: usize) -> (Value, Outcome, bool) {
        let assigned = self.schedule.client(&key(client)).expect("it joined").clone();
        let (from, round) = &mut self.received[client];
        let rest = power(1.0 - self.trace.eta, assigned.steps);
        let local = from.iter().zip(&self.trace.clients[client].target).map(|(w, b)| b + rest * (w - b));
        let update: Vec<f64> = match self.trace.aggregator.gradient_based {
            true => local.zip(from.iter()).map(|(local, from)| from - local).collect(),
            false => local.collect(),
        };
        let event = json!({"type": "arrive", "client": self.trace.clients[client].id, "round": round,
            "steps_done": assigned.steps, "payload": update, "arrived_group": assigned.group});
        *round += 1;
        self.updates.insert((key(client), assigned.next_update), update);
        let outcome = self.schedule.arrive(&self.rules, now, key(client), Payload::Inline(Vec::new()));
        let single = outcome.branch == Branch::First;
        (event, outcome, single)
    }

    fn aggregate(&mut self, entries: &[Weighted], single: bool) -> Value {
        let update = |entry: &Weighted| &self.updates[&(entry.update.client, entry.update.number)];
        if !self.trace.aggregator.gradient_based {
            let rest = 1.0 - entries.iter().map(|entry| entry.rate).sum::<f64>();
            self.w.iter_mut().for_each(|w| *w *= rest);
        }
        let sign = if self.trace.aggregator.gradient_based { -1.0 } else { 1.0 };
        for entry in entries {
            self.w.iter_mut().zip(update(entry)).for_each(|(w, u)| *w += sign * u * entry.rate);
        }
        let by_client = |value: fn(&Weighted) -> Value| -> Value {
            entries.iter().map(|entry| (self.name(&entry.update.client).to_owned(), value(entry))).collect()
        };
        json!({"mode": if single { "single" } else { "group" },
            "order": self.names(entries.iter().map(|entry| &entry.update.client)),
            "staleness": by_client(|entry| entry.staleness.into()),
            "local_steps": by_client(|entry| entry.update.steps.into()),
            "alpha_t": by_client(|entry| entry.rate.into()), "global_after": self.w})
    }

    fn state(&self) -> Value {
        let groups: Value = self.schedule.groups.iter().map(|group| {
            let state = json!({"clients": self.names(&group.waiting), "arrived": self.names(&group.arrived),
                "T": group.expected, "T_latest": group.latest});
            (group.number.to_string(), state)
        }).collect();
        // The reference does not know a client before its first update.
        let known = self.schedule.clients.iter().filter(|client| client.pace > 0.0);
        let clients: Value = known
            .map(|client| {
                let state = json!({"speed": client.pace, "Q": client.steps, "group": client.group,
                "start": client.start, "ts": client.base});
                (self.name(&client.key).to_owned(), state)
            })
            .collect();
        let waiting = self.schedule.groups.iter().flat_map(|group| &group.updates);
        json!({"global_timestamp": self.schedule.version, "num_global_epochs": self.schedule.counted,
            "group_counter": self.schedule.next_group, "groups": groups, "clients": clients,
            "general_buffer": self.names(self.schedule.late.iter().map(|update| &update.client)),
            "waiting": self.names(waiting.map(|update| &update.client))})
    }
}

fn power(base: f64, steps: u32) -> f64 {
    base.powi(i32::try_from(steps).unwrap_or(i32::MAX))
}

fn branch(outcome: &Outcome) -> &'static str {
    match outcome.branch {
        Branch::First => "first_single",
        Branch::Waits => "group_wait",
        Branch::Completes => "group_completes",
        Branch::Late => "late_buffered",
        Branch::TimedOut => "timer_aggregate",
        Branch::Nothing => "timer_no_arrivals",
        Branch::Gone => "timer_stale",
    }
}
