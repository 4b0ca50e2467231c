//! Cuts a model's files into the pieces that joiners share, and chooses whom to ask for which. It uses no sockets and no clock.
//!
//! The creator's uplink limits everybody, so it is asked only for pieces that no other joiner has or is getting.

use driftless_network::blobs::{GROUP, Part, group_count};
use driftless_protocol::agreed::manifest::DataFile;
use driftless_protocol::session::message::DownloadState;
use driftless_protocol::{Hash, PeerKey};

/// The groups of the smallest piece (256 KiB), and of the largest unless there would be too many (4 MiB).
const PIECE: (u64, u64) = (16, 256);
/// The number of pieces of a model in between.
const USUAL: u64 = 256;

/// The pieces of a download, and which of them are here.
pub(super) struct Pieces {
    own: PeerKey,
    all: Vec<Vec<Part>>,
    /// Their indices in an order of this peer's own, so that two joiners seldom choose the same at once.
    order: Vec<usize>,
    /// One bit for each.
    pub held: Vec<u8>,
}

/// What a source is asked for.
#[derive(Clone, Copy)]
pub(super) enum Offer<'a> {
    All,
    /// What a joiner has.
    Held(&'a DownloadState),
    /// What none of these joiners has or is getting.
    AllBut(&'a [(PeerKey, DownloadState)]),
}

impl Pieces {
    pub(super) fn of(files: &[DataFile], own: PeerKey) -> Pieces {
        let total: u64 = files.iter().map(|file| group_count(file.length)).sum();
        let size =
            (total / USUAL).clamp(PIECE.0, PIECE.1).max(total.div_ceil(DownloadState::MAX_PIECES as u64));
        let (mut all, mut before) = (vec![Vec::new(); total.div_ceil(size) as usize], 0);
        for &DataFile { root, length, .. } in files {
            let mut start = 0;
            while start < group_count(length) {
                let index = (before + start) / size;
                let end = ((index + 1) * size - before).min(group_count(length));
                all[index as usize].push(Part { root, length, groups: start..end });
                start = end;
            }
            before += start;
        }
        let mut order: Vec<usize> = (0..all.len()).collect();
        order.sort_by_cached_key(|index| Hash::of(&[&own.0[..], &index.to_le_bytes()].concat()));
        Pieces { held: vec![0; all.len().div_ceil(8)], own, all, order }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn parts(&self, index: usize) -> &[Part] {
        &self.all[index]
    }

    pub(super) fn bytes(&self, index: usize) -> u64 {
        self.all[index]
            .iter()
            .map(|part| (part.groups.end * GROUP).min(part.length) - part.groups.start * GROUP)
            .sum()
    }

    pub(super) fn mark(&mut self, index: usize) {
        self.held[index / 8] |= 1 << (index % 8);
    }

    pub(super) fn is_complete(&self) -> bool {
        (0..self.len()).all(|index| has(&self.held, index))
    }

    /// A missing piece of an offer that is not `running`.
    pub(super) fn choose(&self, offer: Offer<'_>, running: impl Fn(usize) -> bool) -> Option<usize> {
        let is_offered = |index: usize| match offer {
            Offer::All => true,
            Offer::Held(other) => has(&other.held, index),
            Offer::AllBut(others) => !others
                .iter()
                .any(|(_, other)| has(&other.held, index) || other.claimed.contains(&(index as u32))),
        };
        let wanted = || {
            self.order
                .iter()
                .copied()
                .filter(|index| !has(&self.held, *index) && is_offered(*index) && !running(*index))
        };
        // The reports are always a little late, so each joiner first takes a share that its key's rank gives it.
        let others = if let Offer::AllBut(others) = offer { others } else { &[] };
        let rank = others.iter().filter(|(peer, _)| *peer < self.own).count();
        wanted().find(|index| index % (others.len() + 1) == rank).or_else(|| wanted().next())
    }
}

fn has(bits: &[u8], index: usize) -> bool {
    bits.get(index / 8).is_some_and(|byte| byte & (1 << (index % 8)) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(lengths: &[u64]) -> Pieces {
        let file = |(index, length): (usize, &u64)| DataFile {
            name: String::new(),
            root: Hash::of(&index.to_le_bytes()),
            length: *length,
        };
        Pieces::of(&lengths.iter().enumerate().map(file).collect::<Vec<_>>(), PeerKey([1; 32]))
    }

    #[test]
    fn the_pieces_cover_every_byte_once_and_are_never_too_many() {
        for lengths in
            [vec![1], vec![269_000_000], vec![200 << 30], vec![100_000; 3000], vec![5, 20 << 20, 16_385]]
        {
            let pieces = pieces(&lengths);
            assert!(pieces.len() <= 8192);
            assert_eq!(
                (0..pieces.len()).map(|index| pieces.bytes(index)).sum::<u64>(),
                lengths.iter().sum::<u64>()
            );
            let parts = pieces.all.concat();
            for (one, next) in parts.iter().zip(&parts[1..]) {
                assert_eq!(next.groups.start, if one.root == next.root { one.groups.end } else { 0 });
            }
        }
    }

    #[test]
    fn the_creator_is_asked_only_for_what_nobody_has_or_gets() {
        let (mut pieces, mut other) = (pieces(&[5 << 18]), DownloadState::default());
        (other.held, other.claimed) = (vec![0b00011], vec![2]);
        pieces.mark(0);
        let choose = |key, running| {
            pieces.choose(Offer::AllBut(&[(PeerKey([key; 32]), other.clone())]), |index| index == running)
        };
        // The lower of the two keys has the even pieces.
        assert_eq!([choose(0, 9), choose(2, 9), choose(0, 3)], [3, 4, 4].map(Some));
        assert_eq!(pieces.choose(Offer::Held(&other), |_| false), Some(1));
        assert_eq!(pieces.choose(Offer::Held(&other), |index| index == 1), None);
        (1..5).for_each(|index| pieces.mark(index));
        assert!(pieces.is_complete() && pieces.choose(Offer::All, |_| false).is_none());
    }
}
