//! Pools the sites' validation metrics of a table or a script, keeps the best state by them, and stops training early.
//!
//! This peer measures a table's model itself, and a script's reports come from `script_metrics.rs`. A state then waits for the other
//! sites' reports ([`Candidates`]), and is compared with the best one ([`Plateau`]).

use std::sync::PoisonError;

use driftless_external_trainer::metrics::{Candidate, Candidates, Plateau, Verdict, was_rolled_back};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Change, Height};
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::State;
use driftless_protocol::session::event::Event;
use driftless_protocol::session::message::Validation;

use super::kept_states::has_untried_rate;
use super::{Driver, OwnerRequest, Parts};
use crate::engine::parameters;
use crate::engine::quality::Quality;
use crate::engine::validator::{Measured, SAMPLE, VALIDATIONS};
use crate::store::states;
use crate::store::validation::{Criterion, LATEST, Metrics, RECORD, Record, Reports, height_of};

/// The most tokens between two validations.
const LONGEST_INTERVAL: u64 = 1 << 17;
/// A site that has missed more rounds in a row is absent.
const MAX_MISSED: u16 = 2;

/// The validation of one running session.
pub(super) struct Validating {
    /// The counted tokens when this peer last looked.
    tokens: Option<u64>,
    /// Each site's latest metrics.
    pub latest: Reports,
    pub candidates: Candidates,
    pub record: Record,
    plateau: Plateau,
}

impl Validating {
    pub(super) fn of(Parts { folder, charter, .. }: &Parts) -> Validating {
        let latest = LATEST.read(folder);
        // Until a script validates, the best state is chosen by the training loss.
        let is_validated = charter.features.validation || !latest.is_empty();
        let best = if is_validated { states::best_reports(folder) } else { Reports::new() };
        let plateau = Plateau::after(best, states::displaced(folder), Criterion::of(&charter.manifest));
        Validating {
            tokens: None,
            latest,
            candidates: Candidates::default(),
            record: RECORD.read(folder),
            plateau,
        }
    }
}

fn is_present(control: &ControlPage, site: &PeerKey) -> bool {
    control.member(site).is_some_and(|member| member.missed.iter().all(|missed| *missed <= MAX_MISSED))
}

impl Driver {
    /// Takes this peer's new metrics, and judges the states on which all sites have reported.
    pub(super) async fn validate(&mut self) {
        if self.pools_metrics() {
            self.validating.candidates.remember(self.session.state());
        }
        if self.is_measurement_due() {
            self.keep_validated();
            if let Err(error) = self.measure().await {
                tracing::warn!("cannot validate the model: {error}");
            }
        }
        self.take_script_metrics();
        self.judge_ready().await;
        self.offer_to_script();
    }

    /// Whether the members have validation rows of their own, and report on them.
    pub(super) fn pools_metrics(&self) -> bool {
        let charter = &self.parts.charter;
        charter.manifest.data.is_private()
            && (charter.features.validation || charter.manifest.model.is_external())
    }

    fn has_finished(&self, control: &ControlPage) -> bool {
        control.has_converged() || self.parts.charter.is_complete(control)
    }

    fn is_measurement_due(&mut self) -> bool {
        let (control, manifest) = (&self.session.state().control, &self.parts.charter.manifest);
        let interval = (manifest.training.budget_tokens / VALIDATIONS).clamp(1, LONGEST_INTERVAL);
        let tokens = control.counted_tokens;
        let before = self.validating.tokens.replace(tokens).unwrap_or(tokens);
        let is_last = tokens > before && self.has_finished(control);
        let is_replayed = self.session.chain_end() > control.height;
        (tokens / interval > before / interval && !has_untried_rate(control) || is_last) && !is_replayed
    }

    /// The sites whose metrics can be expected here, which may include this one. A script validates only while it trains.
    fn reporting_sites(&self) -> Vec<PeerKey> {
        let (control, mut sites) = (&self.session.state().control, self.other_sites());
        sites.retain(|key| control.declaration(key).is_none_or(|declared| declared.noise.is_none()));
        let measures = self.parts.script.is_some() || self.parts.validator.is_some();
        sites.extend(measures.then(|| self.parts.control.key()));
        sites.retain(|key| self.parts.charter.features.validation || is_present(control, key));
        sites
    }

    /// The connected members, if each has its own rows.
    pub(super) fn other_sites(&self) -> Vec<PeerKey> {
        let members = self.session.state().control.members.iter().map(|member| member.key);
        members
            .filter(|key| self.parts.charter.manifest.data.is_private() && self.addresses.has_greeted(key))
            .collect()
    }

