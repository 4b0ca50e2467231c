//! The node and its sessions as JSON, for `status`, the dashboard and the metrics.

use std::time::Duration;

use driftless_protocol::PeerKey;
use serde_json::{Value, json};

use super::Foreground;
use super::hosted::Hosted;
use super::trend::TREND;
use crate::daemon::standing::Standing;
use crate::daemon::summary::model_commands;
use driftless_network::bandwidth::Rate;
use driftless_runtime::engine::gpu_driver;
use driftless_runtime::privacy::OwnNoise;
use driftless_runtime::session::left_out::LeftOut;
use driftless_runtime::session::wait::dependence;
use driftless_runtime::store::states;

impl Hosted {
    /// The tokens that a peer has contributed, and their fraction of all.
    pub(super) fn share_of(&self, peer: PeerKey) -> (u64, f64) {
        let Some(running) = &self.running else { return (0, 0.0) };
        let credit = &running.control.roster().credit;
        let tokens = credit.totals.get(&peer).map_or(0, |total| total.tokens);
        (tokens, tokens as f64 / credit.tokens().max(1) as f64)
    }

    pub(super) fn is_paused_by_owner(&self) -> bool {
        self.running
            .iter()
            .any(|running| running.control.roster().head.iter().any(|(_, control)| control.is_paused()))
    }

    /// The number of the owner's changes so far.
    pub(super) fn change_count(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.control.roster().changes().len())
    }

    pub(super) fn time_left(&self) -> Option<Duration> {
        self.pace.time_left(self.stop_at()?).filter(|_| !self.is_finished())
    }

    pub(super) fn validation_loss(&self) -> Option<f64> {
        self.summary.result.map(|result| result.loss)
    }

    fn own_noise(&self) -> OwnNoise {
        OwnNoise::of(&self.folder, &self.manifest)
    }

    /// Follows rollbacks, adds a measurement, and stores the result. Returns a new warning.
    pub(super) fn update_trend(&mut self, loss: Option<f64>) -> Option<String> {
        let rollbacks = self
            .running
            .as_ref()?
            .control
            .roster()
            .changes()
            .iter()
            .filter_map(|(_, change)| change.rollback())
            .count();
        self.trend.follow(rollbacks);
        let noise = self.own_noise();
        let warning =
            loss.and_then(|loss| self.trend.add(loss, self.manifest.features().early_stopping, noise));
        if let Err(error) = TREND.write(&self.folder, &self.trend) {
            tracing::debug!(%error, "cannot store the trend of the validation loss");
        }
        warning
    }

    fn left_out(&self) -> Vec<LeftOut> {
        let Some(running) = &self.running else { return Vec::new() };
        let roster = running.control.roster();
        roster
            .head
            .iter()
            .flat_map(|(charter, control)| LeftOut::all(charter, control, &roster.credit))
            .collect()
    }
}

impl Foreground {
    /// The object of `status --json`.
    pub(super) fn status_object(&self, hosted: &Hosted) -> Value {
        let mut object = self.activity(hosted);
        // A folder of an earlier release has none until its session runs.
        object["summary"] =
            json!((!hosted.summary.peers.is_empty()).then(|| hosted.summary.without_curves()));
        let has_model = !hosted.is_live() && hosted.summary.tokens > 0;
        let after_stop = || has_model.then(|| model_commands(self.node.folder(), &hosted.manifest));
        object["commands"] = json!(hosted.recording.commands.clone().or_else(after_stop));
        object["paused"] = hosted.pause.is_some().into();
        object["failure"] =
            hosted.outcome.as_ref().and_then(|outcome| Some(outcome.as_ref().err()?.to_string())).into();
        object["gpu_warning"] = gpu_driver::fallback_warning().into();
        object
    }

