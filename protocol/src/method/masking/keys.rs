//! The keys from which one site derives its masks and the encryption of its shares.

use super::{Round, Secret, derive};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signer};
use crate::basics::wire;

/// One site's keys for one round.
pub struct Keyring<'a> {
    pub(super) round: Round,
    /// The site's identity.
    pub(super) site: PeerKey,
    secret: &'a Signer,
    /// `None` under rules 5, where the identity keys are used.
    round_keys: Option<RoundKeys>,
}

struct RoundKeys {
    /// Each site's identity with its public key for this round.
    keys: Vec<(PeerKey, PeerKey)>,
    threshold: usize,
    /// The hash of the other two fields.
    hash: Hash,
}

impl Round {
    /// The keys of rules 5.
    pub fn with_identity_keys(self, signer: &Signer) -> Keyring<'_> {
        Keyring { round: self, site: signer.key(), secret: signer, round_keys: None }
    }

    /// The keys of rules 6. `keys` pairs each site's identity with its public key for this round, and `secret` is the
    /// private key of `site` for this round.
    pub(crate) fn with_round_keys(
        self,
        site: PeerKey,
        secret: &Signer,
        keys: Vec<(PeerKey, PeerKey)>,
        threshold: usize,
    ) -> Keyring<'_> {
        let hash = Hash::of(&wire::encode(&(&keys, threshold as u64)));
        Keyring { round: self, site, secret, round_keys: Some(RoundKeys { keys, threshold, hash }) }
    }
}

impl Keyring<'_> {
    pub(super) fn threshold(&self) -> Option<usize> {
        self.round_keys.as_ref().map(|round| round.threshold)
    }

    /// A secret that only this site and `other` know.
    ///
    /// With round keys it depends on both identities, so a site that copies another's public key gains nothing. It also
    /// depends on the whole list, so sites that were shown different lists have no mask in common.
    pub(super) fn agree(&self, other: &PeerKey) -> Option<Secret> {
        let Some(RoundKeys { keys, hash, .. }) = &self.round_keys else { return self.secret.agree(other) };
        let (_, key) = keys.iter().find(|(site, _)| site == other)?;
        let pair = (self.site.min(*other), self.site.max(*other));
        Some(derive(&self.secret.agree(key)?, "pair", &(hash, pair)))
    }

    /// A secret that only this site knows, and that differs for different contents.
    pub(super) fn private(&self, contents: Hash) -> Secret {
        if let Some(round) = &self.round_keys {
            return derive(&self.secret.seed(), "private", &(round.hash, contents));
        }
        let scope = Scope { session: self.round.session, generation: 0 };
        let signature = self.secret.sign(Domain::Masks, scope, &(self.round.slot, contents));
        *blake3::hash(&signature.0).as_bytes()
    }
}
