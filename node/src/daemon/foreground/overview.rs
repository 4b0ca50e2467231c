//! The node and its sessions as JSON, for `status`, the dashboard and the metrics.

use std::time::Duration;

use driftless_protocol::PeerKey;
use serde_json::{Value, json};

use super::Foreground;
use super::hosted::Hosted;
use super::trend::TREND;
use crate::daemon::standing::Standing;
use crate::session::left_out::LeftOut;
use crate::session::wait::dependence;
use crate::store::states;
use crate::terminal::hints::with_dir;
use crate::terminal::report::{Line, Report};

/// The overview lists this peer, and this many others with the most tokens.
const LISTED_MEMBERS: usize = 50;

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
        self.history.time_left(self.stop_at()?)
    }

    pub(super) fn validation_loss(&self) -> Option<f64> {
        match self.validation.as_ref()?.report {
            Report::Evaluated { loss, .. } => Some(loss),
            Report::Validated { loss, .. } => Some(loss.into()),
            _ => None,
        }
    }

    /// Records an event with a validation loss. Returns a warning if the loss has begun to rise or to stall.
    pub(super) fn validated(&mut self, line: &Line) -> Option<String> {
        self.validation = Some(line.clone());
        let (loss, tokens) = (self.validation_loss()?, self.status()?.status.tokens);
        let accuracy = if let Report::Validated { accuracy, .. } = line.report { accuracy } else { None };
        self.tensorboard.iter_mut().for_each(|file| file.validation(tokens, loss, accuracy));
        // The last evaluation has other samples.
        matches!(line.report, Report::Validated { .. }).then(|| self.update_trend(Some(loss)))?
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
        let warning = loss.and_then(|loss| self.trend.add(loss, self.manifest.features().early_stopping));
        if let Err(error) = TREND.write(&self.folder, &self.trend) {
            tracing::debug!(%error, "cannot store the trend of the validation loss");
        }
        warning
    }

    /// Past and present members, those with the most tokens first.
    fn peers(&self, own: PeerKey) -> Vec<Value> {
        let (Some(running), Some(_)) = (&self.running, self.status()) else { return Vec::new() };
        let roster = running.control.roster();
        let totals = &roster.credit.totals;
        let mut keys: Vec<&PeerKey> =
            totals.keys().chain(roster.members.iter().filter(|key| !totals.contains_key(key))).collect();
        keys.sort_by_key(|key| std::cmp::Reverse(totals.get(key).map_or(0, |total| total.tokens)));
        let listed =
            keys.into_iter().enumerate().filter(|(rank, key)| *rank < LISTED_MEMBERS || **key == own);
        let peer = |(_, key): (usize, &PeerKey)| {
            let total = totals.get(key).cloned().unwrap_or_default();
            let is_voter = roster.head.iter().any(|(_, control)| control.seat_of(key).is_some());
            json!({
                "key": key, "name": total.name(), "tokens": total.tokens, "updates": total.updates, "own": *key == own,
                "member": roster.members.contains(key), "voter": is_voter,
            })
        };
        listed.map(peer).collect()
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

    /// What is wrong, each with its remedies.
    fn problems(&self) -> Vec<Value> {
        let status = self.status();
        let lasts = |seconds, patience: Duration| seconds >= patience.as_secs();
        let wait = status.as_ref().map_or_else(|| self.held(), |status| status.wait.clone());
        let wait = wait.filter(|wait| {
            self.is_live() && wait.matter.patience().is_some_and(|patience| lasts(wait.seconds, patience))
        });
        let texts = status
            .into_iter()
            .flat_map(|status| [status.disk, status.status.halted, status.warning, self.trend.warning()])
            .flatten();
        let failure =
            self.outcome.iter().filter_map(|outcome| outcome.as_ref().err()).map(ToString::to_string);
        let all = wait
            .map(|wait| (wait.what, wait.advice))
            .into_iter()
            .chain(texts.chain(failure).map(|what| (what, Vec::new())));
        all.map(|(what, advice)| json!({ "what": with_dir(&what), "advice": with_dir(&advice.join("; ")) }))
            .collect()
    }
}

impl Foreground {
    /// The object of `status --json`.
    pub(super) fn status_object(&self, hosted: &Hosted) -> Value {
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
            "validation_warning": hosted.trend.warning(),
            "sites_warning": LeftOut::warning(&left_out).filter(|text| status.warning.as_ref() != Some(text)),
            "left_out": left_out,
            "owner": hosted.owner(),
            "depends_on": core.all_needed.then(|| dependence(&hosted.manifest, voters, core.voter)),
            "barred": core.barred,
            "disk": status.disk,
            "ended": !hosted.is_live(),
            "own_tokens": own_tokens,
            "own_share": own_share,
            "seconds_left": hosted.time_left().map(|left| left.as_secs()),
            "validation_loss": hosted.validation_loss(),
            "socket": self.node.folder().socket().to_string_lossy(),
        });
        object["voters_warning"] = standing.as_ref().and_then(Standing::voters_warning).into();
        object["missing_voters"] = json!(standing.map(|standing| standing.missing).unwrap_or_default());
        object["pending_changes"] =
            json!(hosted.running.as_ref().map(|running| running.control.roster().pending.clone()));
        object["best_height"] = states::best(&hosted.folder).map(|best| best.height).into();
        object["kept_heights"] = states::older(&hosted.folder).into();
        object
    }

    pub(super) fn overview(&self) -> Value {
        let session = |hosted: &Hosted| {
            let mut object = self.status_object(hosted);
            object["paused"] = hosted.pause.is_some().into();
            object["writes_text"] = hosted.manifest.model.is_of_texts().into();
            object["has_script"] = hosted.has_script().into();
            object["peers"] = hosted.peers(self.node.key()).into();
            object["problems"] = hosted.problems().into();
            object["history"] = json!(hosted.history.samples());
            object
        };
        let (mut overview, traffic) = (self.guard.overview(), self.node.traffic());
        let downloads = self.openings().into_iter().map(|opening| opening.object());
        overview["sessions"] = self.sessions.values().map(session).chain(downloads).collect();
        overview["node"] = json!({
            "key": self.node.key(), "online": self.offline_since.is_none(), "problem": self.connect_problem,
            "connected": self.node.connected().len(), "bytes_sent": traffic.sent, "bytes_received": traffic.received,
            "has_proxy": self.proxy.is_some(), "waits": self.waits, "stopping": self.stopping,
        });
        overview
    }
}
