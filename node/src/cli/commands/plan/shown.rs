//! Formats a plan as JSON or as text tables.

use std::time::Duration;

use driftless_output::table;
use driftless_protocol::planner::{Circumstances, Peers, Role};
use serde_json::{Value, json};

use super::{Options, Planned};
use crate::creation::forecast;
use crate::creation::whole_job::WholeJob;
use crate::daemon::summary::unit;
use crate::terminal::output::{Output, duration};
use driftless_protocol::basics::quantity::bytes;

const ROLE_HEAD: [&str; 9] =
    ["role", "sent/round", "recv./round", "+ control", "+ control", "sent", "received", "memory", "disk"];

pub(super) fn print(planned: &Planned, options: &Options, output: Output) {
    let useful_peers = planned.settings.as_ref().and_then(|settings| settings.useful_peers());
    output.result(&object(planned, useful_peers), || text(planned, options, useful_peers));
}

/// The method as `--method` names it, or else as the manifest does.
fn method(Planned { request, settings, manifest, .. }: &Planned) -> String {
    let name = request.named.or(settings.as_ref().map(|settings| settings.method.into()));
    let in_manifest = || json!(manifest.method).as_object()?.keys().next().cloned();
    name.map(|name| name.to_string()).or_else(in_manifest).unwrap_or_default()
}

/// The roles that at least one peer has.
fn roles(around: &Circumstances) -> impl Iterator<Item = Role> {
    Role::ALL.into_iter().filter(|role| around.peers.with_role(*role) > 0)
}

fn object(planned: &Planned, useful_peers: Option<u32>) -> Value {
    let Planned { request, manifest, settings, around, plan, misfits } = planned;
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
    let (pace, settings) = (&plan.pace, settings.as_ref());
    let (speedup, job) =
        (settings.and_then(|all| all.speedup), settings.and_then(|all| WholeJob::of(all, request)));
    json!({
        "event": "plan", "method": method(planned), "parameters": plan.parameters, "steps": plan.steps,
        "batch": manifest.training.batch, "period": manifest.method.period(),
        "streams": plan.blobs.len(), "codec": manifest.method.encoding(), "blobs": plan.blobs,
        "drawn": plan.drawn, "tokens": around.tokens, "slots": plan.slots,
        "exchange_seconds": pace.exchange, "transfer_seconds": pace.transfer, "covered_seconds": pace.covered,
        "period_seconds": pace.period, "utilization": pace.utilization,
        "counted_share": plan.counted_share(&around.peers),
        "aggregation": manifest.combine.to_string(),
        "tokens_per_second": pace.tokens_per_second, "seconds": pace.seconds,
        "roles": roles(around).map(role).collect::<Value>(), "fits": misfits.is_empty(), "misfits": misfits,
        "worth": speedup.map(|speedup| speedup.machines), "extrapolated": speedup.map(|speedup| speedup.is_extrapolated),
        "useful_peers": useful_peers, "worth_with_fast_voters": settings.and_then(forecast::speedup_with_fast_voters),
        "download_seconds": job.as_ref().map(|job| job.download_seconds), "worth_with_download": job.as_ref().map(WholeJob::speedup),
        "job_seconds": job.as_ref().map(|job| job.seconds), "job_seconds_alone": job.as_ref().map(|job| job.seconds_alone),
    })
}

fn text(planned: &Planned, options: &Options, useful_peers: Option<u32>) -> String {
    let Planned { request, manifest, settings, around, plan, misfits } = planned;
    let (Peers { contributors, voters, followers }, link) = (around.peers, around.lines.contributor);
    let followers = if followers > 0 { format!(", {followers} more follow") } else { String::new() };
    let loss = options.loss.map_or(String::new(), |loss| format!(" after {:.1}% loss", 100.0 * loss));
    let (unit, pace) = (unit(manifest), &plan.pace);
    let mut lines = vec![
        format!("model     {} parameters, trained on {} {unit}", plan.parameters, around.tokens),
        format!("peers     {contributors} train, {voters} of them vote{followers}"),
        format!("links     {} up, {} down, {} ms latency{loss}", link.up, link.down, around.latency.0 / 1000),
        format!(
            "speed     {}{:.2} steps per second, with batches of {} x {} {unit}",
            if request.peers.has_speed() { "" } else { "an assumed " },
            around.steps_per_second,
            manifest.training.batch,
            manifest.model.context()
        ),
        format!(
            "method    {}, codec {}, aggregation {}",
            method(planned),
            manifest.method.encoding(),
            manifest.combine
        ),
        format!(
            "round     {} steps, {} x {} per update",
            plan.steps,
            plan.blobs.len(),
            bytes(plan.largest_blob())
        ),
        format!(
            "exchange  {}, and training can overlap {} of it",
            seconds(pace.exchange),
            seconds(pace.covered)
        ),
        format!(
            "time      {}, with {:.0}% of the compute counted",
            long(pace.seconds),
            100.0 * plan.counted_share(&around.peers)
        ),
        String::new(),
        table(1, ROLE_HEAD, roles(around).map(|role| role_row(planned, role))),
        String::new(),
    ];
    let a_day = plan.roles.voter.disk.written_a_day;
    if a_day > around.writes_per_day {
        lines.push(format!(
            "note: a voter writes {} of contributions per day, which exceeds --writes-per-day ({}); \
             snapshots will be less frequent, and more contributions will stay on disk",
            bytes(a_day),
            bytes(around.writes_per_day)
        ));
    }
    let fitting = settings.as_ref().filter(|_| misfits.is_empty());
    lines.extend(
        fitting
            .and_then(|settings| forecast::speedup(settings, request, useful_peers))
            .map(|text| text + "."),
    );
    lines.join("\n").trim_end().to_owned()
}

fn role_row(Planned { plan, .. }: &Planned, role: Role) -> [String; 9] {
    let needs = plan.roles.of(role);
    let size = |count: f64| bytes(count as u64);
    let per_round = |per_slot: f64| size(per_slot * plan.blobs.len() as f64);
    let (sent, received) = plan.total(role);
    [
        role.as_str().into(),
        per_round(needs.bytes.blobs_sent),
        per_round(needs.bytes.blobs_received),
        per_round(needs.bytes.control_sent),
        per_round(needs.bytes.control_received),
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
