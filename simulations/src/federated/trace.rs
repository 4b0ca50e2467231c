//! Traces of FedCompass's reference implementation (`fedcompass-trace/1`), computed again by the product's schedule.
//!
//! A trace says how fast its clients are and what they train towards; all else follows. Whatever the trace says of an event
//! is compared with what comes of it here.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::block::Payload;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::method::fedcompass::{
    Branch, Compat, LeastSteps, Outcome, Rules, Schedule, Staleness, Weighted,
};
use serde::Deserialize;
use serde_json::{Value, json};

/// The one kind of trace that there is.
const SCHEMA: &str = "fedcompass-trace/1";

/// A trace.
#[derive(Debug, Clone, Deserialize)]
pub struct Trace {
    schema: String,
    scheduler: Scheduler,
    aggregator: Aggregator,
    /// The share of the way to its target that a client goes in a step.
    eta: f64,
    w0: Vec<f64>,
    clients: Vec<Client>,
    #[serde(default)]
    init: Value,
    events: Vec<Value>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
struct Scheduler {
    max_local_steps: u32,
    min_local_steps: u32,
    speed_momentum: f64,
    latest_time_factor: f64,
}

#[derive(Debug, Clone, Deserialize)]
struct Aggregator {
    alpha: f64,
    staleness_fn: String,
    #[serde(default)]
    staleness_fn_kwargs: BTreeMap<String, f64>,
    gradient_based: bool,
    num_clients: Option<u32>,
}

#[derive(Debug, Clone, Deserialize)]
struct Client {
    id: String,
    step_time: Vec<f64>,
    comm_time: f64,
    target: Vec<f64>,
}

/// Why a trace cannot be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TraceError {
    /// No trace.
    #[error("it is no trace of FedCompass ({SCHEMA}): {0}")]
    Malformed(String),
    /// One with settings that the schedule does not have.
    #[error("{field} is {found}, it must be {allowed}")]
    Field {
        /// Which.
        field: &'static str,
        /// What it is.
        found: String,
        /// What it may be.
        allowed: &'static str,
    },
}

/// How far a trace is from what was computed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Difference {
    /// Events compared.
    pub events: usize,
    /// Fields that are no times or parameters and differ: the first of them by event and place.
    pub unequal: usize,
    /// The first of them, in words.
    pub first: Option<String>,
    /// The largest deviation of a time, in seconds.
    pub time: f64,
    /// The largest deviation of a parameter, an update or a weight.
    pub model: f64,
}

impl Trace {
    /// Reads a trace.
    ///
    /// # Errors
    /// Other bytes, or settings that the schedule does not have.
    pub fn from_json(bytes: &[u8]) -> Result<Trace, TraceError> {
        let trace: Trace =
            serde_json::from_slice(bytes).map_err(|error| TraceError::Malformed(error.to_string()))?;
        if trace.schema != SCHEMA {
            return Err(TraceError::Malformed(format!("its schema is {:?}", trace.schema)));
        }
        let need = |holds: bool, field, found: String, allowed| match holds {
            true => Ok(()),
            false => Err(TraceError::Field { field, found, allowed }),
        };
        let clients = trace.clients.len();
        need((1..=255).contains(&clients), "clients", clients.to_string(), "a list of 1 to 255")?;
        let names: BTreeSet<&str> = trace.clients.iter().map(|client| client.id.as_str()).collect();
        need(names.len() == clients, "clients.id", format!("{names:?}"), "another for each client")?;
        for client in &trace.clients {
            let steps = !client.step_time.is_empty() && client.step_time.iter().all(|time| *time > 0.0);
            need(steps, "step_time", format!("{:?}", client.step_time), "a list of times above 0")?;
            let target = client.target.len();
            need(target == trace.w0.len(), "target", target.to_string(), "as long as w0")?;
        }
        let Scheduler { max_local_steps: most, min_local_steps: least, .. } = trace.scheduler;
        need((1..=most).contains(&least), "min_local_steps", least.to_string(), "1 to max_local_steps")?;
        trace.staleness().map(|_| trace)
    }

    fn staleness(&self) -> Result<Staleness, TraceError> {
        let Aggregator { staleness_fn, staleness_fn_kwargs, .. } = &self.aggregator;
        let number = |name, default| staleness_fn_kwargs.get(name).copied().unwrap_or(default);
        match staleness_fn.as_str() {
            "constant" => Ok(Staleness::Constant),
            "polynomial" => Ok(Staleness::Polynomial { a: number("a", 0.5) }),
            "hinge" => Ok(Staleness::Hinge { a: number("a", 10.0), b: number("b", 4.0) }),
            found => Err(TraceError::Field {
                field: "staleness_fn",
                found: found.into(),
                allowed: "constant, polynomial or hinge",
            }),
        }
    }

    fn rules(&self) -> Result<Rules, TraceError> {
        Ok(Rules {
            most_steps: self.scheduler.max_local_steps,
            least_steps: LeastSteps::Steps(self.scheduler.min_local_steps),
            momentum: self.scheduler.speed_momentum,
            latest: self.scheduler.latest_time_factor,
            alpha: self.aggregator.alpha,
            staleness: self.staleness()?,
            compat: Some(Compat { clients: self.aggregator.num_clients }),
        })
    }

