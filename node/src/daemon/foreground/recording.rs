//! Keeps the summary of a running session up to date and on disk, and says when to show it.

use std::time::{Duration, Instant, SystemTime};

use driftless_protocol::PeerKey;

use super::hosted::Hosted;
use crate::daemon::summary::{Finish, History, Sample, Validation, lines, model_commands};
use crate::terminal::report::{Line, Report};
use driftless_runtime::session::node::{Node, SessionStatus};
use driftless_runtime::session::wait::Matter;
use driftless_runtime::store::validation::Metrics;

/// The least time between two writes of a summary while its session trains.
const STORE_EVERY: Duration = Duration::from_secs(30);
/// A complete session that stays online waits this long for its last validation before it shows its summary.
const LAST_VALIDATION: Duration = Duration::from_secs(10);

/// What a node remembers beside the summary.
#[derive(Default)]
pub(super) struct Recording {
    stored_at: Option<Instant>,
    /// When training finished, until the summary has been shown.
    finished_at: Option<Instant>,
    /// The members that had no weight after the last look at the chain.
    unweighted: usize,
    /// The commands that use the model, once training has finished.
    pub commands: Option<Vec<String>>,
}

impl Hosted {
    /// Brings the summary up to date, and stores it if that is due.
    pub(super) fn record(&mut self, node: &Node) {
        let follows = |status: SessionStatus| status.wait.is_some_and(|wait| wait.matter.only_follows());
        // A pause or a stall says nothing about the time that is left.
        if !self.is_training() && !self.status().is_some_and(follows) {
            self.pace = History::default();
        }
        let Some(status) = self.status() else { return };
        let was_finished = self.is_finished();
        self.follow_state(&status, node.key());
        let (sample, is_finished) = (self.sample(&status), self.is_finished());
        if !is_finished {
            (self.recording.commands, self.recording.finished_at) = (None, None);
        } else if self.recording.commands.is_none() {
            self.recording.commands = Some(model_commands(node.folder(), &self.manifest));
            self.recording.finished_at = Some(Instant::now());
        }
        if was_finished && is_finished || self.awaits_members(&status) {
            return;
        }
        self.pace.offer(sample);
        if let Some(file) = &mut self.tensorboard {
            file.progress(sample.tokens, sample.loss, status.tokens_per_second, status.status.members);
        }
        if is_finished || status.ended.is_some() {
            // The curves have a gap from here on, until training resumes.
            self.summary.curves.push(Sample { loss: None, tokens_per_second: None, ..sample });
            self.store_summary();
        } else if self.summary.curves.offer(sample)
            && self.recording.stored_at.is_none_or(|at| at.elapsed() >= STORE_EVERY)
        {
            self.store_summary();
        }
    }

    fn follow_state(&mut self, status: &SessionStatus, own: PeerKey) {
        let was_finished = self.is_finished();
        let Some(roster) = self.running.as_ref().map(|running| running.control.roster()) else { return };
        let Some((charter, control)) = roster.head.clone() else { return };
        self.summary.update(&charter, &control, &roster.credit, Some(own));
        // The driver waits for this lock.
        drop(roster);
        // A site that joins after convergence makes training begin again.
        let rests = |matter: Matter| matter == Matter::Converged || matter.only_follows();
        let is_joining = self.summary.own().is_none_or(|own| own.updates == 0)
            && !status.wait.as_ref().is_some_and(|wait| rests(wait.matter));
        self.summary.finished.take_if(|finish| *finish == Finish::Converged && is_joining);
        if self.summary.unweighted() > self.recording.unweighted
            || self.summary.finished.is_some() && !was_finished
        {
            self.summary.weigh(&self.folder, &charter);
        }
        self.recording.unweighted = self.summary.unweighted();
    }

    fn sample(&self, status: &SessionStatus) -> Sample {
        Sample {
            time: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64(),
            // The loss is 0 until a step has had a token to learn.
            loss: status.loss.filter(|loss| *loss > 0.0 && status.tokens_per_second > 0.0),
            validation_loss: self.validation_loss(),
            tokens_per_second: Some(status.tokens_per_second),
            tokens: status.status.tokens,
            changes: self.change_count(),
        }
    }

    pub(super) fn store_summary(&mut self) {
        self.recording.stored_at = Some(Instant::now());
        if let Err(error) = self.summary.write(&self.folder) {
            tracing::debug!(%error, "cannot store the summary");
        }
    }

    /// Records an event with a validation loss. Returns a warning if the loss has begun to rise or to stall.
    pub(super) fn validated(&mut self, line: &Line) -> Option<String> {
        let validation = match line.report {
            Report::Evaluated { height, loss, accuracy } => Validation {
                height,
                loss,
                accuracy: accuracy.map(|share| share as f32),
                ..Validation::default()
            },
            Report::Validated { height, sites, rows, loss, accuracy, balanced_accuracy, auc } => {
                Validation::pooled(
                    Metrics { height, rows, loss, accuracy, balanced_accuracy, auc, ..Metrics::default() },
                    sites,
                )
            }
            _ => return None,
        };
        self.validation = Some(line.clone());
        self.summary.validated(validation);
        if self.manifest.model.is_external() {
            self.summary.read_named_metrics(&self.folder);
        }
        if self.is_finished() {
            self.summary.curves.end_with(validation.loss);
            self.store_summary();
        }
        let tokens = self.status()?.status.tokens;
        self.tensorboard
            .iter_mut()
            .for_each(|file| file.validation(tokens, validation.loss, validation.accuracy));
        // The last evaluation has other samples.
        matches!(line.report, Report::Validated { .. }).then(|| self.update_trend(Some(validation.loss)))?
    }

    /// The summary as text, if training has finished.
    pub(super) fn conclusion(&self) -> Option<String> {
        Some(lines(&self.summary.figures(), self.recording.commands.as_ref()?))
    }

    /// Returns the conclusion once, for a session that stays online after its training. Any other shows it when it ends.
    pub(super) fn take_conclusion(&mut self) -> Option<String> {
        let is_validated = self.summary.result.is_some_and(|result| result.height >= self.summary.height);
        let (finish, stays_online) = (self.summary.finished?, self.stays_online);
        self.recording.finished_at.take_if(|at| match finish {
            Finish::Complete => stays_online && (is_validated || at.elapsed() >= LAST_VALIDATION),
            Finish::Converged => true,
        })?;
        Some(format!("the result of {}:\n{}", self.name(), self.conclusion()?))
    }
}
