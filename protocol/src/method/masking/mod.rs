//! Secure aggregation: a contribution looks random to every peer but its author, and only the sum of a
//! round becomes known.
//!
//! Source: Bonawitz et al. 2017, "Practical secure aggregation for privacy-preserving machine learning".
//! Every pair of sites shares a mask, which one adds and the other subtracts. With the extension `whole_rosters`, a sum has all sites
//! of its round, so these masks cancel and nothing is ever revealed. A round that loses a site is abandoned.
//!
//! Sessions without that extension follow the paper further, and each site also adds a self
//! mask. The announcement carries Shamir shares of the seeds of all these masks, encrypted for the other
//! sites. Once a block has fixed who is in the sum, the sites reveal their shares of the masks that
//! remain in it: the self mask of each site in the sum, and its pairwise masks with the sites outside. A
//! site that drops out after that block is still counted.
//!
//! There are two differences from the paper. The shared secrets are the seeds of the masks, not the
//! private key. And there is no consistency check round: each site reveals shares for one sum per round,
//! and [`threshold`] is so high that showing different sums to different sites does not isolate any of
//! them.
//!
//! Under rules 6 the sites use keys that exist for one round only (`Round::with_round_keys`). Under
//! rules 5 they use their identity keys, and a simple majority of shares recovers a seed.

mod fixed_point;
mod keys;
mod sharing;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};

use crate::basics::identity::{Hash, PeerKey, Signer};
use crate::basics::slot::Slot;
use crate::basics::wire;

pub(crate) use fixed_point::{FixedPoint, MAX_SITE_WEIGHT, OutOfRange};
pub use keys::Keyring;
pub use sharing::join as combine_shares;

/// The most contributions in a sum.
pub const MOST: usize = 32;
/// The most in a sum whose block has to hold all their encrypted shares.
pub const MOST_WITH_SHARES: usize = 10;
/// The fewest contributions in a sum: in a sum of two, each site can work out the other's.
pub const FEWEST: usize = 3;

/// The seed of a mask, or a share of one.
pub type Secret = [u8; 32];

/// What a site publishes about its masks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Sealed {
    /// The sites of the round, including the author, in ascending order.
    pub sites: Vec<PeerKey>,
    /// The hash of the seed shared with each site. The author's own position has that of its self mask.
    pub secrets: Vec<Hash>,
    /// For each site, its encrypted shares of all these seeds.
    pub parts: Vec<Vec<Secret>>,
}

/// A masked contribution.
#[derive(Clone, Copy, Debug)]
pub struct Masked<'a> {
    /// Its author.
    pub site: PeerKey,
    /// The hash of its blob.
    pub root: Hash,
    /// What the author published about its masks.
    pub sealed: &'a Sealed,
}

/// One round of secure aggregation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Round {
    /// The session.
    pub session: Hash,
    /// The slot.
    pub slot: Slot,
}

/// A mask that remains in a sum.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Mask {
    seed: Secret,
    is_added: bool,
}

impl Sealed {
    /// Checks that a contribution of `site` can be summed with those of the sampled sites.
    pub(crate) fn check(&self, site: &PeerKey, selected: &[PeerKey]) -> Result<(), &'static str> {
        let sites = self.sites.len();
        let has = |key| self.sites.binary_search(key).is_ok();
        let ascending = self.sites.windows(2).all(|pair| pair[0] < pair[1]);
        let whole = self.secrets.len() == sites
            && self.parts.len() == sites
            && self.parts.iter().all(|shares| shares.len() == sites);
        if !whole || !ascending || sites > MOST_WITH_SHARES || !has(site) {
            return Err("its mask shares are incomplete");
        }
        if selected.iter().all(has) { Ok(()) } else { Err("it shares no mask with one of the sampled sites") }
    }
}

impl Round {
    /// Multiplies an encoded contribution by its weight and masks it as rules 5 do. Returns `None` if the signer is not
    /// one of the sites.
    pub fn mask(self, signer: &Signer, sites: &[PeerKey], weight: u64, bytes: &mut [u8]) -> Option<Sealed> {
        self.with_identity_keys(signer).mask(sites, weight, bytes)
    }

