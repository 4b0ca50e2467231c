//! No single site's update can be derived from everything that a coordinator has seen.
//!
//! Every masked contribution is a linear equation: an update plus or minus its masks. Masks whose seeds the coordinator
//! can reconstruct drop out, and so do those that it shares. An update is exposed if some combination of the equations
//! leaves nothing else. A site that sends the same update twice adds an equation but no unknown.
//!
//! The checker knows nothing about thresholds or rules. It interpolates all shares of a seed, and compares the result with
//! the published hash.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::basics::identity::{Hash, PeerKey};
use driftless_protocol::method::masking::{Masked, Sealed, Secret, combine_shares};

/// The equations are solved modulo this prime.
const PRIME: i64 = 2_147_483_647;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unknown {
    /// A mask, named by the hash of its seed.
    Mask(Hash),
    /// A site's update, named by the hash of its unmasked bytes.
    Update(PeerKey, Hash),
}

/// The coefficients that are not zero.
type Equation = BTreeMap<Unknown, i64>;

/// What a coordinator knows.
#[derive(Debug, Default)]
pub(crate) struct Secrecy {
    /// The coordinator's own keys.
    corrupt: BTreeSet<PeerKey>,
    /// The honest contributions by blob, each with its author and the hash of its update.
    contributions: BTreeMap<Hash, (PeerKey, Hash, Sealed)>,
    /// Shares by blob and position of the seed, then by their x coordinate.
    shares: BTreeMap<(Hash, usize), BTreeMap<u8, Secret>>,
    /// Hashes of seeds that it learned in some other way.
    stolen: BTreeSet<Hash>,
}

impl Secrecy {
    pub(crate) fn new(corrupt: BTreeSet<PeerKey>) -> Secrecy {
        Secrecy { corrupt, ..Secrecy::default() }
    }

    /// An honest site sent a contribution. `update` is the hash of its bytes before masking.
    pub(crate) fn observe_contribution(&mut self, masked: Masked<'_>, update: Hash) {
        self.contributions.insert(masked.root, (masked.site, update, masked.sealed.clone()));
    }

    /// The shares that `holder` revealed for a sum, laid out as in an `Unmasking`.
    pub(crate) fn observe_shares(&mut self, holder: PeerKey, sum: &[Masked<'_>], shares: &[Secret]) {
        let mut shares = shares.iter();
        for masked in sum {
            let sites = &masked.sealed.sites;
            let Some(x) = (1..).zip(sites).find(|(_, site)| **site == holder).map(|(x, _)| x) else { return };
            for (position, site) in sites.iter().enumerate() {
                let cancels = *site != masked.site && sum.iter().any(|other| other.site == *site);
                if !cancels && let Some(share) = shares.next() {
                    self.shares.entry((masked.root, position)).or_default().entry(x).or_insert(*share);
                }
            }
        }
    }

    /// The coordinator can compute the seeds with these hashes.
    pub(crate) fn observe_seeds(&mut self, hashes: &[Hash]) {
        self.stolen.extend(hashes);
    }

    fn known_seeds(&self) -> BTreeSet<Hash> {
        let combine = |shares: &BTreeMap<u8, Secret>| {
            Hash::of(&combine_shares(&shares.iter().map(|(x, share)| (*x, *share)).collect::<Vec<_>>()))
        };
        self.shares.values().map(combine).chain(self.stolen.iter().copied()).collect()
    }

    /// The sites with an update that the coordinator can derive.
    pub(crate) fn exposed(&self) -> BTreeSet<PeerKey> {
        let known = self.known_seeds();
        let equation = |(author, update, sealed): &(PeerKey, Hash, Sealed)| {
            let masks = sealed.sites.iter().zip(&sealed.secrets);
            let hidden = masks.filter(|(site, seed)| !self.corrupt.contains(site) && !known.contains(seed));
            let terms =
                hidden.map(|(site, seed)| (Unknown::Mask(*seed), if author <= site { 1 } else { -1 }));
            terms.chain([(Unknown::Update(*author, *update), 1)]).collect()
        };
        let solved = reduce(self.contributions.values().map(equation).collect());
        let alone = solved.iter().filter(|equation| equation.len() == 1).flat_map(BTreeMap::keys);
        let sites = alone.filter_map(|unknown| match unknown {
            Unknown::Update(site, _) => Some(*site),
            Unknown::Mask(_) => None,
        });
        sites.collect()
    }
}

/// Gauss-Jordan elimination. Afterwards an unknown is determined exactly if it stands alone in an equation.
fn reduce(mut equations: Vec<Equation>) -> Vec<Equation> {
    for index in 0..equations.len() {
        let pivot = equations[index].clone();
        let Some((unknown, scale)) = pivot.first_key_value() else { continue };
        for (_, equation) in equations.iter_mut().enumerate().filter(|(other, _)| *other != index) {
            let Some(factor) = equation.get(unknown).copied() else { continue };
            equation.values_mut().for_each(|value| *value = *value * scale % PRIME);
            for (term, coefficient) in &pivot {
                let value = equation.entry(*term).or_default();
                *value = (*value - factor * coefficient) % PRIME;
            }
            equation.retain(|_, value| *value != 0);
        }
    }
    equations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn determined(equations: &[&[(u8, i64)]]) -> Vec<Unknown> {
        let equation =
            |terms: &&[(u8, i64)]| terms.iter().map(|(name, value)| (unknown(*name), *value)).collect();
        let solved = reduce(equations.iter().map(equation).collect());
        solved.into_iter().filter(|equation| equation.len() == 1).flat_map(BTreeMap::into_keys).collect()
    }

    fn unknown(name: u8) -> Unknown {
        Unknown::Mask(Hash([name; 32]))
    }

    #[test]
    fn only_what_follows_from_the_equations_is_determined() {
        // (a + b + c) - (a + b) = c.
        assert_eq!(determined(&[&[(1, 1), (2, 1), (3, 1)], &[(1, 1), (2, 1)]]), [unknown(3)]);
        // Three differences in a circle have rank 2, and three pairwise sums have rank 3.
        assert_eq!(determined(&[&[(1, 1), (2, -1)], &[(2, 1), (3, -1)], &[(3, 1), (1, -1)]]), []);
        assert_eq!(determined(&[&[(1, 1), (2, 1)], &[(2, 1), (3, 1)], &[(3, 1), (1, 1)]]).len(), 3);
    }
}
