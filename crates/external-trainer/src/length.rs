//! Tells a script the session's current length.

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use serde_json::Value;

/// A session's end and epoch in one state.
#[derive(Debug, Default)]
pub(super) struct Length {
    stop_at: Option<u64>,
    /// The samples of a pooled epoch, and those that the script was told when it attached.
    epoch: Option<(u64, u64)>,
}

impl Length {
    pub(super) fn of(charter: &Charter, control: &ControlPage) -> Length {
        let epoch = charter.pooled_epoch(control).zip(charter.features.pooled_epochs);
        Length { stop_at: charter.stop_at(control), epoch }
    }

    /// Adds the length to a `train` command. Before revision 3, a script keeps the epoch that it was told first. Its end is
    /// scaled to that, so that a loop over epochs still ends with the session.
    pub(super) fn add_to(&self, command: &mut Value, has_third_revision: bool) {
        command["stop_at"] = self.stop_at.into();
        let Some((end, (epoch, first))) = self.stop_at.zip(self.epoch) else { return };
        if has_third_revision {
            command["epoch_samples"] = epoch.into();
        } else {
            let scaled = (u128::from(end) * u128::from(first)).div_ceil(epoch.into());
            command["stop_at"] = u64::try_from(scaled).unwrap_or(u64::MAX).into();
        }
    }
}
