//! Validates the certified states of a table session, pools the sites' metrics, keeps the best state, and declares convergence.

use std::sync::{Arc, Mutex, PoisonError};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::state::State;
use driftless_protocol::session::event::Event;
use driftless_protocol::session::message::Validation;

use super::Driver;
use super::kept_states::has_untried_rate;
use super::plateau::Plateau;
use crate::engine::parameters;
use crate::engine::quality::Quality;
use crate::engine::validator::{Measured, SAMPLE, VALIDATIONS, Validator};
use crate::store::validation::{self, Metrics, Reports};
use crate::store::{SessionFolder, states};

/// The most tokens between two validations.
const LONGEST_INTERVAL: u64 = 1 << 17;

/// The validation of one running session.
pub(crate) struct Validating {
    validator: Arc<Mutex<Validator>>,
    /// The counted tokens when this peer last looked.
    tokens: Option<u64>,
    /// Each site's latest metrics.
    latest: Reports,
    /// The state that was measured last, until the other sites have reported on it.
    candidate: Option<(State, Reports)>,
    plateau: Plateau,
}

impl Validating {
    pub(crate) fn new(validator: Validator, folder: &SessionFolder) -> Validating {
        let (latest, plateau) =
            (validation::LATEST.read(folder), Plateau::after(states::best_reports(folder)));
        Validating {
            validator: Arc::new(Mutex::new(validator)),
            tokens: None,
            latest,
            candidate: None,
            plateau,
        }
    }
}

impl Driver {
    /// Measures the state if that is due, and judges it once the other sites have reported.
    pub(super) async fn validate(&mut self) {
        let (control, manifest) = (&self.session.state().control, &self.parts.charter.manifest);
        let Some(validating) = &mut self.parts.validating else { return };
        let interval = (manifest.training.budget_tokens / VALIDATIONS).clamp(1, LONGEST_INTERVAL);
        let tokens = control.counted_tokens;
        let before = validating.tokens.replace(tokens).unwrap_or(tokens);
        let is_last = tokens > before && (control.has_converged() || self.parts.charter.is_complete(control));
        let is_replayed = self.session.chain_end() > control.height;
        if (tokens / interval > before / interval && !has_untried_rate(control) || is_last) && !is_replayed {
            self.judge().await;
            if let Err(error) = self.measure().await {
                tracing::warn!("cannot validate the model: {error}");
            }
        }
        let reports = self.parts.validating.as_ref().and_then(|validating| validating.candidate.as_ref());
        if reports.is_some_and(|(_, reports)| self.reporting_sites().all(|site| reports.contains_key(&site)))
        {
            self.judge().await;
        }
    }

    /// The other members that send their metrics to this one.
    fn reporting_sites(&self) -> impl Iterator<Item = PeerKey> {
        let control = &self.session.state().control;
        self.other_sites()
            .into_iter()
            .filter(|key| control.declaration(key).is_none_or(|declared| declared.noise.is_none()))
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
        let Some(validator) = self.parts.validating.as_ref().map(|validating| validating.validator.clone())
        else {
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
        let (state, me) = (self.session.state().clone(), self.parts.control.key());
        let classes = if let Quality::Classes(classes) = &quality { Some(classes) } else { None };
        // With one class only, the balanced accuracy would be that class's recall.
        let (balanced_accuracy, auc) =
            classes.and_then(|classes| Some((classes.balanced_accuracy as f32, classes.auc? as f32))).unzip();
        let (height, accuracy) = (state.control.height, classes.map(|classes| classes.accuracy as f32));
        let metrics =
            Metrics { height, rows: rows as u32, loss: loss as f32, accuracy, balanced_accuracy, auc };
        if state.control.member(&me).is_some() {
            self.share_metrics(metrics, classes.map(|classes| &classes.confusion[..]));
        }
        if let Some(validating) = &mut self.parts.validating {
            validating.latest.insert(me, metrics);
            let same = validating.latest.iter().filter(|(_, metrics)| metrics.height == height);
            validating.candidate = Some((state, same.map(|(site, metrics)| (*site, *metrics)).collect()));
        }
        Ok(())
    }

    pub(super) fn validation_received(&mut self, from: PeerKey, message: Validation) {
        let control = &self.session.state().control;
        let is_site = self.parts.charter.manifest.data.is_private() && control.member(&from).is_some();
        let metrics = Metrics::from_message(message).filter(|_| is_site);
        if let Some(metrics) = metrics.filter(|_| self.parts.script.is_some()) {
            return self.note_script_metrics(from, metrics);
        }
        let metrics = metrics.filter(|metrics| metrics.rows as usize <= SAMPLE);
        let (Some(validating), Some(metrics)) = (&mut self.parts.validating, metrics) else { return };
        validating.latest.insert(from, metrics);
        if let Some((_, reports)) =
            validating.candidate.as_mut().filter(|(state, _)| state.control.height == metrics.height)
        {
            reports.insert(from, metrics);
        }
    }

    /// Judges the measured state by the reports that are here.
    pub(super) async fn judge(&mut self) {
        let (control, charter, me) =
            (&self.session.state().control, &self.parts.charter, self.parts.control.key());
        let Some(validating) = &mut self.parts.validating else { return };
        let Some((state, reports)) = validating.candidate.take() else { return };
        // A model from before the newest site joined has not seen its rows.
        let newest = state.control.members.iter().map(|member| member.joined).max();
        let is_best = validating
            .plateau
            .offer(&reports, newest.filter(|_| charter.manifest.data.is_private()).unwrap_or(0));
        let has_decayed = control.scheduled_tokens() >= charter.schedule_tokens(control);
        let has_converged = charter.features.early_stopping
            && control.changed_end().is_none()
            && has_decayed
            && validating.plateau.is_reached();
        validating.latest.retain(|site, _| *site == me || control.member(site).is_some());
        let pooled = Metrics::mean(reports.values())
            .map(|mean| Event::Validated { sites: reports.len(), metrics: mean.message() });
        let (latest, writer) = (validating.latest.clone(), self.state_writer());
        let storing = tokio::task::spawn_blocking(move || {
            is_best.then(|| writer.keep_best(&state, reports)).transpose()?;
            validation::LATEST.write(&writer.folder, &latest)
        });
        if let Ok(Err(error)) = storing.await {
            tracing::warn!("cannot store the validation metrics or the best state: {error}");
        }
        if let Some(event) = pooled {
            self.report(event).await;
        }
        if has_converged && self.ended.is_none() {
            self.session.declare_convergence(self.now());
        }
    }
}