    /// How the head's model does on this site's validation rows, if it has some.
    pub(super) async fn measured(&mut self) -> Result<Option<Measured>, String> {
        let Some(validator) = self.parts.validator.clone() else {
            return Ok(None);
        };
        let values = parameters::from_state(&self.parts.charter, self.session.state())
            .map_err(|error| error.to_string())?;
        let measuring = tokio::task::spawn_blocking(move || {
            validator.lock().unwrap_or_else(PoisonError::into_inner).measure(&values)
        });
        measuring.await.map_err(|error| error.to_string())?.map(Some).map_err(|error| error.to_string())
    }

    async fn measure(&mut self) -> Result<(), String> {
        let Some(Measured { rows, loss, quality, .. }) = self.measured().await? else { return Ok(()) };
        let state = self.session.state().clone();
        let classes = if let Quality::Classes(classes) = &quality { Some(classes) } else { None };
        // With one class only, the balanced accuracy would be that class's recall.
        let (balanced_accuracy, auc) =
            classes.and_then(|classes| Some((classes.balanced_accuracy as f32, classes.auc? as f32))).unzip();
        let (height, accuracy) = (state.control.height, classes.map(|classes| classes.accuracy as f32));
        // JSON has only finite numbers.
        let (rows, loss) = (rows as u32, (loss as f32).min(f32::MAX));
        let metrics = Metrics { height, rows, loss, accuracy, balanced_accuracy, auc, ..Metrics::default() };
        self.report_own(state, metrics.clone(), metrics, classes.map(|classes| &classes.confusion[..]));
        Ok(())
    }

    /// Shares this peer's `metrics` of a state. They enter its own means in the form `pooled`.
    pub(super) fn report_own(
        &mut self,
        state: State,
        metrics: Metrics,
        pooled: Metrics,
        confusion: Option<&[Vec<u64>]>,
    ) {
        let me = self.parts.control.key();
        if state.control.member(&me).is_some() {
            self.share_metrics(metrics.clone(), confusion);
        }
        self.validating.latest.insert(me, metrics);
        self.validating.candidates.add(me, pooled, Some(state), self.session.state().control.height);
    }

    pub(super) fn validation_received(
        &mut self,
        from: PeerKey,
        message: Validation,
        named: Vec<(String, u32)>,
    ) {
        let Some(metrics) = Metrics::from_message(message, named) else { return };
        let control = &self.session.state().control;
        let fits = self.parts.charter.manifest.model.is_external()
            || metrics.rows as usize <= SAMPLE && metrics.loss >= 0.0 && metrics.named.is_empty();
        if fits && self.pools_metrics() && control.member(&from).is_some() {
            let me = self.parts.control.key();
            self.validating.latest.retain(|site, _| *site == me || control.member(site).is_some());
            self.validating.latest.insert(from, metrics.clone());
            self.validating.candidates.add(from, metrics, None, control.height);
        }
    }

    /// Judges the states for which no further report is expected.
    pub(super) async fn judge_ready(&mut self) {
        if self.validating.candidates.is_waiting(self.session.state().control.height) {
            self.judge_unless_awaiting(&self.reporting_sites()).await;
        }
    }

    /// Judges all states by the reports that are here.
    pub(super) async fn judge_all(&mut self) {
        self.judge_unless_awaiting(&[]).await;
    }

    async fn judge_unless_awaiting(&mut self, sites: &[PeerKey]) {
        self.validating.candidates.follow(self.session.state());
        while let Some((height, candidate)) =
            self.validating.candidates.take(self.session.state(), sites, &self.validating.latest)
        {
            self.judge(height, candidate).await;
        }
    }