    /// What a session is doing now.
    fn activity(&self, hosted: &Hosted) -> Value {
        let Some(status) = hosted.status() else {
            let wait = hosted.held().filter(|_| hosted.is_offline());
            return json!({ "session": hosted.id, "name": hosted.name(), "state": hosted.state(), "wait": wait, "ended": !hosted.is_live() });
        };
        let (core, (own_tokens, own_share)) = (&status.status, hosted.share_of(self.node.key()));
        let (left_out, standing) = (hosted.left_out(), self.standing(status.session));
        let voters = standing.as_ref().map_or(core.seats.len(), Standing::remaining_voters);
        let mut object = json!({
            "session": hosted.id,
            "name": status.name,
            "state": hosted.state(),
            "wait": status.wait,
            "height": core.height,
            "digest": core.digest,
            "tokens": core.tokens,
            "stop_at": hosted.stop_at(),
            "members": core.members,
            "member": core.member,
            "voter": core.voter,
            "seats": core.seats.len(),
            "step": core.step,
            "loss": status.loss,
            "steps_per_second": status.steps_per_second,
            "tokens_per_second": status.tokens_per_second,
            "connected": status.connected,
            "bytes_sent": status.bytes_sent,
            "bytes_received": status.bytes_received,
            "disk_use": status.disk_use,
            "warning": status.warning,
            "validation_warning": hosted.trend.warning(hosted.own_noise()),
            "sites_warning": LeftOut::warning(&left_out).filter(|text| status.warning.as_ref() != Some(text)),
            "left_out": left_out,
            "owner": hosted.owner(),
            "depends_on": (core.all_needed && !hosted.is_finished()).then(|| dependence(&hosted.manifest, voters, core.voter)),
            "barred": core.barred,
            "disk": status.disk,
            "ended": !hosted.is_live(),
            "own_tokens": own_tokens,
            "own_share": own_share,
            "seconds_left": hosted.time_left().map(|left| left.as_secs()),
            "validation_loss": hosted.validation_loss(),
            "socket": self.node.folder().socket().to_string_lossy(),
        });
        object["voters_warning"] =
            standing.as_ref().and_then(Standing::voters_warning).filter(|_| !hosted.is_finished()).into();
        object["missing_voters"] = json!(standing.map(|standing| standing.missing).unwrap_or_default());
        let obstacle =
            hosted.running.as_ref().and_then(|running| running.control.roster().seat_obstacle.clone());
        object["candidate_warning"] = obstacle
            .filter(|_| !hosted.is_finished())
            .map(|obstacle| format!("this peer cannot become a voter at present: {obstacle}"))
            .into();
        object["reach_warning"] = hosted.solitude_warning().into();
        object["pending_changes"] =
            json!(hosted.running.as_ref().map(|running| running.control.roster().pending.clone()));
        let connected = hosted.running.as_ref().filter(|_| hosted.is_live());
        object["paths"] =
            json!(connected.map(|running| running.control.roster().paths.clone()).unwrap_or_default());
        object["best_height"] = states::best(&hosted.folder).map(|best| best.height).into();
        object["kept_heights"] = states::older(&hosted.folder).into();
        object
    }

    /// The sessions as the dashboard shows them.
    pub(super) fn session_objects(&self) -> Vec<Value> {
        let session = |hosted: &Hosted| {
            let mut object = self.status_object(hosted);
            object["writes_text"] = hosted.manifest.model.is_of_texts().into();
            object["has_script"] = hosted.has_script().into();
            let cap = |rate: Rate| rate.limit().map(|_| rate.to_string());
            object["caps"] =
                json!({ "up": cap(hosted.options.caps.up), "down": cap(hosted.options.caps.down) });
            object["history"] = json!(hosted.summary.curves.samples());
            object
        };
        self.sessions.values().map(session).collect()
    }

    pub(super) fn overview(&self) -> Value {
        let (mut overview, traffic) = (self.guard.overview(), self.node.traffic());
        let downloads = self.openings().into_iter().map(|opening| opening.object());
        overview["sessions"] = self.session_objects().into_iter().chain(downloads).collect();
        overview["node"] = json!({
            "key": self.node.key(), "online": self.offline_since.is_none(), "problem": self.connect_problem,
            "connected": self.node.connected().len(), "bytes_sent": traffic.sent, "bytes_received": traffic.received,
            "has_proxy": self.config.node.proxy.is_some(), "waits": self.waits, "stopping": self.stopping,
        });
        overview
    }
}
