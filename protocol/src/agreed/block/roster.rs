//! Who takes part in one round of secure aggregation under rules 6, and with which keys.

use bincode::{Decode, Encode};

use super::Slot;
use crate::basics::identity::{Hash, PeerKey, Scope, Signed, Signer};
use crate::method::masking::{Keyring, Round};

/// A site's public key for one round. The site sends it when its update is ready to be encoded.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RoundKey {
    /// The round's slot.
    pub slot: Slot,
    /// The public key.
    pub key: PeerKey,
}

impl RoundKey {
    /// The scope of the signature. It has no generation, so that a round survives a reset of the committee.
    pub(crate) fn scope(session: Hash) -> Scope {
        Scope { session, generation: 0 }
    }
}

/// The sites of one round.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Roster {
    /// Their round keys, in ascending order of site. The signatures are part of the state, because a site that takes its
    /// state from a snapshot must not have to trust the voters about them.
    pub keys: Vec<Signed<RoundKey>>,
    /// How many contributions a sum needs, and how many shares recover a seed.
    pub threshold: u8,
}

impl Roster {
    /// The sites, in ascending order.
    pub fn sites(&self) -> Vec<PeerKey> {
        self.keys.iter().map(|key| key.by).collect()
    }

    /// The round key of a site.
    pub(crate) fn key_of(&self, site: &PeerKey) -> Option<PeerKey> {
        self.keys.iter().find(|key| key.by == *site).map(|key| key.content.key)
    }

    /// Whether it has enough sites for a sum. A roster with fewer only records who was absent.
    pub(crate) fn is_sufficient(&self) -> bool {
        self.keys.len() >= usize::from(self.threshold)
    }

    /// The keys of `site`, whose private round key is `secret`.
    pub fn keyring<'a>(&self, round: Round, site: PeerKey, secret: &'a Signer) -> Keyring<'a> {
        let keys = self.keys.iter().map(|key| (key.by, key.content.key)).collect();
        round.with_round_keys(site, secret, keys, self.threshold.into())
    }
}
