//! The sites whose rows make up an epoch, in a session with pooled epochs.

use bincode::{Decode, Encode};

use super::{ControlPage, MAX_MEMBERS};
use crate::basics::identity::PeerKey;

/// A site as of its first counted update. It stays listed when it leaves, so that an outage does not move the session's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Site {
    pub(crate) key: PeerKey,
    pub(crate) rows: u32,
    /// The tokens that had been counted without it.
    pub(crate) since: u64,
}

impl ControlPage {
    /// Lists a site, unless it is listed already or the list is full.
    pub(crate) fn add_site(&mut self, key: PeerKey, rows: u32) {
        if let Err(at) = self.sites.binary_search_by_key(&key, |site| site.key)
            && self.sites.len() < MAX_MEMBERS
        {
            let site = Site { key, rows, since: self.counted_tokens };
            self.sites.insert(at, site);
        }
    }

    /// The sites that have been counted, in ascending order, if the session pools its epochs or is an exact fit.
    pub fn site_keys(&self) -> impl Iterator<Item = PeerKey> {
        self.sites.iter().map(|site| site.key)
    }

    /// After a rollback to `tokens`, the sites that came later take part from there on.
    pub(super) fn rewind_sites(&mut self, tokens: u64) {
        self.sites.iter_mut().for_each(|site| site.since = site.since.min(tokens));
    }
}
