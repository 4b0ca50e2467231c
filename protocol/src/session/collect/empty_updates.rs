//! Warns of members that claim work but do not move the model, for example because their optimizer skips every step.

use std::collections::BTreeMap;

use crate::basics::identity::PeerKey;
use crate::session::context::Context;

/// The number of empty updates in a row that is worth a warning.
const IN_A_ROW: u32 = 3;

/// The members whose update to the last slot was empty, and for how many slots that has been so.
#[derive(Debug, Default)]
pub(in crate::session) struct EmptyUpdates(BTreeMap<PeerKey, u32>);

impl EmptyUpdates {
    /// Records the members whose updates to one slot were empty.
    pub(in crate::session) fn observe(&mut self, cx: &mut Context, members: Vec<PeerKey>) {
        self.0 = members
            .into_iter()
            .map(|key| (key, self.0.get(&key).map_or(1, |slots| slots.saturating_add(1))))
            .collect();
        for (key, _) in self.0.iter().filter(|(_, slots)| **slots == IN_A_ROW) {
            let who = if *key == cx.me { "this peer".into() } else { format!("member {}", key.short()) };
            cx.warn(format!(
                "the updates of {who} are empty, so it uses up the session's tokens without training the model. Check its learning \
                 rate, and whether its optimizer skips steps because of a loss that is not finite"
            ));
        }
    }
}
