//! The session that `new` creates without `--method`, and its estimate.

use std::time::Duration;

use driftless_presets::settings::Settings;
use driftless_protocol::planner::{Limits, Misfit, Role, misfits, plan};
use serde_json::{Value, json};

use crate::creation::forecast;
use crate::creation::request::Request;
use crate::creation::whole_job::WholeJob;
use crate::terminal::output::{Output, duration};
use driftless_protocol::basics::quantity::bytes;

/// Prints what `new` chooses, unless that exceeds the peers' memory or disk. Returns it as JSON.
pub(super) fn print_default(
    chosen: &Settings,
    request: &Request,
    limits: Limits,
    output: Output,
) -> Option<Value> {
    let Settings { manifest, method, around, speedup, .. } = chosen;
    let plan = plan(manifest, around);
    let is_of_limits = |misfit: &Misfit| matches!(misfit, Misfit::Memory { .. } | Misfit::Disk { .. });
    if misfits(manifest, around, limits, &plan).iter().any(is_of_limits) {
        return None;
    }
    let (share, useful_peers, (sent, received)) =
        (plan.counted_share(&around.peers), chosen.useful_peers(), plan.total(Role::Voter));
    output.text(&format!(
        "For these peers and links, `driftless new` chooses {method} with codec {} and aggregation {}, for {} voters, which counts {:.0}% of their \
         compute. At {:.2} steps per second it takes {}, in which a voter sends {} and receives {}.{}",
        manifest.method.encoding(),
        manifest.combine,
        around.peers.voters,
        100.0 * share,
        around.steps_per_second,
        duration(Duration::from_secs(plan.pace.seconds.ceil() as u64)),
        bytes(sent as u64),
        bytes(received as u64),
        forecast::speedup(chosen, request, useful_peers).map_or(String::new(), |text| format!(" {text}.")),
    ));
    let job = WholeJob::of(chosen, request);
    Some(json!({
        "method": method.as_str(), "batch": manifest.training.batch, "period": manifest.method.period(),
        "fragments": manifest.method.fragments(), "codec": manifest.method.encoding(), "aggregation": manifest.combine.to_string(),
        "counted_share": share, "seconds": plan.pace.seconds, "sent": sent, "received": received,
        "rounds": speedup.map_or(plan.slots / plan.blobs.len() as f64, |speedup| speedup.rounds),
        "worth": speedup.map(|speedup| speedup.machines), "extrapolated": speedup.map(|speedup| speedup.is_extrapolated), "useful_peers": useful_peers,
        "voters": around.peers.voters, "contributors": plan.drawn, "worth_with_fast_voters": forecast::speedup_with_fast_voters(chosen),
        "download_seconds": job.as_ref().map(|job| job.download_seconds), "worth_with_download": job.as_ref().map(WholeJob::speedup),
        "job_seconds": job.as_ref().map(|job| job.seconds), "job_seconds_alone": job.as_ref().map(|job| job.seconds_alone),
    }))
}
