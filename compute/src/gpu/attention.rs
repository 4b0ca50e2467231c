//! Causal self-attention on the GPU, including grouped-query attention, without storing the scores.
//!
//! Both passes work on tiles in workgroup memory. The backward pass recomputes the scores twice, once for the queries'
//! gradients and once for those of keys and values, so that every gradient has one writer and sums have a fixed order.
//!
//! Packed sequences are masked from each other. RoPE needs no restart for them, because a score depends only on the
//! distance between its query and its key.
//!
//! These kernels are limited by registers. shaders/README.md lists how many they use.

use driftless_shaders as shaders;

use super::{Dispatch, Gpu, Kernel, View};

/// The invocations of a workgroup. Its tile has four rows for each group, and four columns for each lane.
#[derive(Clone, Copy)]
struct Workgroup {
    groups: usize,
    lanes: usize,
}

/// The number of vectors in 16 KiB, the workgroup memory that every device has.
const MEMORY: usize = 1024;

/// Shapes of one attention: R = `sequences` x `length` rows.
///
/// A row of queries, keys and values holds `heads` queries, then `key_heads` keys, then as many values, of `depth` numbers
/// each: (R, (H + 2 K) x D). Query head h uses keys and values number h / (H / K).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attention {
    pub sequences: usize,
    /// Positions of each sequence (T).
    pub length: usize,
    /// Heads of queries (H).
    pub heads: usize,
    /// Heads of keys and values (K): a divisor of `heads`.
    pub key_heads: usize,
    /// Numbers of each head (D): a multiple of 4.
    pub depth: usize,
    /// The first so many of them are rotated by RoPE: a multiple of 4.
    pub rotated: usize,
}

/// The inputs of the backward pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passed<'a> {
    /// (R, (H + 2 K) x D)
    pub qkv: View<'a>,
    /// (R): the first position that each row attends to.
    pub firsts: View<'a>,
    /// (R, H x D)
    pub outputs: View<'a>,
    /// (sequences, H, T), as the forward pass left them.
    pub logarithms: View<'a>,
    /// (R, H x D)
    pub output_gradients: View<'a>,
}

impl Attention {
    /// Numbers in a row of queries, keys and values.
    pub(crate) fn stride(&self) -> usize {
        (self.heads + 2 * self.key_heads) * self.depth
    }

    /// Numbers that the forward pass keeps for the backward pass, and the backward pass between its kernels: (sequences, H, T).
    pub(crate) fn kept(&self) -> usize {
        self.sequences * self.heads * self.length
    }

    /// `outputs` (R, H x D) and `logarithms` (sequences, H, T) of `qkv` (R, (H + 2 K) x D). `firsts` (R) is the
    /// first position that each row attends to.
    pub(crate) fn forward(
        &self,
        gpu: &Gpu,
        qkv: View<'_>,
        firsts: View<'_>,
        outputs: View<'_>,
        logarithms: View<'_>,
    ) -> Dispatch {
        let kernel = self.kernel(
            "attention forward",
            self.workgroup(1),
            &[shaders::ATTENTION_PRODUCTS, shaders::ATTENTION_FORWARD],
        );
        let kernel = kernel.with_stored("qkv", qkv).with_stored("outputs", outputs).with("FIRSTS", 3);
        gpu.dispatch_in_parts(
            &kernel,
            &[qkv, outputs, logarithms, firsts],
            self.grid(self.workgroup(1), self.heads),
            self.flops(2),
        )
    }

