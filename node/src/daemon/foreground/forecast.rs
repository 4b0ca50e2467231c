//! Predicts from the time of the first steps how long a session takes, what a member uploads, and whether a period fits its deadline.

use std::time::Duration;

use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::Span;
use driftless_protocol::planner::{Role, ShortenedPeriod, plan};

use crate::creation::outlook::keep_details;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::store::Folder;
use driftless_runtime::text::duration;

/// What can be said about a new session once its speed is known.
#[derive(Debug)]
pub(crate) struct Forecast {
    manifest: Manifest,
    peers: ExpectedPeers,
    work: Work,
}

impl Forecast {
    pub(crate) fn new(manifest: &Manifest, peers: ExpectedPeers) -> Forecast {
        Forecast { manifest: manifest.clone(), peers, work: Work::new(manifest, peers.count()) }
    }

    /// Prints a warning if this measured speed calls for one, and adds the forecast to the session's details.
    pub(super) fn report(&self, steps_per_second: f64, folder: &Folder, output: Output) {
        let step = Span((1e6 / steps_per_second) as u64);
        let warning = ShortenedPeriod::of(&self.manifest, step).map(|shortened| {
            format!(
                "warning: at this peer's speed, {shortened}. Training continues; to get full periods, create the \
                 session with a lower --period, or raise the deadline in a manifest file"
            )
        });
        // The steps of sites do not add up, and those of a one-byte method wait for the network.
        let is_predictable = !self.manifest.data.is_private() && !self.manifest.method.is_lockstep();
        if is_predictable {
            let details = [self.work.text(steps_per_second), self.upload(steps_per_second)];
            keep_details(&folder.session(self.manifest.id()), &details, output);
        }
        warning.iter().for_each(|text| output.note(text));
    }

    fn upload(&self, steps_per_second: f64) -> String {
        let (manifest, mut expected) = (&self.manifest, self.peers);
        expected.steps_per_second = Some(steps_per_second);
        let around = expected.circumstances(manifest);
        let plan = plan(manifest, &around);
        let role =
            if around.peers.contributors > around.peers.voters { Role::Contributor } else { Role::Voter };
        let (sent, peers) = (plan.total(role).0, self.work.peers);
        let (daily, all) = (bytes((sent / plan.pace.seconds * 86_400.0) as u64), bytes(sent as u64));
        let in_all = if self.work.ends { format!(", and {all} until the end") } else { String::new() };
        format!("note: with {peers} such peers, each uploads about {daily} a day{in_all}")
    }
}

/// The work that a session has ahead.
#[derive(Debug)]
struct Work {
    steps: u64,
    /// Whether the session ends after these steps. Otherwise only its learning rate schedule does.
    ends: bool,
    peers: u32,
}

impl Work {
    fn new(manifest: &Manifest, peers: u32) -> Work {
        let tokens = manifest.stop_at.unwrap_or(manifest.training.budget_tokens);
        let left = tokens.saturating_sub(manifest.origin.progress().tokens);
        let per_step = u64::from(manifest.training.batch) * u64::from(manifest.model.context());
        Work { steps: left.div_ceil(per_step.max(1)), ends: manifest.stop_at.is_some(), peers }
    }

    fn text(&self, steps_per_second: f64) -> String {
        let Work { steps, ends, peers } = *self;
        let time = |peers: u32| {
            let seconds = (steps as f64 / steps_per_second / f64::from(peers)).ceil();
            duration(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
        };
        let what = if ends { "session" } else { "learning rate schedule" };
        let together = if peers > 1 {
            format!(", or {} with {peers} such peers, who end at a higher loss", time(peers))
        } else {
            String::new()
        };
        format!(
            "note: measured {:.3} seconds per step; the {steps} steps of the {what} take about {} alone{together}",
            1.0 / steps_per_second,
            time(1)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_is_the_steps_times_their_time_shared_among_the_peers() {
        assert_eq!(
            Work { steps: 300, ends: true, peers: 4 }.text(0.5),
            "note: measured 2.000 seconds per step; the 300 steps of the session take about 10 min 00 s alone, or \
             2 min 30 s with 4 such peers, who end at a higher loss"
        );
    }
}
