//! Caches verified signatures and the transition plans of recent blocks.
//!
//! A contribution's signature is seen with its announcement, in a proposal and in the certified block; a
//! vote's is seen alone and in the certificate. A proposal is planned once to vote on it and once to
//! apply it. All results depend only on their inputs, so caching changes no answer. Sessions that share
//! a charter share its cache.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bincode::Encode;

use super::plan::Plan;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signature, Signed};
use crate::basics::wire;

/// The number of signatures at which the older half is evicted.
const SIGNATURES: usize = 8192;
/// Plans that are kept.
const PLANS: usize = 4;

/// The cached results. A clone starts empty.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub signatures: KnownSignatures,
    plans: Mutex<VecDeque<(Hash, Plan)>>,
}

/// Verified signatures. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownSignatures(Arc<Mutex<Signatures>>);

/// Two generations: the older one goes when the younger is full.
#[derive(Debug, Default)]
struct Signatures {
    younger: BTreeSet<Hash>,
    older: BTreeSet<Hash>,
}

impl Clone for Cache {
    fn clone(&self) -> Cache {
        Cache::default()
    }
}

impl Cache {
    /// Reports the cache's size.
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        let signatures = entered(&self.signatures.0);
        let length = signatures.younger.len() + signatures.older.len();
        report_size(to, "verified signatures", length, SIGNATURES);
        report_size(to, "plans", entered(&self.plans).len(), PLANS);
    }

    /// The plan of a block, if it is cached.
    pub(crate) fn plan(&self, question: &Hash) -> Option<Plan> {
        let plans = entered(&self.plans);
        plans.iter().find(|(known, _)| known == question).map(|(_, plan)| plan.clone())
    }

    /// Caches the plan of a block.
    pub(crate) fn keep_plan(&self, question: Hash, plan: &Plan) {
        let mut plans = entered(&self.plans);
        if plans.len() >= PLANS {
            plans.pop_front();
        }
        plans.push_back((question, plan.clone()));
    }
}

impl KnownSignatures {
    /// Whether a statement's signature is valid in `domain` and `scope`.
    pub(crate) fn statement_holds<T: Encode>(
        &self,
        signed: &Signed<T>,
        domain: Domain,
        scope: Scope,
    ) -> bool {
        self.holds(&signed.by, domain, scope, &signed.content, &signed.signature)
    }

    /// Whether `signature` is `key`'s over `content`.
    pub(crate) fn holds<T: Encode>(
        &self,
        key: &PeerKey,
        domain: Domain,
        scope: Scope,
        content: &T,
        signature: &Signature,
    ) -> bool {
        let name = Hash::of(
            &[
                &[domain as u8][..],
                &key.0,
                &scope.session.0,
                &scope.generation.to_le_bytes(),
                &signature.0,
                &wire::encode(content),
            ]
            .concat(),
        );
        if entered(&self.0).knows(&name) {
            return true;
        }
        let holds = key.verify(domain, scope, content, signature);
        if holds {
            entered(&self.0).keep(name);
        }
        holds
    }
}

impl Signatures {
    fn knows(&self, name: &Hash) -> bool {
        self.younger.contains(name) || self.older.contains(name)
    }

    fn keep(&mut self, name: Hash) {
        if self.younger.len() >= SIGNATURES / 2 {
            self.older = std::mem::take(&mut self.younger);
        }
        self.younger.insert(name);
    }
}

/// Ignores poisoning: a panic cannot leave the cache half updated.
fn entered<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::identity::Signer;

    #[test]
    fn what_holds_is_known_and_nothing_else_is_taken_for_it() {
        let (cache, signer) = (Cache::default(), Signer::from_seed([1; 32]));
        let scope = Scope { session: Hash::of(b"session"), generation: 0 };
        let (key, signature) = (signer.key(), signer.sign(Domain::Vote, scope, &7_u64));
        for _ in 0..2 {
            assert!(cache.signatures.holds(&key, Domain::Vote, scope, &7_u64, &signature));
            assert!(!cache.signatures.holds(&key, Domain::Vote, scope, &8_u64, &signature));
            assert!(!cache.signatures.holds(&key, Domain::Join, scope, &7_u64, &signature));
            let later = Scope { generation: 1, ..scope };
            assert!(!cache.signatures.holds(&key, Domain::Vote, later, &7_u64, &signature));
            let other = Signer::from_seed([2; 32]).key();
            assert!(!cache.signatures.holds(&other, Domain::Vote, scope, &7_u64, &signature));
        }
        assert_eq!(entered(&cache.signatures.0).younger.len(), 1);
    }

    #[test]
    fn it_is_bounded() {
        let mut signatures = Signatures::default();
        let name = |number: usize| Hash::of(&number.to_le_bytes());
        (0..3 * SIGNATURES).for_each(|number| signatures.keep(name(number)));
        assert!(signatures.younger.len() + signatures.older.len() <= SIGNATURES);
        assert!(signatures.knows(&name(3 * SIGNATURES - 1)) && !signatures.knows(&name(0)));
    }
}
