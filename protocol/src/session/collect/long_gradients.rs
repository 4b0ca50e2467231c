//! Warns every site of one whose gradients keep being bounded, as they are if its data are in another unit.

use std::collections::BTreeMap;

use crate::basics::identity::PeerKey;
use crate::method::LONGEST_GRADIENT;
use crate::session::context::Context;

/// The rounds in a row after which a site is named.
const ROUNDS: u8 = 3;

/// For members, the latest rounds in a row with a long gradient. One that was named keeps its entry, and is not named again.
#[derive(Debug, Default)]
pub(super) struct LongGradients(BTreeMap<PeerKey, u8>);

impl LongGradients {
    pub(super) fn observe(&mut self, cx: &mut Context, long: &[PeerKey]) {
        self.0.retain(|key, rounds| {
            (long.contains(key) || *rounds >= ROUNDS) && cx.state.control.member(key).is_some()
        });
        for key in long {
            let rounds = self.0.entry(*key).or_default();
            *rounds = rounds.saturating_add(1);
            if *rounds == ROUNDS {
                let site = if *key == cx.me { "this site".into() } else { format!("site {}", key.short()) };
                cx.warn(format!(
                    "the gradients of {site} are over {LONGEST_GRADIENT} times as long as a typical site's, so they count only in \
                     part; check that its inputs and targets have the others' units"
                ));
            }
        }
    }
}