    /// The signer's shares of the masks that remain in a sum, as rules 5 reveal them. Returns `None` if it holds none.
    pub fn tell(self, signer: &Signer, sum: &[Masked<'_>]) -> Option<Vec<Secret>> {
        self.with_identity_keys(signer).reveal(sum)
    }

    fn name(self) -> (Hash, Slot) {
        (self.session, self.slot)
    }
}

impl Keyring<'_> {
    /// Adds the masks that cancel in the sum of all `sites`. Two updates under the same masks would reveal their difference, so the
    /// key must not be used again. Returns `None` if there is no key for one of the sites.
    pub(crate) fn add_pairwise_masks(&self, sites: &[PeerKey], bytes: &mut [u8]) -> Option<()> {
        sites.iter().filter(|site| **site != self.site).try_for_each(|site| {
            let seed = derive(&self.agree(site)?, "shared", &self.round.name());
            add_noise(bytes, &seed, is_added(&self.site, site));
            Some(())
        })
    }

    /// Multiplies an encoded contribution by its weight and adds all masks. Returns `None` if this site is not one of
    /// `sites`, or has no key for one of them.
    pub fn mask(&self, sites: &[PeerKey], weight: u64, bytes: &mut [u8]) -> Option<Sealed> {
        let own = sites.binary_search(&self.site).ok()?;
        // Another update gets another self mask: two updates under the same masks would reveal their difference.
        let private = self.private(Hash::of(bytes));
        let agreed = sites.iter().map(|site| self.agree(site)).collect::<Option<Vec<Secret>>>()?;
        let seed = |(position, agreed): (usize, &Secret)| match position == own {
            true => derive(&private, "own", &()),
            false => derive(agreed, "shared", &self.round.name()),
        };
        let seeds: Vec<Secret> = agreed.iter().enumerate().map(seed).collect();
        for lane in bytes.as_chunks_mut::<8>().0 {
            *lane = u64::from_le_bytes(*lane).wrapping_mul(weight).to_le_bytes();
        }
        for (site, seed) in sites.iter().zip(&seeds) {
            add_noise(bytes, seed, is_added(&self.site, site));
        }
        let root = Hash::of(bytes);
        let needed = self.threshold().unwrap_or(majority(sites));
        let split = |(position, seed): (usize, &Secret)| {
            let coefficient =
                |index: usize| derive(&private, "coefficient", &(position as u64, index as u64));
            let coefficients: Vec<Secret> = (1..needed).map(coefficient).collect();
            sharing::split(seed, &coefficients, sites.len())
        };
        let split: Vec<Vec<Secret>> = seeds.iter().enumerate().map(split).collect();
        let parts = agreed.iter().enumerate().map(|(reader, agreed)| {
            let mut shares: Vec<Secret> = split.iter().map(|shares| shares[reader]).collect();
            self.encrypt(agreed, root, &mut shares);
            shares
        });
        let parts = parts.collect();
        let secrets = seeds.iter().map(|seed| Hash::of(seed)).collect();
        Some(Sealed { sites: sites.to_vec(), secrets, parts })
    }

