//! Matrix products on the GPU: operand layouts and the choice of tile size.

use driftless_shaders as shaders;

use super::epilogue::Epilogue;
use super::pairs::Pairs;
use super::tiles::{TILINGS, Tile, Tiling};
use super::{Dispatch, Gpu, Kernel, View};

/// A split depth gives at most this many workgroups, which fill the largest GPUs. It also bounds the partial sums to 16 MiB.
const ENOUGH_WORKGROUPS: usize = 256;
/// The least depth of each part.
const MIN_DEPTH: usize = 256;
/// A product with a dimension below this, such as one with a LoRA matrix, stays in f32.
const THIN: usize = 64;

/// The sizes of a product (rows, columns) = a b, and how its operands are stored. What lies along a stored row has to be a
/// multiple of four.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Product {
    pub rows: usize,
    pub columns: usize,
    pub depth: usize,
    /// a is stored (depth, rows).
    pub a_transposed: bool,
    /// b is stored (columns, depth).
    pub b_transposed: bool,
    /// The number of consecutive products of this shape.
    pub batch: usize,
    /// Which columns are paired. This requires a transposed b.
    pub pairs: Pairs,
    /// If a is some columns of a wider matrix: the first of them, and the length of that matrix's rows.
    pub a_within: Option<[usize; 2]>,
    /// Whether the result is known to be symmetric, so that half of it is copied. The epilogue must store one matrix in f32.
    pub is_symmetric: bool,
}

impl Product {
    /// (rows, columns) = (rows, depth) x (depth, columns), all stored as they are.
    pub(crate) fn new(rows: usize, columns: usize, depth: usize) -> Product {
        Product {
            rows,
            columns,
            depth,
            a_transposed: false,
            b_transposed: false,
            batch: 1,
            pairs: Pairs::NONE,
            a_within: None,
            is_symmetric: false,
        }
    }

    /// With a stored as its transpose: the gradient of weights.
    pub(crate) fn a_transposed(self) -> Product {
        Product { a_transposed: true, ..self }
    }

    /// With b stored as its transpose: the gradient of what weights were applied to.
    pub(crate) fn b_transposed(self) -> Product {
        Product { b_transposed: true, ..self }
    }

    /// With weights whose results are taken in pairs.
    pub(crate) fn paired(self, pairs: Pairs) -> Product {
        Product { pairs, ..self }
    }

    /// With a stored from column `first` on, in rows of `stride` values.
    pub(crate) fn a_within(self, first: usize, stride: usize) -> Product {
        Product { a_within: Some([first, stride]), ..self }
    }

    /// Workgroups with tiles of this side.
    fn tiles(&self, side: usize) -> usize {
        self.rows.div_ceil(side) * self.columns.div_ceil(side) * self.batch
    }

    /// The tile size to use without tuning. Larger tiles read less memory, and pay off if there are enough of them to
    /// fill all compute units.
    fn side(&self) -> usize {
        [128, 64].into_iter().find(|side| self.tiles(*side) >= 64).unwrap_or(32)
    }

    /// The number of equal parts that the depth is split into.
    fn splits(&self, gpu: &Gpu, tiling: Tiling) -> usize {
        if !tiling.is_split || self.batch > 1 || self.is_symmetric {
            return 1;
        }
        let most = (ENOUGH_WORKGROUPS / self.tiles(tiling.tile.side(gpu))).min(self.depth / MIN_DEPTH);
        (2..=most).rfind(|splits| self.depth.is_multiple_of(4 * splits)).unwrap_or(1)
    }

    /// The tilings that are worth timing.
    pub(super) fn candidates(&self, gpu: &Gpu) -> impl Iterator<Item = Tiling> {
        let is_cooperative = gpu.cooperative.is_some() && self.rows.min(self.columns).min(self.depth) >= THIN;
        let possible =
            TILINGS.into_iter().filter(move |tiling| is_cooperative || tiling.tile != Tile::Cooperative);
        possible.filter(|tiling| !tiling.is_split || self.splits(gpu, *tiling) > 1)
    }

    /// The rows and columns of a as it is stored.
    fn stored_a(&self) -> [usize; 2] {
        if self.a_transposed { [self.depth, self.rows] } else { [self.rows, self.depth] }
    }

    /// Adds the constants of the result, and of its epilogue.
    fn result(&self, kernel: Kernel, epilogue: Epilogue<'_>) -> Kernel {
        epilogue
            .constants(kernel)
            .with("M", self.rows)
            .with("N", self.columns)
            .with("SUMMED", self.summed(epilogue) / 4)
    }

    /// The number of column sums that an epilogue stores.
    fn summed(&self, epilogue: Epilogue<'_>) -> usize {
        match epilogue {
            Epilogue::WithSums { .. } => self.columns,
            Epilogue::WithRowSums { .. } => self.rows,
            _ => 0,
        }
    }

