//! The node's overview as Prometheus metrics.

use prometheus::{CounterVec, GaugeVec, Opts, Registry, TextEncoder};
use serde_json::Value;

/// A metric's name after `driftless_`, the JSON pointer to its value, and its help. Names that end in `_total` are counters.
type Metric = (&'static str, &'static str, &'static str);

const OF_THE_NODE: [Metric; 9] = [
    ("online", "/node/online", "Whether the node's sockets are open."),
    ("connected_peers", "/node/connected", "Peers that the node is connected to."),
    ("sent_bytes_total", "/node/bytes_sent", "Bytes sent since the process started."),
    ("received_bytes_total", "/node/bytes_received", "Bytes received since the process started."),
    ("monthly_traffic_bytes", "/usage/monthly/used", "Traffic in this calendar month."),
    ("monthly_traffic_limit_bytes", "/usage/monthly/limit", "The limit on a month's traffic."),
    ("disk_bytes", "/usage/disk/used", "The size of the data folder."),
    ("memory_bytes", "/usage/memory/used", "The node's resident memory."),
    ("cpu_ratio", "/usage/cpu/used", "The share of all cores that the node uses."),
];

const OF_A_SESSION: [Metric; 12] = [
    ("session_height", "/height", "The height of the latest certified block."),
    ("session_tokens_total", "/tokens", "Tokens that the session has counted."),
    ("session_own_tokens_total", "/own_tokens", "Tokens that this peer has contributed."),
    ("session_members", "/members", "The session's members."),
    ("session_voter", "/voter", "Whether this peer votes."),
    ("session_paused", "/paused", "Whether the user has paused the session."),
    ("session_loss", "/loss", "The recent training loss in nats."),
    ("session_validation_loss", "/validation_loss", "The latest validation loss in nats."),
    ("session_remaining_seconds", "/seconds_left", "The time until the session ends, at its recent pace."),
    ("session_tokens_per_second", "/tokens_per_second", "This peer's training speed."),
    ("session_waiting_seconds", "/wait/seconds", "How long this peer has not been training, if it is not."),
    (
        "session_written_bytes_total",
        "/disk_use/bytes_written",
        "Bytes written to disk since the session was opened.",
    ),
];

pub(super) fn text(overview: &Value) -> prometheus::Result<String> {
    let registry = Registry::new_custom(Some("driftless".into()), None)?;
    let sessions = overview["sessions"].as_array().map_or(&[][..], Vec::as_slice);
    OF_THE_NODE
        .iter()
        .try_for_each(|metric| register(&registry, metric, &[], std::slice::from_ref(overview)))?;
    OF_A_SESSION.iter().try_for_each(|metric| register(&registry, metric, &["session", "name"], sessions))?;
    TextEncoder::new().encode_to_string(&registry.gather())
}

/// Adds a sample for each object that has the value. Its `labels` are fields of that object.
fn register(
    registry: &Registry,
    (name, pointer, help): &Metric,
    labels: &[&str],
    objects: &[Value],
) -> prometheus::Result<()> {
    let samples = objects.iter().filter_map(|object| {
        let value = object.pointer(pointer)?;
        let labels: Vec<&str> =
            labels.iter().map(|label| object[label].as_str().unwrap_or_default()).collect();
        Some((labels, value.as_f64().or(value.as_bool().map(f64::from))?))
    });
    if name.ends_with("_total") {
        let counters = CounterVec::new(Opts::new(*name, *help), labels)?;
        samples.for_each(|(labels, value)| counters.with_label_values(&labels).inc_by(value));
        registry.register(Box::new(counters))
    } else {
        let gauges = GaugeVec::new(Opts::new(*name, *help), labels)?;
        samples.for_each(|(labels, value)| gauges.with_label_values(&labels).set(value));
        registry.register(Box::new(gauges))
    }
}
