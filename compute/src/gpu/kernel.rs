//! Assembles kernels from WGSL sources and constants, and binds them to buffers.

use super::Array;
use std::fmt::Write;

/// A compute shader: constants, then the text of one or more files, whose entry point is `main`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

    /// With another source after its text.
    pub(crate) fn and(mut self, file: &str) -> Kernel {
        self.source.push_str(file);
        self
    }

    /// Declares how the arrays called `name` are stored, in f32 or f16: the type `stored_NAME` of four values, and the
    /// conversions `load_NAME` and `store_NAME`. `stored_pair_NAME` and `store_pair_NAME` are for two values. They work on every
    /// driver, even without f16 arithmetic.
    pub(crate) fn with_stored(self, name: &str, of: View<'_>) -> Kernel {
        let (stored, pair, load, store) = match of.array.is_f16() {
            false => ("vec4f", "vec2f", "value", "value"),
            // Some GPUs round toward zero, and would turn an overflow into the largest value. It has to be noticed, so it becomes NaN.
            true => (
                "vec2u",
                "u32",
                "vec4f(unpack2x16float(value.x), unpack2x16float(value.y))",
                "select(pack2x16float(value), 0x7e007e00u, max(abs(value.x), abs(value.y)) > 65504.0)",
            ),
        };
        self.and(&format!(
            "alias stored_{name} = {stored};\nalias stored_pair_{name} = {pair};\n\
             fn load_{name}(value: {stored}) -> vec4f {{ return {load}; }}\n\
             fn store_pair_{name}(value: vec2f) -> {pair} {{ return {store}; }}\n\
             fn store_{name}(value: vec4f) -> {stored} {{ return {stored}(store_pair_{name}(value.xy), store_pair_{name}(value.zw)); }}\n"
        ))
    }

    /// Adds `weights.wgsl` for a matrix of any number type, of which so many values are `fetched` at once.
    pub(super) fn with_weights(self, of: View<'_>, fetched: usize) -> Kernel {
        let packing = of.array.packing();
        let words = (packing.bits() * fetched / 32).clamp(1, 4);
        let (element, repeated) = match words {
            1 => ("u32", "vec4u(words)"),
            2 => ("vec2u", "words.xyxy"),
            _ => ("vec4u", "words"),
        };
        let [scales, levels] = of.array.tables();
        self.and(driftless_shaders::WEIGHTS)
            .and(&format!(
                "alias Words = {element};\nfn four_words(words: Words) -> vec4u {{ return {repeated}; }}\n"
            ))
            .with("WORDS", words)
            .with("FETCHED", fetched)
            .with("BITS", packing.bits())
            .with("IS_HALF", of.array.is_f16().into())
            .with("SCALES", scales)
            .with("LEVELS", levels)
    }

    /// Its text with a copy of the body for each turn of the loops that are marked `// unrolled`. WGSL cannot ask a compiler
    /// for that, and an array stays in registers only if all its indices are constant.
    ///
    /// # Panics
    /// If such a loop does not count from 0 to a constant from [`Kernel::with`].
    pub(super) fn unrolled(&self) -> String {
        let mut text = String::new();
        self.unroll(&self.source.lines().collect::<Vec<_>>(), &mut text);
        text
    }

    fn unroll(&self, mut lines: &[&str], text: &mut String) {
        while let Some((line, rest)) = lines.split_first() {
            lines = rest;
            if !line.ends_with("{ // unrolled") {
                text.extend([line, "\n"]);
                continue;
            }
            let (counter, turns, len) = self.loop_at(line, rest).expect("a loop from 0 to a constant");
            for turn in 0..turns {
                let _ = writeln!(text, "{{ const {counter} = {turn}u;");
                self.unroll(&rest[..len], text);
                text.push_str("}\n");
            }
            lines = &rest[len + 1..];
        }
    }

    /// The counter, the number of turns and the number of lines of the loop that begins with `head`.
    fn loop_at<'a>(&self, head: &'a str, rest: &[&str]) -> Option<(&'a str, usize, usize)> {
        let (indent, head) = head.split_once("for (var ")?;
        let (counter, head) = head.split_once(" = 0u; ")?;
        let bound = head.split_once("< ")?.1.split_once(';')?.0;
        let turns = self.source.split_once(&format!("const {bound}: u32 = "))?.1.split_once('u')?.0;
        Some((
            counter,
            turns.parse().ok()?,
            rest.iter().position(|line| line.strip_prefix(indent) == Some("}"))?,
        ))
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
    fn marked_loops_are_unrolled_also_within_each_other() {
        let source = "for (var i = 0u; i < TWO; i++) { // unrolled\n for (var j = 0u; j < ONE; j++) { // unrolled\n  f(i, j);\n }\n}\nend";
        let unrolled = Kernel::new("test", &[source]).with("ONE", 1).with("TWO", 2).unrolled();
        let turn = |i| format!("{{ const i = {i}u;\n{{ const j = 0u;\n  f(i, j);\n}}\n}}\n");
        assert!(unrolled.ends_with(&format!("= 1u;\n{}{}end\n", turn(0), turn(1))), "{unrolled}");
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
