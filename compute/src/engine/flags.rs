//! The flag bits of a batch's tokens, and the sequences that they delimit in a row of T + 1 tokens.

use crate::data::chats::UNLEARNED;
use std::ops::Range;

/// Marks the first token of a packed sequence. It has position 0, no token from it on attends to an earlier one, and
/// it is never a target.
pub(crate) const FIRST: u32 = 1 << 30;
/// Fills a row after its last sequence.
pub(crate) const PADDING: u32 = FIRST | UNLEARNED;
/// The bits that hold a token's ID.
pub(crate) const TOKEN: u32 = FIRST - 1;

/// Whether the loss covers this token.
pub(crate) fn is_learned(token: u32) -> bool {
    token & !TOKEN == 0
}

/// Whether a row holds packed sequences. Otherwise it is one window of a text.
pub(crate) fn is_packed(row: &[u32]) -> bool {
    row.iter().any(|token| token & FIRST != 0)
}

/// The inputs of each sequence in a row. A packed sequence ends with the input that predicts its last learned token,
/// because nothing after that affects the loss. A window has all T inputs.
pub(crate) fn sequences(row: &[u32]) -> impl Iterator<Item = Range<usize>> {
    let (is_packed, mut end) = (is_packed(row), 0);
    row.chunk_by(|_, next| next & FIRST == 0).filter_map(move |sequence| {
        let start = end;
        end += sequence.len();
        let last = sequence[1..].iter().rposition(|target| !is_packed || is_learned(*target))?;
        Some(start..start + last + 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packed_sequence_ends_at_its_last_learned_token() {
        let (first, read) = (FIRST | 5, UNLEARNED | 5);
        let row = [first, read, 5, 5, read, first, read, first, 5, PADDING, PADDING];
        assert_eq!(sequences(&row).collect::<Vec<_>>(), [0..3, 7..8]);
        assert_eq!(sequences(&[PADDING; 4]).count(), 0);
        assert!(sequences(&[read; 4]).eq(std::iter::once(0..3)));
    }
}
