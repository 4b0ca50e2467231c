//! Assembles kernels from WGSL sources and constants, and binds them to buffers.

use super::Array;
use std::fmt::Write;

/// A compute shader: constants, then the text of one or more files, whose entry point is `main`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kernel {
    /// Its name in profilers and errors.
    pub name: &'static str,
    pub source: String,
}

impl Kernel {
    /// A kernel made of these sources, concatenated.
    pub(crate) fn new(name: &'static str, files: &[&str]) -> Kernel {
        Kernel { name, source: files.concat() }
    }

    /// With `const NAME: u32` before its text.
    pub(crate) fn with(mut self, name: &str, value: usize) -> Kernel {
        self.source.insert_str(0, &format!("const {name}: u32 = {value}u;\n"));
        self
    }

    /// With `const NAME: f32` before its text.
    pub(crate) fn with_float(mut self, name: &str, value: f32) -> Kernel {
        let mut line = String::new();
        // `{:e}` prints the shortest digits that read back as the same f32.
        let _ = writeln!(line, "const {name}: f32 = f32({value:e});");
        self.source.insert_str(0, &line);
        self
    }

    /// Declares how the vector array `name` is stored, in f32 or f16: the type `stored_NAME`, and the conversions
    /// `load_NAME` and `store_NAME`. They work on every driver, even without f16 arithmetic.
    pub(crate) fn with_stored(mut self, name: &str, of: View<'_>) -> Kernel {
        let (stored, load, store) = match of.array.is_f16() {
            false => ("vec4f", "value", "value"),
            true => (
                "vec2u",
                "vec4f(unpack2x16float(value.x), unpack2x16float(value.y))",
                "vec2u(pack2x16float(value.xy), pack2x16float(value.zw))",
            ),
        };
        let text = format!(
            "alias stored_{name} = {stored};\n\
             fn load_{name}(value: stored_{name}) -> vec4f {{ return {load}; }}\n\
             fn store_{name}(value: vec4f) -> stored_{name} {{ return {store}; }}\n"
        );
        self.source.insert_str(0, &text);
        self
    }
}

/// Some values of an array, as a kernel sees them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub array: &'a Array,
    /// The first value: a multiple of [`Array::ALIGNMENT`].
    pub offset: usize,
    pub len: usize,
}

impl Array {
    /// A view of the whole array.
    pub(crate) fn all(&self) -> View<'_> {
        self.part(0, self.len())
    }

    /// `len` values from `offset` on, which is a multiple of [`Array::ALIGNMENT`]; of twice that where values have 16 bits.
    pub(crate) fn part(&self, offset: usize, len: usize) -> View<'_> {
        debug_assert!(self.bytes(offset).is_multiple_of(4 * Array::ALIGNMENT as u64));
        debug_assert!(offset + len <= self.len());
        View { array: self, offset, len }
    }
}

/// A row of `groups` workgroups, folded into a grid if it exceeds one dimension's limit. Kernels compute their index
/// as `id.x + id.y * groups.x`, and return if it is past the end.
pub(crate) fn in_a_row(groups: usize) -> [u32; 3] {
    const MOST: usize = 65_535;
    let rows = groups.div_ceil(MOST).max(1);
    [groups.div_ceil(rows) as u32, rows as u32, 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_come_before_the_text_and_read_back_as_they_are() {
        let kernel = Kernel::new("test", &["fn a() {}", "\n"]).with("ROWS", 7).with_float("SCALE", 0.1);
        assert_eq!(kernel.source, "const SCALE: f32 = f32(1e-1);\nconst ROWS: u32 = 7u;\nfn a() {}\n");
    }

    #[test]
    fn a_row_of_workgroups_covers_all_and_fits_the_grid() {
        for groups in [0, 1, 65_535, 65_536, 1 << 20, 10_000_001] {
            let [x, y, z] = in_a_row(groups);
            assert!(x as usize * y as usize >= groups && x <= 65_535 && y <= 65_535 && z == 1);
            assert!((x as usize * y as usize) < groups + y as usize + 1);
        }
    }
}