    /// Adds the constants of the operands.
    fn operands(&self, kernel: Kernel, splits: usize) -> Kernel {
        let [a_rows, a_columns] = self.stored_a();
        let [a_first, a_stride] = self.a_within.unwrap_or([0, a_columns]);
        let [b_rows, b_stride] =
            if self.b_transposed { [self.columns, self.depth] } else { [self.depth, self.columns] };
        for along in [a_first, a_columns, a_stride, b_stride, self.columns] {
            debug_assert!(along.is_multiple_of(4), "{self:?}");
        }
        debug_assert!(self.b_transposed || self.pairs == Pairs::NONE, "{self:?}");
        let operand = |kernel: Kernel, name: &str, is_deep: bool, rows: usize, stride: usize| {
            let step = if is_deep && splits > 1 { self.depth } else { rows * stride } / splits;
            kernel
                .with(&format!("{name}_DEEP"), is_deep.into())
                .with(&format!("{name}_VECTORS"), stride / 4)
                .with(&format!("{name}_STEP"), step / 4)
                .with(&format!("{name}_LAST"), self.batch * rows * stride / 4 - 1)
        };
        let kernel = operand(kernel, "A", !self.a_transposed, a_rows, a_stride);
        operand(kernel, "B", self.b_transposed, b_rows, b_stride)
            .with("A_FIRST", a_first / 4)
            .with("PAIRED", self.pairs.end)
            .with("SPAN", self.pairs.span)
            .with("K", self.depth / splits)
            .with("SYMMETRIC", self.is_symmetric.into())
    }

    /// The dispatch that makes this product of `a` and `b`.
    pub(crate) fn dispatch(&self, gpu: &Gpu, a: View<'_>, b: View<'_>, epilogue: Epilogue<'_>) -> Dispatch {
        let of = |tiling| self.dispatch_with(gpu, tiling, a, b, epilogue);
        of(gpu.tiling(self, of).unwrap_or_else(|| Tiling::whole(Tile::Floats(self.side()))))
    }

    /// Makes the product of `a` and `b` with a given tiling.
    pub(super) fn dispatch_with(
        &self,
        gpu: &Gpu,
        tiling: Tiling,
        a: View<'_>,
        b: View<'_>,
        epilogue: Epilogue<'_>,
    ) -> Dispatch {
        let (size, splits) = (self.rows * self.columns, self.splits(gpu, tiling));
        let tiles = |epilogue| self.dispatch_tiles(gpu, tiling.tile, splits, [a, b], epilogue);
        if self.is_symmetric {
            let (mirror, across) = (
                Kernel::new("mirror", &[shaders::MIRROR]).with("N", self.rows),
                self.rows.div_ceil(64) as u32,
            );
            return tiles(epilogue).followed_by(gpu.dispatch(
                &mirror,
                &epilogue.buffers()[..1],
                [across, across, self.batch as u32],
            ));
        }
        if splits == 1 {
            return tiles(epilogue);
        }
        let partials = gpu.partial_sums([splits * size, splits * self.summed(epilogue)]);
        let [into, sums] = [partials[0].all(), partials[1].all()];
        let partial = match epilogue {
            Epilogue::WithSums { .. } => Epilogue::WithSums { into, sums },
            Epilogue::WithRowSums { .. } => Epilogue::WithRowSums { into, sums },
            _ => Epilogue::Replace { into, scale: 1.0 },
        };
        let add = Kernel::new("add_partials", &[&[shaders::ADD_PARTIALS], epilogue.files()].concat());
        let (add, buffers) = (
            self.result(add, epilogue).with("SPLITS", splits),
            [vec![into, sums], epilogue.buffers()].concat(),
        );
        let add = gpu.dispatch(&add, &buffers, [(size / 4).div_ceil(256) as u32, 1, 1]);
        self.dispatch_tiles(gpu, tiling.tile, splits, [a, b], partial).followed_by(add)
    }

    fn dispatch_tiles(
        &self,
        gpu: &Gpu,
        tile: Tile,
        splits: usize,
        [a, b]: [View<'_>; 2],
        epilogue: Epilogue<'_>,
    ) -> Dispatch {
        let (side, kernel) =
            (tile.side(gpu), Kernel::new(tile.name(), &[&[shaders::PRODUCT], epilogue.files()].concat()));
        let kernel = self
            .operands(self.result(kernel, epilogue), splits)
            .with_stored("a", a)
            .with_stored("b", b)
            .with("SIDE", side);
        let kernel = match gpu.cooperative.filter(|_| tile == Tile::Cooperative) {
            Some(cooperative) => cooperative.complete(kernel),
            None => Kernel::new(kernel.name, &[&kernel.source, shaders::MATMUL]),
        };
        let groups = [self.columns.div_ceil(side), self.rows.div_ceil(side), self.batch * splits];
        let columns =
            if self.is_symmetric { self.columns.midpoint(side).min(self.columns) } else { self.columns };
        let flops = 2.0 * (self.batch * self.rows * columns) as f64 * self.depth as f64;
        gpu.dispatch_in_parts(
            &kernel,
            &[vec![a, b], epilogue.buffers()].concat(),
            groups.map(|count| count as u32),
            flops,
        )
    }
}

#[cfg(test)]
mod tests;
