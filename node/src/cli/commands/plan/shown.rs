//! Formats a plan as JSON or as text tables.

use std::time::Duration;

use driftless_output::table;
use driftless_protocol::planner::{Circumstances, Peers, Role, measured_loss};
use serde_json::{Value, json};

use super::{Options, Planned};
use crate::terminal::output::duration;
use driftless_protocol::basics::quantity::bytes;

const ROLE_HEAD: [&str; 10] = [
    "method",
    "role",
    "sent/round",
    "recv./round",
    "+ control",
    "+ control",
    "sent",
    "received",
    "memory",
    "disk",
];

/// The roles that at least one peer has.
fn roles(around: &Circumstances) -> impl Iterator<Item = Role> {
    Role::ALL.into_iter().filter(|role| around.peers.with_role(*role) > 0)
}

pub(super) fn object(planned: &Planned) -> Value {
    let Planned { name, manifest, around, plan, misfits } = planned;
    let role = |role: Role| {
        let needs = plan.roles.of(role);
        let (sent, received) = plan.total(role);
        let items = |items: &[(&str, u64)]| -> Value {
            items.iter().map(|(k, v)| ((*k).to_owned(), json!(v))).collect()
        };
        let value = json!({
            "count": around.peers.with_role(role),
            "per_slot": {
                "blobs_sent": needs.bytes.blobs_sent, "blobs_received": needs.bytes.blobs_received,
                "control_sent": needs.bytes.control_sent, "control_received": needs.bytes.control_received,
            },
            "to_budget": {"sent": sent, "received": received},
            "memory": {
                "total": needs.memory.total(), "held": items(&needs.memory.held),
                "passing": items(&needs.memory.passing),
            },
            "disk": {
                "total": needs.disk.total(), "snapshots": needs.disk.snapshots, "blobs": needs.disk.blobs,
                "chain": needs.disk.chain, "checkpoints": needs.disk.checkpoints,
                "contributions_written_a_day": needs.disk.written_a_day,
            },
        });
        (role.as_str().to_owned(), value)
    };
    let pace = &plan.pace;
    json!({
        "event": "plan", "method": name.as_str(), "parameters": plan.parameters, "steps": plan.steps,
        "streams": plan.blobs.len(), "codec": manifest.method.encoding(), "blobs": plan.blobs,
        "drawn": plan.drawn, "tokens": around.tokens, "slots": plan.slots,
        "exchange_seconds": pace.exchange, "transfer_seconds": pace.transfer, "covered_seconds": pace.covered,
        "period_seconds": pace.period, "utilization": pace.utilization,
        "counted_share": plan.counted_share(&around.peers),
        "aggregation": manifest.combine.to_string(),
        "tokens_per_second": pace.tokens_per_second, "seconds": pace.seconds,
        "measured_loss": measured_loss(name.as_str()), "roles": roles(around).map(role).collect::<Value>(),
        "fits": misfits.is_empty(), "misfits": misfits,
    })
}

pub(super) fn text(options: &Options, planned: &[Planned]) -> String {
    let around = &planned[0].around;
    let Peers { contributors, voters, followers } = around.peers;
    let counts = || planned.iter().map(|one| one.around.peers.voters);
    let (fewest, most) = (counts().fold(voters, u32::min), counts().fold(voters, u32::max));
    let voters = if fewest == most { most.to_string() } else { format!("{fewest} to {most}") };
    let training = &planned[0].manifest.training;
    let followers = if followers > 0 { format!(", {followers} more follow") } else { String::new() };
    // The losses were measured with this model.
    let has_loss = options.model == "gpt:tiny";
    let loss = if has_loss { "loss" } else { "" };
    let head = ["method", "H", "streams", "update", "mean", "exchange", "overlap", "counted", "time", loss];
    let role_rows =
        planned.iter().flat_map(|planned| roles(&planned.around).map(|role| role_row(planned, role)));
    let mut lines = vec![
        format!(
            "{}, {} parameters, {} tokens; {contributors} peers train, {voters} of them vote{followers}",
            options.model, planned[0].plan.parameters, around.tokens
        ),
        format!(
            "{} up, {} down, {} ms latency{}; {} steps per second, batches of {} x {} tokens",
            options.up,
            options.down,
            options.latency,
            options.loss.map_or(String::new(), |loss| format!(", {:.1}% loss", 100.0 * loss)),
            around.steps_per_second,
            training.batch,
            planned[0].manifest.model.context()
        ),
        String::new(),
        table(1, head, planned.iter().map(|planned| row(planned, &around.peers, has_loss))),
        String::new(),
        table(2, ROLE_HEAD, role_rows),
        String::new(),
    ];
    for Planned { name, plan, .. } in planned {
        let a_day = plan.roles.voter.disk.written_a_day;
        if a_day > around.writes_per_day {
            lines.push(format!(
                "note: {name} writes {} of contributions per day, which exceeds --writes-per-day ({}); \
                 snapshots will be less frequent, and more contributions will stay on disk",
                bytes(a_day),
                bytes(around.writes_per_day)
            ));
        }
    }
    for Planned { name, misfits, .. } in planned.iter().filter(|planned| !planned.misfits.is_empty()) {
        lines.push(format!("{name} does not fit: {}.", misfits.join("; ")));
    }
    lines.join("\n").trim_end().to_owned() + "\n"
}

fn row(planned: &Planned, peers: &Peers, has_loss: bool) -> [String; 10] {
    let Planned { name, manifest, plan, .. } = planned;
    let pace = &plan.pace;
    let loss = measured_loss(name.as_str()).map_or("-".into(), |loss| format!("{loss:.2}"));
    [
        name.as_str().into(),
        plan.steps.to_string(),
        plan.blobs.len().to_string(),
        bytes(plan.largest_blob()),
        if manifest.combine.encoding().is_some() { "encoded" } else { "exact" }.into(),
        seconds(pace.exchange),
        seconds(pace.covered),
        format!("{:.1}%", 100.0 * plan.counted_share(peers)),
        long(pace.seconds),
        if has_loss { loss } else { String::new() },
    ]
}

fn role_row(planned: &Planned, role: Role) -> [String; 10] {
    let Planned { name, plan, .. } = planned;
    let needs = plan.roles.of(role);
    let size = |count: f64| bytes(count as u64);
    let (sent, received) = plan.total(role);
    [
        name.as_str().into(),
        role.as_str().into(),
        size(needs.bytes.blobs_sent),
        size(needs.bytes.blobs_received),
        size(needs.bytes.control_sent),
        size(needs.bytes.control_received),
        size(sent),
        size(received),
        bytes(needs.memory.total()),
        bytes(needs.disk.total()),
    ]
}

/// Formats a duration with a suitable unit.
fn seconds(seconds: f64) -> String {
    match seconds {
        ..1.0 => format!("{:.0} ms", seconds * 1e3),
        1.0..100.0 => format!("{seconds:.1} s"),
        _ => long(seconds),
    }
}

/// Formats a duration of minutes or longer.
fn long(seconds: f64) -> String {
    match seconds {
        ..259_200.0 => duration(Duration::from_secs_f64(seconds.max(0.0))),
        ..63_072_000.0 => format!("{:.1} days", seconds / 86_400.0),
        _ => format!("{:.1} years", seconds / 31_557_600.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_as_long_as_they_have_to_be() {
        assert_eq!([seconds(0.0254), seconds(7.04), seconds(330.0)], ["25 ms", "7.0 s", "5 min 30 s"]);
        assert_eq!([long(864_000.0), long(315_576_000.0)], ["10.0 days", "10.0 years"]);
    }
}
