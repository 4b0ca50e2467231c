//! What a site is told when training ends: who is missing from the model, and whether the model fits the site's own rows.

use driftless_protocol::session::event::Event;

use super::Driver;
use crate::session::left_out::LeftOut;

impl Driver {
    /// Warns once each time that training finishes. Nothing of this leaves the site.
    pub(super) async fn conclude(&mut self) {
        let (charter, control) = (self.parts.charter.clone(), &self.session.state().control);
        let has_finished = (control.has_converged() || charter.is_complete(control))
            && self.session.chain_end() <= control.height;
        if std::mem::replace(&mut self.has_concluded, has_finished)
            || !has_finished
            || !charter.manifest.data.is_private()
        {
            return;
        }
        let control = control.clone();
        let has_noise = self.parts.site.budget().is_some() || !self.noisy.is_empty();
        let left_out = LeftOut::warning(&LeftOut::all(&charter, &control, self.session.credit()));
        let fit = match self.measured().await {
            Ok(measured) => measured.and_then(|measured| measured.calibration.warning(has_noise)),
            Err(error) => Some(format!("cannot check the model on this site's validation rows: {error}")),
        };
        for warning in left_out.into_iter().chain(fit) {
            self.report(Event::Warning(warning)).await;
        }
    }
}