    /// Computes the trace again and compares each event with what it says.
    ///
    /// # Errors
    /// Settings that the schedule does not have.
    pub fn replay(&self) -> Result<Difference, TraceError> {
        let mut replay = Replay::new(self, self.rules()?);
        let mut difference = Difference::default();
        let begun: Vec<Value> = (0..self.clients.len()).map(|at| replay.dispatch(at, 0.0)).collect();
        if let Some(expected) = self.init.get("dispatch") {
            difference.compare("init", expected, &Value::from(begun));
        }
        for (index, expected) in self.events.iter().enumerate() {
            let found = replay.next_event().unwrap_or(Value::Null);
            difference.compare(&format!("event {index}"), expected, &found);
            difference.events += 1;
        }
        Ok(difference)
    }
}

impl Difference {
    /// Compares what the trace says with what was found; what it does not say is not compared.
    fn compare(&mut self, place: &str, expected: &Value, found: &Value) {
        match (expected, found) {
            (Value::Object(expected), Value::Object(found)) => {
                for (name, expected) in
                    expected.iter().filter(|(name, _)| !UNCOMPARED.contains(&name.as_str()))
                {
                    self.compare(
                        &format!("{place}.{name}"),
                        expected,
                        found.get(name).unwrap_or(&Value::Null),
                    );
                }
                let more = found.keys().filter(|name| !expected.contains_key(*name));
                more.for_each(|name| self.differs(&format!("{place}.{name} is not in the trace")));
            }
            (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
                for (index, (expected, found)) in expected.iter().zip(found).enumerate() {
                    self.compare(&format!("{place}.{index}"), expected, found);
                }
            }
            // A closed group has a whole number for its times.
            (Value::Number(expected), Value::Number(found)) if found.is_f64() => {
                let names = place.split('.');
                let is_time = names.clone().any(|name| TIMES.contains(&name));
                let apart =
                    (expected.as_f64().unwrap_or(f64::NAN) - found.as_f64().unwrap_or(f64::NAN)).abs();
                let largest = if is_time { &mut self.time } else { &mut self.model };
                // Not a number is farther than any.
                *largest = if apart.is_nan() { f64::INFINITY } else { largest.max(apart) };
            }
            _ if expected == found => {}
            _ => self.differs(&format!("{place} is {expected}, not {found}")),
        }
    }

    fn differs(&mut self, what: &str) {
        self.unequal += 1;
        self.first.get_or_insert_with(|| what.to_owned());
    }
}

/// Fields that are times; other numbers with decimals belong to the model.
const TIMES: [&str; 6] = ["t", "will_arrive_t", "T", "T_latest", "speed", "start"];
/// The event's own number.
const UNCOMPARED: [&str; 1] = ["i"];

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Due {
    Arrive(usize),
    Timer(u32),
}

struct Replay<'a> {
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
    fn new(trace: &Trace, rules: Rules) -> Replay<'_> {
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
    fn dispatch(&mut self, client: usize, now: f64) -> Value {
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

    fn next_event(&mut self) -> Option<Value> {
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
        // Whoever never arrived is not known to the reference.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// What the reference did with four clients, every branch of it: two of its late updates are lost, one is overwritten.
    const EXAMPLE: &[u8] = include_bytes!("../../traces/fedcompass.json");

    /// F7 of the specification.
    #[test]
    fn the_references_trace_is_computed_again_to_the_last_field() {
        let found = Trace::from_json(EXAMPLE).unwrap().replay().unwrap();
        assert_eq!((found.events, found.unequal, found.first), (53, 0, None));
        assert!(found.time <= 1e-9 && found.model <= 1e-9, "{} {}", found.time, found.model);
    }

    #[test]
    fn what_differs_is_counted_and_named() {
        let other = |from: &str, to: &str| {
            let text = std::str::from_utf8(EXAMPLE).unwrap().replacen(from, to, 1);
            Trace::from_json(text.as_bytes()).unwrap().replay().unwrap()
        };
        let found = other("\"branch\":\"group_wait\"", "\"branch\":\"late_buffered\"");
        assert_eq!(found.unequal, 1);
        assert!(found.first.unwrap().starts_with("event 2.branch is \"late_buffered\", not"));
        assert!(other("\"speed_momentum\":0.7", "\"speed_momentum\":0.8").unequal > 0);
    }

    #[test]
    fn other_files_and_settings_are_refused_in_words() {
        let refused = |from: &str, to: &str| {
            let text = std::str::from_utf8(EXAMPLE).unwrap().replacen(from, to, 1);
            Trace::from_json(text.as_bytes()).unwrap_err().to_string()
        };
        assert!(refused("fedcompass-trace/1", "fedcompass-trace/2").contains("its schema is"));
        assert!(refused("polynomial", "exponential").contains("constant, polynomial or hinge"));
        assert!(refused("\"min_local_steps\":12", "\"min_local_steps\":0").contains("1 to max_local_steps"));
    }
}
