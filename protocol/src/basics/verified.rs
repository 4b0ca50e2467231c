//! A per-thread cache of valid signatures, for threads that run many peers. Verifying each signature at
//! every peer would be nearly half of a simulation's work.
//!
//! The cache never changes a result, and is off unless a thread enables it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use super::identity::{Hash, PeerKey, Signature};

/// The cache is cleared at this size. That costs little, because all peers receive a statement at about
/// the same time.
const KEPT: usize = 1 << 14;

thread_local! {
    static VALID: RefCell<Option<BTreeSet<Hash>>> = const { RefCell::new(None) };
}

/// Enables the cache on this thread.
pub fn cache_on_this_thread() {
    VALID.set(Some(BTreeSet::new()));
}

/// The result of `check`, which is skipped if the signature is cached as valid.
pub(super) fn cached(
    key: &PeerKey,
    bytes: &[u8],
    signature: &Signature,
    check: impl FnOnce() -> bool,
) -> bool {
    VALID.with_borrow_mut(|valid| {
        let Some(valid) = valid else { return check() };
        if valid.len() == KEPT {
            valid.clear();
        }
        let statement = Hash::of(&[&key.0[..], &signature.0[..], bytes].concat());
        valid.contains(&statement) || (check() && valid.insert(statement))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_valid_statement_goes_unchecked() {
        let holds = |key, byte, signature, valid| {
            cached(&PeerKey([key; 32]), &[byte], &Signature([signature; 64]), || valid)
        };
        assert!(holds(1, 1, 1, true) && !holds(1, 1, 1, false), "no cache unless asked for");
        cache_on_this_thread();
        assert!(holds(1, 1, 1, true) && holds(1, 1, 1, false));
        for _ in 0..2 {
            assert!(!holds(2, 1, 1, false) && !holds(1, 2, 1, false) && !holds(1, 1, 2, false));
        }
    }
}