    async fn judge(&mut self, height: Height, Candidate { state, reports }: Candidate) {
        let control = &self.session.state().control;
        let is_last = height == control.height && self.has_finished(control);
        let Validating { record, candidates, .. } = &self.validating;
        let missing =
            record.latest.iter().find(|(site, _)| !reports.contains_key(*site) && is_present(control, site));
        // Otherwise the site that validates most often would decide alone.
        let is_partial = missing.is_some_and(|(_, last)| !candidates.has_lapsed(last.height, height));
        // After its loop, a script may report on a test set.
        let is_script = self.parts.charter.manifest.model.is_external();
        let has_other_rows = is_script
            && is_last
            && reports
                .iter()
                .any(|(site, now)| record.best.get(site).is_some_and(|best| best.rows != now.rows));
        let warning = match missing.filter(|_| is_script).map(|(site, _)| site.short()) {
            Some(site) if is_partial => Some(format!(
                "site {site} has not validated the final model, so that cannot be the best state"
            )),
            Some(site) => Some(format!("site {site} no longer validates, so the metrics leave it out")),
            None => has_other_rows.then(|| {
                "the final metrics cover other samples than the best state's, so they are not compared".into()
            }),
        };
        let is_settled = is_last || !has_untried_rate(state.as_ref().map_or(control, |state| &state.control));
        let Some(mean) = Metrics::mean(reports.values()).filter(|_| !is_partial || is_last) else { return };
        let (record, sites) = (&mut self.validating.record, reports.len());
        if record.heights.last().is_some_and(|last| was_rolled_back(control, *last)) {
            record.since_best = 0;
        }
        let is_new = record.add_height(height);
        record.latest.clone_from(&reports);
        if is_settled && !is_partial && !has_other_rows {
            self.keep_if_best(state, reports, is_new).await;
        }
        if let Some(warning) = warning {
            self.report(Event::Warning(warning)).await;
        }
        self.store_validation().await;
        self.pass_metrics_to_script();
        self.report(Event::Validated { sites, metrics: mean.message() }).await;
        if self.ended.is_none() {
            self.stop_at_convergence();
            self.stop_without_progress().await;
        }
    }

    /// Keeps a state if it is the best so far. One that `is_new` has not been compared before.
    async fn keep_if_best(&mut self, state: Option<State>, reports: Reports, is_new: bool) {
        let control = &state.as_ref().unwrap_or(self.session.state()).control;
        // A model from before the newest site joined has not seen its rows.
        let members = control.members.iter().map(|member| (member.key, member.joined)).collect();
        let since = if self.pools_metrics() { self.validating.record.newest_arrival(&members) } else { 0 };
        let Some(verdict) = self.validating.plateau.offer(&reports, since, is_new) else { return };
        if let Verdict::Better | Verdict::Displaces = verdict {
            self.validating.record.since_best = 0;
            self.validating.record.best.clone_from(&reports);
            // A script's final report may be about other rows of the same number.
            let is_final = self.parts.charter.manifest.model.is_external() && self.has_finished(control);
            if let Some(state) = state {
                self.keep_best(state, reports, verdict == Verdict::Displaces || is_final && is_new);
            }
        } else if self
            .validating
            .record
            .best
            .keys()
            .all(|site| control.member(site).is_none() || is_present(control, site))
        {
            self.validating.record.since_best += u32::from(is_new);
        }
        // A table's model is small, and after damage the best state is about to be needed.
        if self.parts.charter.features.validation || verdict == Verdict::Damaged {
            self.flush_best().await;
        }
    }

    pub(super) async fn store_validation(&mut self) {
        let (latest, record) = (self.validating.latest.clone(), self.validating.record.clone());
        let folder = self.parts.folder.clone();
        let storing = move || LATEST.write(&folder, &latest).and_then(|()| RECORD.write(&folder, &record));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(storing).await {
            tracing::warn!("cannot store the validation metrics: {error}");
        }
    }

    fn stop_at_convergence(&mut self) {
        let (control, charter) = (&self.session.state().control, &self.parts.charter);
        let (trained, schedule) = (control.scheduled_tokens(), charter.schedule_tokens(control));
        // Each step costs a round, and a table with little noise would go on gaining a little for as many again.
        let is_overdue = charter.manifest.method.sums_gradients() && trained >= schedule + schedule / 2;
        if charter.features.early_stopping
            && control.changed_end().is_none()
            && trained >= schedule
            && (self.validating.plateau.is_reached() || is_overdue)
        {
            let best = height_of(&self.validating.record.best);
            self.session.declare_convergence(self.now(), best);
        }
    }

    /// Ends the session at its owner once the manifest's patience has run out.
    async fn stop_without_progress(&mut self) {
        let (control, charter, record) =
            (&self.session.state().control, &self.parts.charter, &self.validating.record);
        let (patience, me) = (u32::from(charter.manifest.patience), self.parts.control.key());
        if !(1..=record.since_best).contains(&patience)
            || charter.owner(control) != Some(me)
            || charter.is_complete(control)
        {
            return;
        }
        let (is_news, end) = (record.since_best == patience, Change::End(control.counted_tokens.max(1)));
        let outcome = if self.parts.site.budget().is_some() {
            "but the session goes on, because this site's privacy budget does not cover stopping it"
        } else if 2 * record.latest.len() <= self.reporting_sites().len() {
            "but the session goes on until more than half of its sites validate"
        } else {
            self.owner_request(OwnerRequest::Changes(vec![end]));
            "so the session ends"
        };
        if is_news {
            self.report(Event::Warning(format!(
                "{patience} validations have found no better state, {outcome}"
            )))
            .await;
        }
    }
}
