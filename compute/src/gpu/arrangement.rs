//! The layout of a model's tensors in GPU memory. Each tensor is aligned for binding, also in f16, and padded to vectors of four.
//! Tensors with weight decay come first, so that one dispatch updates everything.

use super::{Array, View};
use std::collections::BTreeSet;
use std::ops::Range;

/// The location of some adjacent tensors in every array that has one value per parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub offset: usize,
    pub len: usize,
}

impl Place {
    pub(super) fn of<'a>(&self, array: &'a Array) -> View<'a> {
        array.part(self.offset, self.len)
    }

    /// The location of some rows of this matrix.
    pub(super) fn rows(&self, rows: &Range<usize>, width: usize) -> Place {
        Place { offset: self.offset + rows.start * width, len: rows.len() * width }
    }
}

/// A range of the flat buffer, stored on the GPU as rows of `columns` values that are `stride` apart.
#[derive(Clone, Debug)]
struct Piece {
    range: Range<usize>,
    offset: usize,
    columns: usize,
    stride: usize,
}

impl Piece {
    /// Its part of a range of the flat buffer, row by row.
    fn parts(&self, of: &Range<usize>) -> impl Iterator<Item = (Range<usize>, usize)> + use<> {
        let &Piece { range: Range { start, end }, offset, columns, stride } = self;
        let (from, to) = (start.max(of.start), end.min(of.end));
        let rows = (from - start) / columns..(to - start).div_ceil(columns);
        rows.map(move |row| {
            let first = start + row * columns;
            let part = first.max(from)..(first + columns).min(to);
            let place = offset + row * stride + part.start - first;
            (part, place)
        })
    }
}

/// Maps the engine's flat parameter buffer to GPU memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrangement {
    /// In the order of the flat buffer.
    pieces: Vec<Piece>,
    /// The offsets of the places.
    starts: Vec<usize>,
    /// The number of values on the GPU, including the padding, which is always zero.
    pub len: usize,
    /// Values before this offset get weight decay.
    pub decayed: usize,
}

impl Arrangement {
    /// Allocates at least `len` values for a range of the flat buffer.
    pub(super) fn place(&mut self, range: &Range<usize>, len: usize) -> Place {
        self.insert(range, len, range.len(), len)
    }

