//! Reads the FlatBuffers tables in which Arrow describes its data. Anything out of bounds reads as absent.

/// The little-endian unsigned integer of `width` bytes at a position.
pub(super) fn unsigned(bytes: &[u8], at: usize, width: usize) -> Option<u64> {
    let bytes = bytes.get(at..)?.get(..width)?;
    Some(bytes.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

/// The same as a length or a position.
pub(super) fn size(bytes: &[u8], at: usize, width: usize) -> Option<usize> {
    usize::try_from(unsigned(bytes, at, width)?).ok()
}

/// A table, whose fields are numbered in the order of its schema.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Table<'a> {
    pub(super) fn root(bytes: &'a [u8]) -> Option<Table<'a>> {
        Some(Table { bytes, at: size(bytes, 0, 4)? })
    }

    /// The position of a field, from the table's vtable.
    fn field(self, number: usize) -> Option<usize> {
        let back = (unsigned(self.bytes, self.at, 4)? as u32).cast_signed();
        let vtable = self.at.checked_add_signed(isize::try_from(back).ok()?.checked_neg()?)?;
        let entries = self.bytes.get(vtable..)?.get(..size(self.bytes, vtable, 2)?)?;
        size(entries, 4 + 2 * number, 2).filter(|offset| *offset > 0).map(|offset| self.at + offset)
    }

    fn follow(self, at: usize) -> Option<usize> {
        at.checked_add(size(self.bytes, at, 4)?)
    }

    /// An integer field, which is 0 by default.
    pub(super) fn number(self, number: usize, width: usize) -> usize {
        self.field(number).and_then(|at| size(self.bytes, at, width)).unwrap_or(0)
    }

    pub(super) fn table(self, number: usize) -> Option<Table<'a>> {
        Some(Table { at: self.follow(self.field(number)?)?, ..self })
    }

    /// The bytes of a string, or of a vector whose items have this width.
    pub(super) fn vector(self, number: usize, width: usize) -> Option<&'a [u8]> {
        let at = self.follow(self.field(number)?)?;
        let length = size(self.bytes, at, 4)?.checked_mul(width)?;
        self.bytes.get(at + 4..)?.get(..length)
    }

    /// A vector of tables, which is empty by default.
    pub(super) fn tables(self, number: usize) -> Option<Vec<Table<'a>>> {
        let Some(field) = self.field(number) else { return Some(Vec::new()) };
        let (start, count) = (self.follow(field)?, self.vector(number, 4)?.len() / 4);
        (1..=count).map(|item| Some(Table { at: self.follow(start + 4 * item)?, ..self })).collect()
    }
}
