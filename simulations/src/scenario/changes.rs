//! The owner's changes in a scenario, which have the names of the flags of `driftless change`.

use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, text};
use driftless_protocol::basics::time::Span;
use serde::Deserialize;

use super::{ScenarioError, moment, wrong};
use crate::faults::Fault;
use crate::setup::Setup;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ChangeForm {
    #[serde(with = "text::span")]
    at: Span,
    /// Whether to begin or to end a pause.
    pause: Option<bool>,
    rollback: Option<std::num::NonZeroU64>,
    /// A multiple of the session's original learning rate.
    learning_rate_factor: Option<f64>,
    period: Option<u32>,
    end: Option<u64>,
    ban: Option<usize>,
    unban: Option<usize>,
    owner: Option<usize>,
}

impl ChangeForm {
    /// Schedules the changes, and makes the first voter the session's owner.
    pub(super) fn add_to(&self, setup: &mut Setup) -> Result<(), ScenarioError> {
        let signers = setup.signers();
        let key = |peer: usize| {
            signers
                .get(peer)
                .map(|signer| signer.key())
                .ok_or_else(|| wrong("faults", format!("there is no peer {peer}")))
        };
        if self.learning_rate_factor.is_some_and(|factor| !(1e-6..=64.0).contains(&factor)) {
            return Err(wrong("faults", "`learning-rate-factor` must be above zero, and at most 64"));
        }
        let changes = [
            self.pause.map(|pauses| if pauses { Change::Pause } else { Change::Resume }),
            self.learning_rate_factor
                .map(|factor| Change::LearningRate((factor * f64::from(Change::WHOLE_RATE)).round() as u32)),
            self.period.map(Change::Period),
            self.end.map(Change::End),
            self.ban.map(key).transpose()?.map(Change::Ban),
            self.unban.map(key).transpose()?.map(Change::Unban),
            self.owner.map(key).transpose()?.map(Change::Owner),
        ];
        let rollback = self.rollback.map(|height| Fault::rollback(height.get()));
        let faults: Vec<Fault> =
            rollback.into_iter().chain(changes.into_iter().flatten().map(Fault::Change)).collect();
        if faults.is_empty() {
            return Err(wrong("faults", "a change needs a field such as `end`, `pause` or `rollback`"));
        }
        setup.faults.extend(faults.into_iter().map(|fault| (moment(self.at), fault)));
        setup.manifest.rules = setup.manifest.rules.max(EXTENSIBLE_RULES);
        setup.manifest.set_owner(setup.peers.iter().position(|peer| peer.seat).map(key).transpose()?);
        Ok(())
    }
}
