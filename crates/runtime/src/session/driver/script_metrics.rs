//! Passes a script's reports on to `validation.rs`, and the pooled metrics back to the script.

use std::time::Duration;

use driftless_protocol::agreed::state::State;
use driftless_protocol::session::event::{Command, Input};
use tokio::time::Instant;

use super::{Channels, Driver, sleep_until};
use crate::privacy::small_counts;
use crate::store::validation::Metrics;

/// A script's last report waits for those of the other sites for this many times its own time, within these limits.
const WAIT_FACTOR: u32 = 30;
const MIN_WAIT: Duration = Duration::from_secs(30);
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The time that the last report gets to leave before the node exits.
const DELIVERY: Duration = Duration::from_millis(500);

impl Driver {
    pub(super) fn take_script_metrics(&mut self) {
        let reports =
            self.parts.script.as_ref().map(|script| std::mem::take(&mut script.validated().reports));
        for (state, metrics) in reports.unwrap_or_default() {
            self.script_reported(state, metrics);
        }
    }

    fn script_reported(&mut self, state: State, metrics: Metrics) {
        self.parts.site.set_validation_records(metrics.rows.into());
        // All sites must pool the same figures, or they would choose different states.
        let pooled = match self.other_sites().is_empty() {
            true => metrics.clone(),
            false => small_counts::for_other_sites(metrics.clone(), None),
        };
        self.report_own(state, metrics, pooled, None);
    }

    /// Tells the script which state to measure next, so that sites that validate at different times still measure the same ones.
    pub(super) fn offer_to_script(&self) {
        let Some(script) = &self.parts.script else { return };
        let mut validated = script.validated();
        validated.wanted = self.validating.candidates.most_measured(validated.lent).cloned();
    }

    pub(super) fn pass_metrics_to_script(&self) {
        let record = &self.validating.record;
        if let Some(script) = &self.parts.script {
            script.validated().set_pooled(&record.latest, record.since_best);
        }
    }

    /// Lets the script of a complete session report on the final model, until it disconnects.
    pub(super) async fn validate_final_model(&mut self, channels: &mut Channels) {
        let (Some(script), state) = (self.parts.script.clone(), self.session.state().clone()) else { return };
        let Some(mut reports) = script.ask_for_final_reports(state.control.height) else { return };
        let began = Instant::now();
        let (mut answer_by, mut delivered) = (None, began);
        loop {
            tokio::select! {
                report = reports.recv() => {
                    let Some(metrics) = report else { break };
                    self.script_reported(state.clone(), metrics);
                    answer_by = Some(Instant::now() + (WAIT_FACTOR * began.elapsed()).clamp(MIN_WAIT, MAX_WAIT));
                    if !self.other_sites().is_empty() {
                        delivered = Instant::now() + DELIVERY;
                    }
                }
                Some(event) = channels.net.recv() => self.net_event(event),
                command = channels.commands.recv() => {
                    if matches!(command, None | Some(Input::Command(Command::Stop | Command::Leave | Command::Finish))) {
                        break;
                    }
                }
                () = sleep_until(answer_by) => self.judge_all().await,
            }
            // The session is over, so nothing acts on its outputs.
            while self.session.poll_output().is_some() {}
            self.judge_ready().await;
            if !self.validating.candidates.is_waiting(state.control.height) && answer_by.take().is_some() {
                self.flush_best().await;
                script.answer_final_report();
            }
        }
        tokio::time::sleep_until(delivered).await;
    }
}
