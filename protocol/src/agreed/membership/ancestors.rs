//! A sample of the chain's earlier blocks, by which a peer can tell that a snapshot is from another branch than its own.
//!
//! The sample thins out with age. It shows every branch that is at least an eighth as long as the snapshot's own.

use super::ControlPage;
use crate::agreed::block::Height;
use crate::basics::identity::Hash;

/// A height that is a multiple of 2^k stays for this many times 2^k blocks.
const LIFETIME: u64 = 16;

impl ControlPage {
    /// The sample, and this page's own block, whose hash is `head`.
    fn ancestry(&self, head: Hash) -> impl Iterator<Item = (Height, [u8; 8])> {
        self.ancestors.iter().copied().chain([(self.height, std::array::from_fn(|at| head.0[at]))])
    }

    /// Adds this page's own block to the sample, before the page advances to the next height.
    pub(crate) fn add_ancestor(&mut self, head: Hash) {
        let stays =
            |height: Height| height > 0 && (self.height - height) >> height.trailing_zeros() < LIFETIME;
        self.ancestors = self.ancestry(head).filter(|(height, _)| stays(*height)).collect();
    }

    /// The first height at which two chains are known to differ. Each page comes with the hash of its block.
    pub(crate) fn conflict(&self, head: Hash, other: &ControlPage, other_head: Hash) -> Option<Height> {
        let differs = |own: &(Height, [u8; 8])| {
            other.ancestry(other_head).any(|(height, hash)| height == own.0 && hash != own.1)
        };
        self.ancestry(head).find(differs).map(|(height, _)| height)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::membership::LeaseRules;

    /// The last page and hash of a chain that leaves the main one after the height `fork`.
    fn chain(fork: Height, end: Height) -> (ControlPage, Hash) {
        let mut page =
            ControlPage::genesis(1, Vec::new(), LeaseRules { target: 0, max_lag: 1, window: 1, batch: 1 });
        let hash = |height: Height| Hash::of(format!("{height} {}", height > fork).as_bytes());
        for height in 0..end {
            page.add_ancestor(hash(height));
            page.height += 1;
        }
        (page, hash(end))
    }

    #[test]
    fn a_branch_of_an_eighth_is_found_and_a_prefix_is_no_conflict() {
        let (main, head) = chain(Height::MAX, 3000);
        assert!(main.ancestry(head).count() < 80);
        for fork in (0..3000_u64).step_by(97).chain([2998]) {
            let end = fork + (3000 - fork).div_ceil(8);
            let ((branch, tip), (prefix, last)) = (chain(fork, end), chain(end, end));
            assert!(branch.conflict(tip, &main, head).is_some_and(|height| height > fork), "{fork}");
            assert_eq!(prefix.conflict(last, &main, head), None);
        }
    }
}
