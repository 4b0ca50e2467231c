//! Limits what a site sends about itself, and writes it to the audit log before it leaves.

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::HeldOut;
use driftless_protocol::basics::identity::{Domain, Scope};
use driftless_protocol::session::event::Record;
use driftless_protocol::session::message::Message;

use super::Driver;
use crate::privacy::log::Logged;
use crate::privacy::small_counts;
use crate::store::StoreError;
use crate::store::validation::Metrics;

impl Driver {
    /// Logs what a message says about this site. Returns false if that fails, and the message must then not be sent.
    #[must_use]
    pub(super) fn log_message(&self, message: &Message) -> bool {
        let Some(entry) = Logged::from_message(message, self.parts.control.key()) else { return true };
        let logged = self.parts.site.log(entry);
        logged
            .inspect_err(|error| tracing::warn!("a message is not sent, since it cannot be logged: {error}"))
            .is_ok()
    }

    /// Logs this site's statement in a record, which may be sent at any time once it is stored. It waits while the disk is full.
    pub(super) async fn log_record(&mut self, record: &Record) -> Result<(), StoreError> {
        let (site, answers) = (self.parts.site.clone(), self.answers.clone());
        let Some(entry) = Logged::from_record(record, self.parts.control.key()).filter(|_| site.is_audited())
        else {
            return Ok(());
        };
        let logging =
            tokio::task::spawn_blocking(move || site.log_patiently(&entry, || !answers.is_closed()));
        logging.await.map_err(|error| StoreError::io(self.parts.folder.path(), error.into()))?
    }

    /// Sends the other sites as much of some validation metrics as may leave.
    pub(super) fn share_metrics(&mut self, metrics: Metrics, confusion: Option<&[Vec<u64>]>) {
        if self.parts.site.shares_metrics() {
            let shared = small_counts::for_other_sites(metrics, confusion);
            let (to, plain) = (self.other_sites(), shared.message());
            let named = Vec::from_iter(shared.named.into_iter().map(|(name, value)| (name, value.to_bits())));
            self.send(&to, &Message::Validation(plain, named));
        }
    }

    /// Sends the metrics of the engine's last evaluation. Its counts are unknown and may be small, so the accuracy is always rounded.
    pub(super) fn share_held_out(&mut self, to: &[PeerKey], metrics: &HeldOut) {
        if self.parts.site.shares_metrics() {
            let accuracy = metrics.accuracy.map(|bits| small_counts::rounded(f64::from_bits(bits)).to_bits());
            let scope =
                Scope { session: self.session_id(), generation: self.session.state().control.generation };
            let signed = self.parts.signer.seal(Domain::HeldOut, scope, HeldOut { accuracy, ..*metrics });
            self.send(to, &Message::HeldOut(signed));
        }
    }
}