    /// Allocates these ranges of the flat buffer without gaps between them.
    pub(super) fn place_together<'a>(&mut self, ranges: impl Iterator<Item = &'a Range<usize>>) -> Place {
        let mut len = 0;
        for range in ranges {
            self.add(Piece {
                range: range.clone(),
                offset: self.len + len,
                columns: range.len(),
                stride: range.len(),
            });
            len += range.len();
        }
        self.allocate(len)
    }

    /// Allocates a matrix with rows of `columns` values, padding both dimensions to multiples of four.
    pub(super) fn place_matrix(&mut self, range: &Range<usize>, columns: usize) -> Place {
        let (rows, stride) = ((range.len() / columns).next_multiple_of(4), columns.next_multiple_of(4));
        if columns == stride {
            return self.place(range, rows * stride);
        }
        self.insert(range, rows * stride, columns, stride)
    }

    fn insert(&mut self, range: &Range<usize>, len: usize, columns: usize, stride: usize) -> Place {
        self.add(Piece { range: range.clone(), offset: self.len, columns, stride });
        self.allocate(len)
    }

    fn add(&mut self, piece: Piece) {
        let at = self.pieces.partition_point(|other| other.range.start < piece.range.start);
        self.pieces.insert(at, piece);
    }

    fn allocate(&mut self, len: usize) -> Place {
        let place = Place { offset: self.len, len };
        self.starts.push(place.offset);
        self.len += len.next_multiple_of(Array::F16_ALIGNMENT);
        place
    }

    /// Marks the end of the tensors with weight decay.
    pub(super) fn end_of_matrices(&mut self) {
        self.decayed = self.len;
    }

    /// Divides the values among buffers of at most `most`, as far as possible. A buffer begins with a matrix, at one of
    /// the offsets `within` a matrix, or with the vectors, which some kernels bind together.
    pub(super) fn buffers(&self, most: usize, within: Vec<usize>) -> Vec<Range<usize>> {
        let starts = self.starts.iter().copied().filter(|offset| *offset <= self.decayed);
        let cuts: BTreeSet<usize> = starts.chain(within).chain([self.len]).collect();
        let (mut buffers, mut last) = (Vec::new(), 0..0);
        for cut in cuts {
            if cut - last.start > most && !last.is_empty() {
                buffers.push(last.clone());
                last.start = last.end;
            }
            last.end = cut;
        }
        buffers.push(last);
        buffers
    }

    /// The range of the flat buffer that a place holds. Its rows must not be padded.
    pub(super) fn range_of(&self, place: Place) -> Range<usize> {
        let before = self.pieces.iter().filter(|piece| piece.offset <= place.offset);
        before.max_by_key(|piece| piece.offset).map_or(0..0, |piece| {
            let start = piece.range.start + place.offset - piece.offset;
            start..piece.range.end.min(start + place.len)
        })
    }

    /// The alignment that all parts of the flat buffer have on the GPU.
    pub(super) fn unit(&self) -> usize {
        let is_unaligned = |piece: &Piece| {
            piece.columns < piece.range.len() || !piece.offset.is_multiple_of(Array::ALIGNMENT)
        };
        if self.pieces.iter().any(is_unaligned) { 4 } else { Array::ALIGNMENT }
    }

    /// The parts of a range of the flat buffer: each as a range of it, and where it begins on the device.
    pub(super) fn parts(&self, range: Range<usize>) -> impl Iterator<Item = (Range<usize>, usize)> + '_ {
        let first = self.pieces.partition_point(|piece| piece.range.end <= range.start);
        let last = self.pieces.partition_point(|piece| piece.range.start < range.end);
        self.pieces[first..last].iter().flat_map(move |piece| piece.parts(&range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_found_where_they_were_placed() {
        let mut arrangement = Arrangement::default();
        arrangement.place(&(10..20), 12);
        arrangement.end_of_matrices();
        arrangement.place(&(0..10), 10);
        assert_eq!((arrangement.decayed, arrangement.len), (128, 256));
        let parts: Vec<_> = arrangement.parts(4..13).collect();
        assert_eq!(parts, [(4..10, 132), (10..13, 0)]);
        assert_eq!(arrangement.parts(20..25).count(), 0);
    }

    #[test]
    fn buffers_end_between_matrices_or_where_that_is_allowed() {
        let mut arrangement = Arrangement::default();
        for range in [0..128, 128..256, 256..896] {
            arrangement.place(&range, range.len());
        }
        arrangement.end_of_matrices();
        for range in [896..898, 898..900, 900..902] {
            arrangement.place(&range, range.len());
        }
        assert_eq!(
            arrangement.buffers(256, vec![512, 768]),
            [0..256, 256..512, 512..768, 768..896, 896..1280]
        );
        assert_eq!(arrangement.buffers(896, Vec::new()), [0..896, 896..1280]);
    }

    #[test]
    fn rows_of_a_matrix_are_filled_up_to_whole_vectors() {
        let mut arrangement = Arrangement::default();
        assert_eq!(arrangement.place_matrix(&(0..15), 5), Place { offset: 0, len: 4 * 8 });
        assert_eq!(arrangement.place_matrix(&(15..27), 4), Place { offset: 128, len: 4 * 4 });
        let parts: Vec<_> = arrangement.parts(0..27).collect();
        assert_eq!(parts, [(0..5, 0), (5..10, 8), (10..15, 16), (15..27, 128)]);
        let parts: Vec<_> = arrangement.parts(7..11).collect();
        assert_eq!(parts, [(7..10, 10), (10..11, 16)]);
        assert_eq!((arrangement.unit(), Arrangement::default().unit()), (4, 64));
    }
}
