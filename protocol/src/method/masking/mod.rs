//! Secure aggregation: a contribution is noise to everybody but its author, and only the sum of a slot's becomes known.
//!
//! Source: Bonawitz et al. 2017, "Practical secure aggregation for privacy-preserving machine learning". Every two houses
//! share a mask, which one of them adds and the other subtracts, and each adds another one of its own. Parts of all these
//! secrets are in the announcement, encrypted for the other houses. Once a block fixed what is summed, the houses tell
//! their parts of what is left over in that sum: the own mask of each that is in it, and what it shares with those that are not. So
//! a house that goes between the two is still counted, and nobody ever hears both of one house.
//!
//! Other than there, two houses agree on their secret by the keys that they have, so that no exchange of keys comes first; and
//! what is shared are seeds of masks, not the key.

mod sharing;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};

use super::codec;
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signer};
use crate::basics::slot::Slot;
use crate::basics::wire;

/// The most contributions to a sum: a block holds what their houses tell each other.
pub const MOST: usize = 10;
/// The fewest: in a sum of two, each house knows the other's part.
pub const FEWEST: usize = 3;

/// What a mask follows from, or a part of that.
pub type Secret = [u8; 32];

/// What a house tells the others of its masks.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Sealed {
    /// With whom it shares masks, itself included, ascending.
    pub houses: Vec<PeerKey>,
    /// Hashes of its secrets, in the order of the houses; at its own place is that of the mask which is its own.
    pub secrets: Vec<Hash>,
    /// For each house its parts of all these secrets, encrypted.
    pub parts: Vec<Vec<Secret>>,
}

/// A masked contribution.
#[derive(Clone, Copy, Debug)]
pub struct Masked<'a> {
    /// The peer's role.
    pub house: PeerKey,
    /// Its blob.
    pub root: Hash,
    /// What it told of its masks.
    pub sealed: &'a Sealed,
}

/// The secrets of one session's slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Round {
    /// The session.
    pub session: Hash,
    /// The slot.
    pub slot: Slot,
}

/// A mask that is left over in a sum.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Mask {
    seed: Secret,
    is_added: bool,
}

impl Sealed {
    /// Whether a contribution of `house` can be summed with those of all who are drawn.
    pub fn check(&self, house: &PeerKey, drawn: &[PeerKey]) -> Result<(), &'static str> {
        let houses = self.houses.len();
        let has = |key| self.houses.binary_search(key).is_ok();
        let ascending = self.houses.windows(2).all(|pair| pair[0] < pair[1]);
        let whole = self.secrets.len() == houses
            && self.parts.len() == houses
            && self.parts.iter().all(|parts| parts.len() == houses);
        if !whole || !ascending || houses > MOST || !has(house) {
            return Err("its masking data is incomplete");
        }
        if drawn.iter().all(has) { Ok(()) } else { Err("it shares no mask with one of the selected members") }
    }
}

impl Round {
    /// Multiplies an encoded contribution by its weight, adds all masks, and tells of them. None if this peer is not among the
    /// houses.
    pub fn mask(self, signer: &Signer, houses: &[PeerKey], weight: u64, bytes: &mut [u8]) -> Option<Sealed> {
        let me = signer.key();
        let own = houses.binary_search(&me).ok()?;
        // Whoever encodes again after a crash has other secrets: under one mask, two contributions would tell what they differ by.
        let private = self.private(signer, Hash::of(bytes));
        let agreed = houses.iter().map(|house| signer.agree(house)).collect::<Option<Vec<Secret>>>()?;
        let secret = |(place, agreed): (usize, &Secret)| match place == own {
            true => derive(&private, "own", &()),
            false => derive(agreed, "shared", &self.name()),
        };
        let secrets: Vec<Secret> = agreed.iter().enumerate().map(secret).collect();
        for lane in bytes.as_chunks_mut::<8>().0 {
            *lane = u64::from_le_bytes(*lane).wrapping_mul(weight).to_le_bytes();
        }
        for (house, seed) in houses.iter().zip(&secrets) {
            add_noise(bytes, seed, is_added(&me, house));
        }
        let root = Hash::of(bytes);
        let needed = needed(houses);
        let split = |(place, secret): (usize, &Secret)| {
            let coefficient = |index: usize| derive(&private, "coefficient", &(place as u64, index as u64));
            let coefficients: Vec<Secret> = (1..needed).map(coefficient).collect();
            sharing::split(secret, &coefficients, houses.len())
        };
        let split: Vec<Vec<Secret>> = secrets.iter().enumerate().map(split).collect();
        let parts = agreed.iter().enumerate().map(|(reader, agreed)| {
            let mut parts: Vec<Secret> = split.iter().map(|parts| parts[reader]).collect();
            self.encrypt(agreed, root, &mut parts);
            parts
        });
        let parts = parts.collect();
        let secrets = secrets.iter().map(|secret| Hash::of(secret)).collect();
        Some(Sealed { houses: houses.to_vec(), secrets, parts })
    }

