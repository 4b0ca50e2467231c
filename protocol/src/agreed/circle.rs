//! Encrypts the gossip of a session that is not public.
//!
//! Gossipsub shows its topics to every connected peer, and any subscriber receives their messages, so
//! gossip is encrypted. The key is derived from the manifest, which only members have. After a member
//! has been removed from a closed session, it is also derived from a signature by the session's creator, which
//! members share only with each other.

use bincode::{Decode, Encode};
use chacha20poly1305::aead::Aead;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};

use super::charter::Charter;
use crate::basics::identity::Signature;

/// The creator's statement for the remaining members. Its signature is their shared secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Circle {
    /// The number of banned keys and revoked invitations.
    pub out: u32,
}

/// Encrypts and decrypts gossip.
pub struct Cipher {
    cipher: XChaCha20Poly1305,
    nonces: [u8; 32],
}

const NONCE: usize = 24;

impl Cipher {
    /// The cipher of a session, given the signature of the creator's latest [`Circle`].
    pub fn new(charter: &Charter, word: Option<&Signature>) -> Cipher {
        let mut secret = charter.manifest.canonical_bytes();
        secret.extend(word.iter().flat_map(|signature| signature.0));
        Cipher::of(&secret)
    }

    fn of(secret: &[u8]) -> Cipher {
        let key = blake3::derive_key("driftless gossip", secret);
        let nonces = blake3::derive_key("driftless gossip nonces", secret);
        Cipher { cipher: XChaCha20Poly1305::new(&key.into()), nonces }
    }

    /// Encrypts deterministically, because gossip deduplicates messages by their bytes. Two different
    /// messages never share a nonce.
    pub(crate) fn seal(&self, message: &[u8]) -> Vec<u8> {
        let hash = blake3::keyed_hash(&self.nonces, message);
        let nonce = &hash.as_bytes()[..NONCE];
        let sealed = self.cipher.encrypt(XNonce::from_slice(nonce), message);
        [nonce, &sealed.expect("a message is far shorter than the cipher's limit")].concat()
    }

    /// The message, if it was sealed with this key.
    pub fn open(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = bytes.split_at_checked(NONCE)?;
        self.cipher.decrypt(XNonce::from_slice(nonce), sealed).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_opens_a_message() {
        let (cipher, message) = (Cipher::of(b"a secret"), b"a block");
        let sealed = cipher.seal(message);
        assert_eq!(sealed, Cipher::of(b"a secret").seal(message));
        assert_eq!(cipher.open(&sealed).as_deref(), Some(&message[..]));
        assert_eq!(Cipher::of(b"another").open(&sealed), None);
        for position in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[position] ^= 1;
            assert_eq!(cipher.open(&changed), None, "byte {position}");
        }
        assert_eq!(cipher.open(&sealed[..NONCE - 1]), None);
    }

    #[test]
    fn golden_bytes() {
        // libsodium's crypto_aead_xchacha20poly1305_ietf_encrypt, key and nonce by the reference implementation of BLAKE3.
        let sealed = data_encoding::HEXLOWER.encode(&Cipher::of(b"a secret").seal(b"a block"));
        assert_eq!(
            sealed,
            "382d592e8bfd3f2d55128d7a6f70ab027f15fe3320d2989535bd120cacb8dd4d0f0f1b3bbadfb8de47373d785bd8df"
        );
    }
}
