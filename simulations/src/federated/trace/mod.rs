//! Replays traces of FedCompass's reference implementation (`fedcompass-trace/1`) with the product's
//! scheduler.
//!
//! A trace gives its clients' speeds and training targets, which determine everything else. Every
//! recorded field of an event is compared with the replayed value.

mod replay;

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::method::fedcompass::{Compat, LeastSteps, Rules, Staleness};
use serde::Deserialize;
use serde_json::Value;

use replay::Replay;

/// The one kind of trace that there is.
const SCHEMA: &str = "fedcompass-trace/1";

/// A trace.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Trace {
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

/// Why a trace cannot be replayed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TraceError {
    /// No trace.
    #[error("the file is not a FedCompass trace ({SCHEMA}): {0}")]
    Malformed(String),
    /// One with settings that the schedule does not have.
    #[error("{field} is {found}, but it must be {allowed}")]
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
    pub(crate) fn from_json(bytes: &[u8]) -> Result<Trace, TraceError> {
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
        need(names.len() == clients, "clients.id", format!("{names:?}"), "unique for each client")?;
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
    pub(crate) fn replay(&self) -> Result<Difference, TraceError> {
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
    fn compare(&mut self, location: &str, expected: &Value, found: &Value) {
        match (expected, found) {
            (Value::Object(expected), Value::Object(found)) => {
                for (name, expected) in
                    expected.iter().filter(|(name, _)| !UNCOMPARED.contains(&name.as_str()))
                {
                    self.compare(
                        &format!("{location}.{name}"),
                        expected,
                        found.get(name).unwrap_or(&Value::Null),
                    );
                }
                let more = found.keys().filter(|name| !expected.contains_key(*name));
                more.for_each(|name| self.differs(&format!("{location}.{name} is not in the trace")));
            }
            (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
                for (index, (expected, found)) in expected.iter().zip(found).enumerate() {
                    self.compare(&format!("{location}.{index}"), expected, found);
                }
            }
            // A closed group has a whole number for its times.
            (Value::Number(expected), Value::Number(found)) if found.is_f64() => {
                let names = location.split('.');
                let is_time = names.clone().any(|name| TIMES.contains(&name));
                let apart =
                    (expected.as_f64().unwrap_or(f64::NAN) - found.as_f64().unwrap_or(f64::NAN)).abs();
                let largest = if is_time { &mut self.time } else { &mut self.model };
                // NaN counts as an infinite deviation.
                *largest = if apart.is_nan() { f64::INFINITY } else { largest.max(apart) };
            }
            _ if expected == found => {}
            _ => self.differs(&format!("{location} is {expected}, not {found}")),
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

#[cfg(test)]
mod tests {
    use super::*;

    /// What the reference did with four clients, every branch of it: two of its late updates are lost, one is overwritten.
    const EXAMPLE: &[u8] = include_bytes!("../../../traces/fedcompass.json");

    /// A trace of the authors' implementation.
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
    fn other_files_and_settings_are_refused_with_a_reason() {
        let refused = |from: &str, to: &str| {
            let text = std::str::from_utf8(EXAMPLE).unwrap().replacen(from, to, 1);
            Trace::from_json(text.as_bytes()).unwrap_err().to_string()
        };
        assert!(refused("fedcompass-trace/1", "fedcompass-trace/2").contains("its schema is"));
        assert!(refused("polynomial", "exponential").contains("constant, polynomial or hinge"));
        assert!(refused("\"min_local_steps\":12", "\"min_local_steps\":0").contains("1 to max_local_steps"));
    }
}
