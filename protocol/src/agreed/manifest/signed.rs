//! A manifest with its creator's signature: the form on disk and on the wire.
//!
//! Layout: the four bytes `DLMF`, one byte of format version, then the canonical bincode of (creator's
//! key, manifest, signature). The signature's domain is `Manifest`, its scope the manifest's own id at
//! generation 0.

use super::{Manifest, ManifestError};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signed, Signer};
use crate::basics::wire;

const MAGIC: [u8; 4] = *b"DLMF";
const FORMAT: u8 = 2;
/// The format of a manifest with a list of extensions. Releases before rules 7 answer it with a request to update.
const EXTENSIBLE_FORMAT: u8 = 3;
const HEADER: usize = MAGIC.len() + 1;

/// A validated manifest with a verified signature. It cannot be constructed any other way.
#[derive(Clone, PartialEq, Debug)]
pub struct SignedManifest {
    signed: Signed<Manifest>,
    id: Hash,
}

impl SignedManifest {
    /// Validates a manifest and signs it as the session's creator.
    pub fn seal(manifest: Manifest, creator: &Signer) -> Result<SignedManifest, ManifestError> {
        manifest.check()?;
        let id = manifest.id();
        let sealed = SignedManifest { signed: creator.seal(Domain::Manifest, scope(id), manifest), id };
        check_length(sealed.manifest(), sealed.to_bytes().len())?;
        Ok(sealed)
    }

    /// Opens a signed manifest: decodes, checks every bound and the signature.
    pub fn from_bytes(bytes: &[u8]) -> Result<SignedManifest, ManifestError> {
        let (magic, rest) = bytes.split_first_chunk().ok_or(ManifestError::NotAManifest)?;
        if *magic != MAGIC {
            return Err(ManifestError::NotAManifest);
        }
        let (version, body) = rest.split_first().ok_or(ManifestError::NotAManifest)?;
        if ![FORMAT, EXTENSIBLE_FORMAT].contains(version) {
            return Err(ManifestError::Version { found: *version });
        }
        let limit = Manifest::MAX_SIGNED_BYTES - HEADER;
        let signed: Signed<Manifest> = wire::decode("manifest", body, limit)?;
        signed.content.check()?;
        if *version != format_of(&signed.content) {
            return Err(ManifestError::Version { found: *version });
        }
        check_length(&signed.content, bytes.len())?;
        let id = signed.content.id();
        if !signed.holds(Domain::Manifest, scope(id)) {
            return Err(ManifestError::Signature);
        }
        Ok(SignedManifest { signed, id })
    }

    /// Opens the signed manifest of the session `wanted`.
    pub fn open(bytes: &[u8], wanted: Hash) -> Result<SignedManifest, ManifestError> {
        let manifest = SignedManifest::from_bytes(bytes)?;
        let found = manifest.id;
        if found == wanted { Ok(manifest) } else { Err(ManifestError::Session { wanted, found }) }
    }

    /// The bytes that [`SignedManifest::from_bytes`] opens.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.push(format_of(self.manifest()));
        bytes.extend_from_slice(&wire::encode(&self.signed));
        bytes
    }

    /// The session's configuration.
    pub fn manifest(&self) -> &Manifest {
        &self.signed.content
    }

    /// The session id.
    pub fn id(&self) -> Hash {
        self.id
    }

    /// The session's creator, who signed the manifest.
    pub fn creator(&self) -> PeerKey {
        self.signed.by
    }
}

fn format_of(manifest: &Manifest) -> u8 {
    if manifest.features().extensions { EXTENSIBLE_FORMAT } else { FORMAT }
}

/// Every field may be within its bounds while many long ones are too much together.
fn check_length(manifest: &Manifest, found: usize) -> Result<(), wire::WireError> {
    let limit = manifest.max_signed_bytes();
    if found > limit { Err(wire::WireError::TooLong { what: "manifest", found, limit }) } else { Ok(()) }
}

fn scope(id: Hash) -> Scope {
    Scope { session: id, generation: 0 }
}