    /// This site's shares of the masks that remain in a sum, in the order of the sum. Returns `None` if it holds none.
    pub fn reveal(&self, sum: &[Masked<'_>]) -> Option<Vec<Secret>> {
        let mut revealed = Vec::new();
        for masked in sum {
            let reader = masked.sealed.sites.binary_search(&self.site).ok()?;
            let mut shares = masked.sealed.parts.get(reader)?.clone();
            self.encrypt(&self.agree(&masked.site)?, masked.root, &mut shares);
            revealed.extend(left_over(masked, sum).filter_map(|position| shares.get(position)));
        }
        Some(revealed)
    }

    /// Encrypts or decrypts. The key depends on the author, the reader and the blob, so it is used once.
    fn encrypt(&self, agreed: &Secret, root: Hash, shares: &mut [Secret]) {
        let key = derive(agreed, "parts", &(self.round.name(), root));
        let mut stream = blake3::Hasher::new_keyed(&key).finalize_xof();
        for share in shares {
            let mut next = [0; 32];
            stream.fill(&mut next);
            share.iter_mut().zip(next).for_each(|(byte, stream)| *byte ^= stream);
        }
    }
}

/// Under rules 6, how many of the sampled sites must be in a sum, and how many shares recover a seed.
///
/// This is the paper's bound for a server that colludes with clients, which a coordinator with data of its own always does.
pub fn threshold(sampled: usize) -> usize {
    (2 * sampled / 3 + 1).max(FEWEST)
}

/// Under rules 5, how many shares recover a seed.
fn majority(sites: &[PeerKey]) -> usize {
    sites.len() / 2 + 1
}

/// Recovers the masks that remain in a sum, with the round's threshold if it has one. Returns `None` if there are too few correct shares.
pub(crate) fn recover(
    threshold: Option<usize>,
    sum: &[Masked<'_>],
    revealed: &[(PeerKey, Vec<Secret>)],
) -> Option<Vec<Mask>> {
    let positions =
        sum.iter().flat_map(|masked| left_over(masked, sum).map(move |position| (masked, position)));
    let mask = |(index, (masked, position)): (usize, (&Masked<'_>, usize))| {
        let Masked { site, sealed, .. } = masked;
        let share = |(by, shares): &(PeerKey, Vec<Secret>)| {
            Some((u8::try_from(sealed.sites.binary_search(by).ok()? + 1).ok()?, *shares.get(index)?))
        };
        let shares: Vec<(u8, Secret)> = revealed.iter().filter_map(share).collect();
        let needed = threshold.unwrap_or(majority(&sealed.sites));
        // A site may have revealed a wrong share, so every run of consecutive shares is tried.
        let starts = if shares.len() < needed { 0 } else { shares.len() };
        let mut seeds = (0..starts).map(|start| {
            let some = shares.iter().cycle().skip(start).take(needed);
            sharing::join(&some.copied().collect::<Vec<_>>())
        });
        let hash = sealed.secrets.get(position)?;
        let seed = seeds.find(|seed| Hash::of(seed) == *hash)?;
        Some(Mask { seed, is_added: is_added(site, &sealed.sites[position]) })
    };
    positions.enumerate().map(mask).collect()
}

/// The weighted mean of masked contributions whose weights add up to `weight`.
pub fn mean<'a>(blobs: impl Iterator<Item = &'a [u8]>, masks: &[Mask], weight: u64, out: &mut [f32]) {
    let format = FixedPoint { weights: out.len(), gradients: 0, statistics: 0, sites: MOST };
    out.copy_from_slice(&format.mean(blobs, masks, weight));
}

/// The sum of masked contributions of this many `words`, without the masks that remain in it.
fn unmasked_sum<'a>(blobs: impl Iterator<Item = &'a [u8]>, masks: &[Mask], words: usize) -> Vec<u8> {
    let mut sum = vec![0; 8 * words];
    for blob in blobs {
        for (sum, lane) in sum.as_chunks_mut::<8>().0.iter_mut().zip(blob.as_chunks::<8>().0) {
            *sum = u64::from_le_bytes(*sum).wrapping_add(u64::from_le_bytes(*lane)).to_le_bytes();
        }
    }
    masks.iter().for_each(|mask| add_noise(&mut sum, &mask.seed, !mask.is_added));
    sum
}

/// The positions of the seeds whose masks remain in the sum: the self mask, and those shared with sites outside the sum.
fn left_over(masked: &Masked<'_>, sum: &[Masked<'_>]) -> impl Iterator<Item = usize> {
    let is_in = |site: &PeerKey| sum.iter().any(|other| other.site == *site);
    let stays = |site: &PeerKey| *site == masked.site || !is_in(site);
    let positions = masked.sealed.sites.iter().enumerate().filter(|(_, site)| stays(site));
    positions.map(|(position, _)| position).collect::<Vec<_>>().into_iter()
}

/// Whether `site` adds its mask with `other` or subtracts it. A self mask is added.
fn is_added(site: &PeerKey, other: &PeerKey) -> bool {
    site <= other
}

/// Derives an independent secret for one purpose.
pub(crate) fn derive(from: &Secret, what: &str, about: &impl Encode) -> Secret {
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