    /// Overwrites `qkv_gradients` (R, (H + 2 K) x D), using `means` (sequences, H, T) as scratch space. The dispatches
    /// must run in this order. With `angles`, queries and keys are rotated and paired, but their gradients are not.
    pub(crate) fn backward(
        &self,
        gpu: &Gpu,
        passed: Passed<'_>,
        angles: Option<View<'_>>,
        means: View<'_>,
        qkv_gradients: View<'_>,
    ) -> [Dispatch; 2] {
        let Passed { qkv, firsts, outputs, logarithms, output_gradients } = passed;
        let shared = [qkv, output_gradients, logarithms, qkv_gradients];
        let dispatch = |name, file, own: &[View<'_>], heads, workgroup, products| {
            let buffers: Vec<_> = shared.iter().chain(own).copied().chain([firsts]).chain(angles).collect();
            let gradients = if angles.is_some() {
                shaders::ATTENTION_GRADIENTS_ROTARY
            } else {
                shaders::ATTENTION_GRADIENTS
            };
            let kernel = self
                .kernel(
                    name,
                    workgroup,
                    &[shaders::ATTENTION_PRODUCTS, shaders::ATTENTION_BACKWARD, file, gradients],
                )
                .with("R4", self.rotated / 4)
                .with("FIRSTS", shared.len() + own.len())
                .with("ANGLES", buffers.len() - 1);
            let kernel = kernel.with_stored("qkv", qkv).with_stored("outputs", outputs);
            gpu.dispatch_in_parts(&kernel, &buffers, self.grid(workgroup, heads), self.flops(products))
        };
        [
            dispatch(
                "attention backward, queries",
                shaders::ATTENTION_BACKWARD_QUERIES,
                &[outputs, means],
                self.heads,
                self.workgroup(1),
                3,
            ),
            dispatch(
                "attention backward, keys",
                shaders::ATTENTION_BACKWARD_KEYS,
                &[means],
                self.key_heads,
                self.workgroup(2),
                4,
            ),
        ]
    }

    /// The floating-point operations of a kernel with this many products. The causal mask halves each.
    fn flops(&self, products: usize) -> f64 {
        (products * self.kept()) as f64 * (self.length * self.depth) as f64
    }

    /// The workgroup of a kernel that keeps so many `sums` of a head's width for each row. More lanes leave each fewer of them in its registers.
    fn workgroup(&self, sums: usize) -> Workgroup {
        match self.depth {
            ..=32 => Workgroup { groups: 16, lanes: 8 },
            depth if sums * depth <= 128 => Workgroup { groups: 16, lanes: 16 },
            _ => Workgroup { groups: 8, lanes: 32 },
        }
    }

    fn grid(&self, workgroup: Workgroup, heads: usize) -> [u32; 3] {
        [self.length.div_ceil(4 * workgroup.groups), heads, self.sequences].map(|count| count as u32)
    }

    /// Adds the constants that give a kernel the layout and positions of queries and keys.
    pub(super) fn constants(&self, kernel: Kernel) -> Kernel {
        let vectors = self.depth / 4;
        kernel
            .with("D4", vectors)
            .with("VALUES", (self.heads + self.key_heads) * vectors)
            .with("LENGTH", self.length)
    }

    fn kernel(&self, name: &'static str, Workgroup { groups, lanes }: Workgroup, files: &[&str]) -> Kernel {
        let &Attention { heads, key_heads, depth, .. } = self;
        debug_assert!(depth.is_multiple_of(4) && heads.is_multiple_of(key_heads), "{self:?}");
        let vectors = depth / 4;
        // A small workgroup stages half as much at once, so that no invocation has more loads in its registers.
        let most = if lanes * groups < 256 { 4 } else { 8 };
        self.constants(Kernel::new(name, files))
            .with("STRIDE4", self.stride() / 4)
            .with("KEYS", heads * vectors)
            .with("HEADS", heads)
            .with("SHARING", heads / key_heads)
            .with("LANES", lanes)
            .with("GROUPS", groups)
            .with(
                "DEEP",
                1 << vectors.trailing_zeros().min((MEMORY / 4 / (groups + lanes)).min(most).ilog2()),
            )
            .with("STEP", 1 << (MEMORY / (groups + vectors)).min(4 * most).ilog2())
            // The softmax uses powers of two, which the hardware computes directly.
            .with_float("SCALE", std::f32::consts::LOG2_E / (depth as f32).sqrt())
    }
}

#[cfg(test)]
mod tests;
