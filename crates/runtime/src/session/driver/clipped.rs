//! Counts each member's clipped updates, for `driftless members`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;

use super::Driver;
use crate::store::notes::{CLIPPED, Clipped};

const STORE_EVERY: Duration = Duration::from_secs(30);

/// What has not been added to the file yet.
#[derive(Default)]
pub(super) struct NewlyClipped {
    members: BTreeMap<PeerKey, Clipped>,
    stored_at: Option<Instant>,
}

impl Driver {
    pub(super) fn count_clipped(&mut self, member: PeerKey) {
        let clipped = self.clipped.members.entry(member).or_default();
        *clipped =
            Clipped { updates: clipped.updates + 1, last_height: self.session.state().control.height + 1 };
    }

    pub(super) fn store_clipped(&mut self) {
        let is_due =
            self.ended.is_some() || self.clipped.stored_at.is_none_or(|at| at.elapsed() >= STORE_EVERY);
        if self.clipped.members.is_empty() || !is_due {
            return;
        }
        let mut all = CLIPPED.read(&self.parts.folder);
        all.retain(|member, _| self.session.credit().totals.contains_key(member));
        for (member, new) in std::mem::take(&mut self.clipped.members) {
            let clipped = all.entry(member).or_default();
            *clipped = Clipped { updates: clipped.updates + new.updates, ..new };
        }
        self.clipped.stored_at = Some(Instant::now());
        if let Err(error) = CLIPPED.write(&self.parts.folder, &all) {
            tracing::debug!(%error, "cannot store who was clipped");
        }
    }
}
