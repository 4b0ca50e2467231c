//! Matrix products on the GPU: operand layouts and the choice of tile size.

use driftless_shaders as shaders;

use super::epilogue::Epilogue;
use super::pairs::Pairs;
use super::tiles::SIDES;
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

    /// Workgroups with tiles of this side.
    fn tiles(&self, side: usize) -> usize {
        self.rows.div_ceil(side) * self.columns.div_ceil(side) * self.batch
    }

    /// The tile size to use without tuning. Larger tiles read less memory, and pay off if there are enough of them to
    /// fill all compute units.
    fn side(&self) -> usize {
        [128, 64].into_iter().find(|side| self.tiles(*side) >= 64).unwrap_or(32)
    }

    fn kernel(&self, side: usize, files: &[&str]) -> Kernel {
        let transposed =
            |transposed, rows, columns| if transposed { (columns, rows) } else { (rows, columns) };
        let (a_rows, a_columns) = transposed(self.a_transposed, self.rows, self.depth);
        let (b_rows, b_columns) = transposed(self.b_transposed, self.depth, self.columns);
        for along in [a_columns, b_columns, self.columns] {
            debug_assert!(along.is_multiple_of(4), "{self:?}");
        }
        debug_assert!(self.b_transposed || self.pairs == Pairs::NONE, "{self:?}");
        let name = match side {
            128 => "matmul, tiles of 128",
            64 => "matmul, tiles of 64",
            _ => "matmul, tiles of 32",
        };
        Kernel::new(name, &[&[shaders::MATMUL], files].concat())
            .with("PAIRED", self.pairs.end)
            .with("SPAN", self.pairs.span)
            .with("M", self.rows)
            .with("N", self.columns)
            .with("K", self.depth)
            .with("BATCH", self.batch)
            .with("A_DEEP", (!self.a_transposed).into())
            .with("A_VECTORS", a_columns / 4)
            .with("A_SIZE", a_rows * a_columns / 4)
            .with("B_DEEP", self.b_transposed.into())
            .with("B_VECTORS", b_columns / 4)
            .with("B_SIZE", b_rows * b_columns / 4)
            .with("SIDE", side)
    }

    /// The dispatch that makes this product of `a` and `b`.
    pub(crate) fn dispatch(&self, gpu: &Gpu, a: View<'_>, b: View<'_>, epilogue: Epilogue<'_>) -> Dispatch {
        let of = |side| self.dispatch_with(gpu, side, a, b, epilogue);
        of(gpu.side(self, || SIDES.map(of)).unwrap_or_else(|| self.side()))
    }

    /// As [`Product::dispatch`], with tiles of 32, 64 or 128 on a side.
    pub(crate) fn dispatch_with(
        &self,
        gpu: &Gpu,
        side: usize,
        a: View<'_>,
        b: View<'_>,
        epilogue: Epilogue<'_>,
    ) -> Dispatch {
        let kernel = self.kernel(side, epilogue.files()).with_stored("a", a).with_stored("b", b);
        let kernel = epilogue.constants(kernel);
        let groups = [self.columns.div_ceil(side) as u32, self.rows.div_ceil(side) as u32, self.batch as u32];
        let flops = 2.0 * (self.batch * self.rows * self.columns) as f64 * self.depth as f64;
        let buffers = [&[a, b], &epilogue.buffers()[..]].concat();
        gpu.dispatch_in_parts(&kernel, &buffers, groups, flops)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::gelu::{bias_gelu, bias_gelu_backward};
    use crate::cpu::matmul::{Matrix, Write, multiply};
    use crate::cpu::mlp::{relu, relu_backward};
    use crate::cpu::reduce::{add_bias, add_column_sums};
    use crate::gpu::Array;
    use crate::gpu::testing::{array, assert_close, gpu, random, values};

    /// Products differ by the order of their sums: relative to 1 + the value, at a depth of up to 300 and inputs in [-1, 1]. The
    /// largest difference found is 4e-6.
    const TOLERANCE: f32 = 1e-5;

    /// The product by the CPU's kernel.
    fn expected(product: Product, a: &[f32], b: &[f32]) -> Vec<f32> {
        let Product { rows, columns, depth, .. } = product;
        let mut out = vec![0.0; rows * columns];
        let a = match product.a_transposed {
            true => Matrix::new(a, depth, rows, rows).transposed(),
            false => Matrix::new(a, rows, depth, depth),
        };
        let b = match product.b_transposed {
            true => Matrix::new(b, columns, depth, depth).transposed(),
            false => Matrix::new(b, depth, columns, columns),
        };
        multiply(&mut out, columns, Write::Replace, 1.0, a, b);
        out
    }

    fn run(dispatch: &Dispatch) {
        gpu().run([dispatch]);
        gpu().wait().unwrap();
    }

    /// Covers sizes next to tile borders, both operand layouts and all tile sizes. The two larger tiles sum in the
    /// same order, so they give the same bits.
    #[test]
    fn products_are_those_of_the_cpu_at_odd_sizes() {
        let cases = [
            (Product::new(1, 4, 4), 1),
            (Product::new(65, 68, 36), 2),
            (Product::new(131, 132, 300), 3),
            (Product::new(68, 60, 33).a_transposed(), 4),
            (Product::new(132, 128, 77).a_transposed(), 5),
            (Product::new(63, 64, 100).b_transposed(), 6),
            (Product::new(129, 196, 20).b_transposed(), 7),
            (Product::new(64, 256, 64), 8),
        ];
        for (product, seed) in cases {
            let (a, b) = (
                random(seed, product.rows * product.depth),
                random(seed + 100, product.depth * product.columns),
            );
            let (a_there, b_there) = (array(&a), array(&b));
            let into = array(&vec![f32::NAN; product.rows * product.columns]);
            let expected: Vec<f32> = expected(product, &a, &b).iter().map(|value| 2.0 * value).collect();
            let [_, medium, large] = [32, 64, 128].map(|side| {
                let epilogue = Epilogue::Replace { into: into.all(), scale: 2.0 };
                run(&product.dispatch_with(gpu(), side, a_there.all(), b_there.all(), epilogue));
                let found = values(&into, product.rows * product.columns);
                // Tiles of 32 sum in another order than the CPU, whose own errors then show: a difference of 1e-5 was found where
                // they were 5e-6 from the exact product, and the CPU 9e-6.
                let tolerance = if side == 32 { 2.0 * TOLERANCE } else { TOLERANCE };
                assert_close(&found, &expected, tolerance, &format!("{product:?}, tiles of {side}"));
                found
            });
            assert_eq!(medium, large, "{product:?}");
        }
    }

    /// Times one, a value that is stored in 16 bits comes back rounded to 11 digits.
    #[test]
    fn operands_and_results_may_have_16_bits() {
        let product = Product::new(70, 68, 68);
        let one: Vec<f32> = (0..68 * 68).map(|place| f32::from(place % 69 == 0)).collect();
        let x: Vec<f32> = random(1, 70 * 68).iter().map(|value| 1e3 * value).collect();
        let (there, one, back) = (array(&x), array(&one), array(&x));
        let halves = gpu().with_f16().activations("halves", x.len());
        for (from, into) in [(&there, &halves), (&halves, &back)] {
            let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
            run(&product.dispatch(gpu(), from.all(), one.all(), epilogue));
        }
        // Drivers may truncate instead of rounding.
        let rounded = |x: f32| (x.abs() / 1024.0).max(1e-7);
        let found = values(&back, x.len());
        assert!(found.iter().zip(&x).all(|(found, x)| (found - x).abs() <= rounded(*x)));
        assert_ne!(found, x);

        // Once as the input of a layer, and once transposed as for the weights' gradient.
        let weights = random(2, 70 * 68);
        let transposed = Product::new(68, 68, 70).a_transposed();
        let into = array(&vec![0.0_f32; 68 * 68]);
        let epilogue = Epilogue::Replace { into: into.all(), scale: 1e-3 };
        run(&transposed.dispatch(gpu(), halves.all(), array(&weights).all(), epilogue));
        let expected: Vec<f32> =
            expected(transposed, &found, &weights).iter().map(|value| 1e-3 * value).collect();
        assert_close(&values(&into, 68 * 68), &expected, TOLERANCE, "transposed");
    }

    #[test]
    fn tiles_are_the_largest_that_fill_all_compute_units() {
        assert_eq!(Product::new(1024, 1024, 64).side(), 128);
        assert_eq!(Product::new(768, 384, 64).side(), 64);
        assert_eq!(Product::new(128, 128, 64).side(), 32);
        assert_eq!(Product { batch: 64, ..Product::new(128, 128, 64) }.side(), 128);
    }

    #[test]
    fn a_batch_is_products_one_behind_the_other() {
        let product = Product { batch: 3, ..Product::new(20, 12, 8) };
        let (a, b) = (random(1, 3 * 20 * 8), random(2, 3 * 8 * 12));
        let into = array(&vec![0.0_f32; 3 * 20 * 12]);
        let epilogue = Epilogue::Add { into: into.all(), scale: 1.0 };
        run(&product.dispatch(gpu(), array(&a).all(), array(&b).all(), epilogue));
        let found = values(&into, 3 * 20 * 12);
        for index in 0..3 {
            let expected = expected(product, &a[index * 160..], &b[index * 96..]);
            assert_close(&found[index * 240..][..240], &expected, TOLERANCE, "a batch");
        }
    }

    struct Operands {
        product: Product,
        plain: Vec<f32>,
        a: Array,
        b: Array,
        bias: Vec<f32>,
        beside: Vec<f32>,
    }

    fn operands() -> Operands {
        let product = Product::new(67, 76, 24);
        let (a, b) = (random(1, 67 * 24), random(2, 24 * 76));
        Operands {
            product,
            plain: expected(product, &a, &b),
            a: array(&a),
            b: array(&b),
            bias: random(3, 76),
            beside: random(4, 67 * 76),
        }
    }

    #[test]
    fn bias_and_residual_are_added() {
        let Operands { product, plain, a, b, bias, beside } = operands();
        let (into, bias_there, before) = (array(&beside), array(&bias), array(&beside));
        let with_bias: Vec<f32> = plain.iter().enumerate().map(|(i, value)| value + bias[i % 76]).collect();
        let epilogue = Epilogue::Bias { into: into.all(), bias: bias_there.all() };
        run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
        assert_close(&values(&into, plain.len()), &with_bias, TOLERANCE, "bias");
        let epilogue =
            Epilogue::Residual { into: into.all(), bias: Some(bias_there.all()), before: before.all() };
        run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
        let expected: Vec<f32> = with_bias.iter().zip(&beside).map(|(a, b)| a + b).collect();
        assert_close(&values(&into, plain.len()), &expected, TOLERANCE, "residual");
    }

    #[test]
    fn gelu_and_its_derivative_match_the_cpu() {
        let Operands { product, mut plain, a, b, bias, beside } = operands();
        let (expanded, active, into) = (array(&beside), array(&beside), array(&beside));
        let bias_there = array(&bias);
        let epilogue =
            Epilogue::Gelu { expanded: expanded.all(), bias: bias_there.all(), active: active.all() };
        run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
        let (mut derivative, mut out) = (plain.clone(), vec![0.0; plain.len()]);
        bias_gelu(&mut plain, &bias, &mut out);
        assert_close(&values(&expanded, plain.len()), &plain, TOLERANCE, "before GELU");
        assert_close(&values(&active, plain.len()), &out, TOLERANCE, "GELU");

        let epilogue = Epilogue::GeluBackward { into: into.all(), expanded: expanded.all() };
        run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
        bias_gelu_backward(&plain, &mut out, &mut derivative, &mut [0.0; 76]);
        assert_close(&values(&into, plain.len()), &derivative, TOLERANCE, "GELU backward");
    }

    #[test]
    fn relu_and_its_derivative_match_the_cpu() {
        let Operands { product, plain, a, b, bias, beside } = operands();
        let (active, bias_there) = (array(&beside), array(&bias));
        let epilogue = Epilogue::Relu { into: active.all(), bias: bias_there.all() };
        run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
        let mut expected = plain.clone();
        add_bias(&mut expected, &bias);
        relu(&mut expected);
        let mut found = values(&active, plain.len());
        assert_close(&found, &expected, TOLERANCE, "ReLU");

        run(&product.dispatch(gpu(), a.all(), b.all(), Epilogue::ReluBackward { active: active.all() }));
        relu_backward(&mut found, &plain);
        assert_close(&values(&active, plain.len()), &found, TOLERANCE, "ReLU backward");

        // NaN must not turn into zero.
        gpu().write(&bias_there, 5, &[f32::NAN]);
        run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
        assert!(values(&active, 76)[5].is_nan());
    }

    #[test]
    fn the_gradient_of_weights_comes_with_that_of_their_bias() {
        let product = Product::new(72, 140, 45).a_transposed();
        let (a, b) = (random(1, 72 * 45), random(2, 140 * 45));
        let (a_there, b_there) = (array(&a), array(&b));
        for side in [32, 64, 128] {
            let (into, sums) = (array(&vec![9.0_f32; 72 * 140]), array(&[9.0_f32; 140]));
            let epilogue = Epilogue::WithSums { into: into.all(), sums: sums.all() };
            run(&product.dispatch_with(gpu(), side, a_there.all(), b_there.all(), epilogue));
            assert_close(&values(&into, 72 * 140), &expected(product, &a, &b), TOLERANCE, "weights");
            let columns = |of: &[f32], width| {
                let mut sums = vec![0.0; width];
                add_column_sums(of, &mut sums);
                sums
            };
            assert_close(&values(&sums, 140), &columns(&b, 140), TOLERANCE, "bias");
            let epilogue = Epilogue::WithRowSums { into: into.all(), sums: sums.all() };
            run(&product.dispatch_with(gpu(), side, a_there.all(), b_there.all(), epilogue));
            assert_close(
                &values(&into, 72 * 140),
                &expected(product, &a, &b),
                TOLERANCE,
                "transposed weights",
            );
            assert_close(&values(&sums, 72), &columns(&a, 72), TOLERANCE, "bias of transposed weights");
        }
    }
}