    /// This peer's parts of all that is left over in a sum, in its order. None if it is not among its houses.
    pub fn tell(self, signer: &Signer, sum: &[Masked<'_>]) -> Option<Vec<Secret>> {
        let me = signer.key();
        let mut told = Vec::new();
        for masked in sum {
            let reader = masked.sealed.houses.binary_search(&me).ok()?;
            let mut parts = masked.sealed.parts.get(reader)?.clone();
            self.encrypt(&signer.agree(&masked.house)?, masked.root, &mut parts);
            told.extend(left_over(masked, sum).filter_map(|place| parts.get(place)));
        }
        Some(told)
    }

    fn name(self) -> (Hash, Slot) {
        (self.session, self.slot)
    }

    /// Something that nobody else can know, and that is another one for other contents.
    fn private(self, signer: &Signer, contents: Hash) -> Secret {
        let scope = Scope { session: self.session, generation: 0 };
        let signature = signer.sign(Domain::Masks, scope, &(self.slot, contents));
        *blake3::hash(&signature.0).as_bytes()
    }

    /// Encrypts, and decrypts: a blob's name is used for one author and one reader, so its key is used once.
    fn encrypt(self, agreed: &Secret, root: Hash, parts: &mut [Secret]) {
        let key = derive(agreed, "parts", &(self.name(), root));
        let mut noise = blake3::Hasher::new_keyed(&key).finalize_xof();
        for part in parts {
            let mut next = [0; 32];
            noise.fill(&mut next);
            part.iter_mut().zip(next).for_each(|(byte, noise)| *byte ^= noise);
        }
    }
}

/// The masks that are left over in a sum, by what houses told of them. None while too few did, or what they told is wrong.
pub fn recover(sum: &[Masked<'_>], told: &[(PeerKey, Vec<Secret>)]) -> Option<Vec<Mask>> {
    let places = sum.iter().flat_map(|masked| left_over(masked, sum).map(move |place| (masked, place)));
    let mask = |(index, (masked, place)): (usize, (&Masked<'_>, usize))| {
        let Masked { house, sealed, .. } = masked;
        let part = |(by, parts): &(PeerKey, Vec<Secret>)| {
            Some((sealed.houses.binary_search(by).ok()? as u8 + 1, *parts.get(index)?))
        };
        let parts: Vec<(u8, Secret)> = told.iter().filter_map(part).collect();
        let needed = needed(&sealed.houses);
        // Some may have told something else: there are as many ways to leave them out as there are parts.
        let starts = if parts.len() < needed { 0 } else { parts.len() };
        let secrets = (0..starts).map(|start| {
            let some = parts.iter().cycle().skip(start).take(needed);
            sharing::join(&some.copied().collect::<Vec<_>>())
        });
        let seed = secrets.into_iter().find(|secret| Hash::of(secret) == sealed.secrets[place])?;
        Some(Mask { seed, is_added: is_added(house, &sealed.houses[place]) })
    };
    places.enumerate().map(mask).collect()
}

/// The mean of masked contributions that weigh so much together.
pub fn mean<'a>(blobs: impl Iterator<Item = &'a [u8]>, masks: &[Mask], weight: u64, out: &mut [f32]) {
    let mut sum = vec![0; 8 * out.len()];
    for blob in blobs {
        for (sum, lane) in sum.as_chunks_mut::<8>().0.iter_mut().zip(blob.as_chunks::<8>().0) {
            *sum = u64::from_le_bytes(*sum).wrapping_add(u64::from_le_bytes(*lane)).to_le_bytes();
        }
    }
    masks.iter().for_each(|mask| add_noise(&mut sum, &mask.seed, !mask.is_added));
    for (out, sum) in out.iter_mut().zip(sum.as_chunks::<8>().0) {
        *out = codec::masked_mean(i64::from_le_bytes(*sum), weight);
    }
}

/// How many houses have to tell their parts of a secret: more than half, or two halves could be told of other sums.
fn needed(houses: &[PeerKey]) -> usize {
    houses.len() / 2 + 1
}

/// Places of the secrets whose masks stay in the sum: its own, and those that it shares with houses that are not in it.
fn left_over(masked: &Masked<'_>, sum: &[Masked<'_>]) -> impl Iterator<Item = usize> {
    let is_in = |house: &PeerKey| sum.iter().any(|other| other.house == *house);
    let stays = |house: &PeerKey| *house == masked.house || !is_in(house);
    let places = masked.sealed.houses.iter().enumerate().filter(|(_, house)| stays(house));
    places.map(|(place, _)| place).collect::<Vec<_>>().into_iter()
}

/// Whether `house` adds the mask that it shares with `other`, or its own; the other one subtracts it.
fn is_added(house: &PeerKey, other: &PeerKey) -> bool {
    house <= other
}

fn derive(from: &Secret, what: &str, about: &impl Encode) -> Secret {
    let mut hasher = blake3::Hasher::new_keyed(from);
    hasher.update(what.as_bytes()).update(b"\0").update(&wire::encode(about));
    *hasher.finalize().as_bytes()
}

fn add_noise(bytes: &mut [u8], seed: &Secret, is_added: bool) {
    let mut stream = blake3::Hasher::new_keyed(seed).finalize_xof();
    let mut noise = [0; 1 << 13];
    for bytes in bytes.chunks_mut(noise.len()) {
        let noise = &mut noise[..bytes.len()];
        stream.fill(noise);
        for (lane, noise) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(noise.as_chunks::<8>().0) {
            let (value, noise) = (u64::from_le_bytes(*lane), u64::from_le_bytes(*noise));
            let masked = if is_added { value.wrapping_add(noise) } else { value.wrapping_sub(noise) };
            *lane = masked.to_le_bytes();
        }
    }
}
