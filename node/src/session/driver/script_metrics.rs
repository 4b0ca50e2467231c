//! Shows the validation metrics that a script reports, keeps the best state by them, and shares them between sites.

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::state::State;
use driftless_protocol::session::event::Event;

use super::Driver;
use crate::store::validation::{LATEST, Metrics};

impl Driver {
    /// Whether this peer's script has ever reported metrics.
    pub(super) fn has_script_metrics(&self) -> bool {
        self.parts.script.is_some() && self.script_metrics.contains_key(&self.parts.control.key())
    }

    pub(super) async fn take_script_metrics(&mut self) {
        let reports =
            self.parts.script.as_ref().map(|script| std::mem::take(&mut script.validated().reports));
        for (state, metrics) in reports.unwrap_or_default() {
            self.script_reported(state, metrics).await;
        }
    }

    async fn script_reported(&mut self, state: State, metrics: Metrics) {
        let me = self.parts.control.key();
        if state.control.member(&me).is_some() {
            self.parts.site.set_validation_records(metrics.rows.into());
            self.share_metrics(metrics, None);
        }
        let event = Event::Validated { sites: 1, metrics: metrics.message() };
        self.script_validated(state, &event);
        self.note_script_metrics(me, metrics);
        let (latest, folder) = (self.script_metrics.clone(), self.parts.folder.clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || LATEST.write(&folder, &latest)).await {
            tracing::warn!("cannot store the validation metrics: {error}");
        }
        self.report(event).await;
    }

    /// Notes the metrics of a member. They are stored with this peer's next ones.
    pub(super) fn note_script_metrics(&mut self, site: PeerKey, metrics: Metrics) {
        let (control, me) = (&self.session.state().control, self.parts.control.key());
        self.script_metrics.retain(|site, _| *site == me || control.member(site).is_some());
        self.script_metrics.insert(site, metrics);
    }
}
