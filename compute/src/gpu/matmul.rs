//! Matrix products on the GPU: their operands' layouts, and their dispatches.

use driftless_shaders as shaders;

use super::epilogue::Epilogue;
use super::pairs::Pairs;
use super::tiles::{Tile, Tiling};
use super::tuner::Job;
use super::{Dispatch, Gpu, Kernel, View};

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
    /// Whether the result is known to be symmetric, so that half of it is copied. The epilogue must store one matrix.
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

    /// The dispatch that makes this product of `a` and `b`. b may have any number type.
    pub(crate) fn dispatch(&self, gpu: &Gpu, a: View<'_>, b: View<'_>, epilogue: Epilogue<'_>) -> Dispatch {
        self.dispatch_plus(gpu, [a, b], None, epilogue)
    }

    /// As [`Product::dispatch`], with a thin product that is added before the epilogue.
    pub(super) fn dispatch_plus(
        &self,
        gpu: &Gpu,
        operands: [View<'_>; 2],
        thin: Option<Thin<'_>>,
        epilogue: Epilogue<'_>,
    ) -> Dispatch {
        gpu.tuned(&Multiplication { product: *self, operands, thin, epilogue })
    }
}

/// A second product of the same rows and columns, whose operands have the number type of the first one's a.
#[derive(Clone, Copy, Debug)]
pub(super) struct Thin<'a> {
    /// a is (rows, depth).
    pub operands: [View<'a>; 2],
    /// A multiple of four.
    pub depth: usize,
    /// b is stored (columns, depth).
    pub b_transposed: bool,
}

/// A product with its arrays.
pub(super) struct Multiplication<'a> {
    pub product: Product,
    pub operands: [View<'a>; 2],
    pub thin: Option<Thin<'a>>,
    pub epilogue: Epilogue<'a>,
}

impl Job for Multiplication<'_> {
    type Variant = Tiling;

    /// SwiGLU of two sums of 2^17 such products still fits f16.
    const AMPLITUDE: f32 = 0.25;

    fn name(&self) -> String {
        let Product { rows, columns, depth, a_transposed, b_transposed, batch, pairs, is_symmetric } =
            self.product;
        let [a, b] = [a_transposed, b_transposed].map(|is_transposed| if is_transposed { "t" } else { "" });
        let (thin, half) =
            (self.thin.map_or(0, |thin| thin.depth), if is_symmetric { ", symmetric" } else { "" });
        let (paired, epilogue) = (pairs.end, self.epilogue.name());
        format!("{batch} x {rows}{a} x {columns}{b} x ({depth} + {thin}), {paired} paired{half}, {epilogue}")
    }

    fn buffers(&self) -> Vec<View<'_>> {
        let thin = self.thin.into_iter().flat_map(|thin| thin.operands);
        self.operands.into_iter().chain(self.epilogue.buffers()).chain(thin).collect()
    }

    fn variants(&self, gpu: &Gpu) -> Vec<Tiling> {
        self.product.tilings(gpu, self.operands[0].array.is_f16())
    }

    fn dispatch(&self, gpu: &Gpu, Tiling { tile, splits }: Tiling, buffers: &[View<'_>]) -> Dispatch {
        let Product { rows, columns, depth, batch, is_symmetric, .. } = self.product;
        let (results, thin) = buffers[2..].split_at(self.epilogue.buffers().len());
        // A kernel binds the thin operands even if it does not read them.
        let thin = if thin.is_empty() { &[buffers[0]; 2] } else { thin };
        let chunk = depth.div_ceil(splits).next_multiple_of(tile.size()[2]);
        let tiles = |epilogue, results: &[View<'_>]| {
            self.dispatch_tiles(gpu, tile, chunk, epilogue, &[&buffers[..2], results, thin].concat())
        };
        if is_symmetric {
            let mirror =
                Kernel::new("mirror", &[shaders::MIRROR]).with("N", rows).with_stored("into", results[0]);
            let groups = [rows.div_ceil(64), rows.div_ceil(64), batch].map(|count| count as u32);
            return tiles(self.epilogue, results).followed_by(gpu.dispatch(&mirror, &results[..1], groups));
        }
        let (size, splits) = (rows * columns, depth.div_ceil(chunk));
        if splits == 1 {
            return tiles(self.epilogue, results);
        }
        let partials = gpu.partial_sums([splits * size, splits * self.summed()]);
        let [into, sums] = [partials[0].all(), partials[1].all()];
        let partial = match self.epilogue {
            Epilogue::WithSums { .. } => Epilogue::WithSums { into, sums },
            Epilogue::WithRowSums { .. } => Epilogue::WithRowSums { into, sums },
            _ => Epilogue::Replace { into, scale: 1.0 },
        };
        let add =
            self.result("add_partials", self.epilogue).and(shaders::ADD_PARTIALS).with("SPLITS", splits);
        let add =
            gpu.dispatch(&add, &[&[into, sums], results].concat(), [(size / 4).div_ceil(256) as u32, 1, 1]);
        tiles(partial, &partial.buffers()).followed_by(add)
    }
}

impl Multiplication<'_> {
    /// The number of column sums that the epilogue stores.
    fn summed(&self) -> usize {
        match self.epilogue {
            Epilogue::WithSums { .. } => self.product.columns,
            Epilogue::WithRowSums { .. } => self.product.rows,
            _ => 0,
        }
    }

    /// The part of a kernel that stores the result.
    fn result(&self, name: &'static str, epilogue: Epilogue<'_>) -> Kernel {
        epilogue
            .constants(Kernel::new(name, epilogue.files()))
            .with("M", self.product.rows)
            .with("N", self.product.columns)
            .with("SUMMED", self.summed() / 4)
    }

    /// Each workgroup takes a `chunk` of the depth.
    fn dispatch_tiles(
        &self,
        gpu: &Gpu,
        tile: Tile,
        chunk: usize,
        epilogue: Epilogue<'_>,
        buffers: &[View<'_>],
    ) -> Dispatch {
        let Product { rows, columns, depth, a_transposed, b_transposed, batch, pairs, is_symmetric } =
            self.product;
        debug_assert!(b_transposed || pairs == Pairs::NONE, "{:?}", self.product);
        let kernel = self
            .result(tile.name(), epilogue)
            .and(shaders::PRODUCT)
            .with_stored("a", buffers[0])
            .with_weights(buffers[1], tile.fetched())
            .with_stored("thin", buffers[0])
            .with("THIN", self.thin.map_or(0, |thin| thin.depth))
            .with("THIN_DEEP", self.thin.is_some_and(|thin| thin.b_transposed).into())
            .with("THIN_BINDING", buffers.len() - 2)
            .with("A_DEEP", (!a_transposed).into())
            .with("B_DEEP", b_transposed.into())
            .with("PAIRED", pairs.end)
            .with("SPAN", pairs.span)
            .with("K", depth)
            .with("CHUNK", chunk)
            .with("SYMMETRIC", is_symmetric.into());
        let [down, across, _] = tile.size();
        let groups = [columns.div_ceil(across), rows.div_ceil(down), batch * depth.div_ceil(chunk)];
        let computed = if is_symmetric { columns.midpoint(across).min(columns) } else { columns };
        let flops = 2.0 * (batch * rows * computed) as f64 * depth as f64;
        gpu.dispatch_in_parts(&tile.complete(gpu, kernel), buffers, groups.map(|count| count as u32), flops)
    }
}

#[cfg(test)]
mod tests;
