//! Causal self-attention on the GPU, including grouped-query attention, without storing the scores.
//!
//! Both passes work on tiles in workgroup memory. The backward pass recomputes the scores twice, once for the queries'
//! gradients and once for those of keys and values, so that every gradient has one writer and sums have a fixed order.
//!
//! Packed sequences are masked from each other. RoPE needs no restart for them, because a score depends only on the
//! distance between its query and its key.
//!
//! Each kernel has a variant in f32, and several on matrix units (`attention/cooperative.rs`).

mod cooperative;

use driftless_shaders as shaders;

use super::tuner::Job;
use super::{Dispatch, Gpu, Kernel, View};
use cooperative::Walk;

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

/// The inputs of the backward pass. The matrices all have one number type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passed<'a> {
    /// (R, (H + 2 K) x D)
    pub qkv: View<'a>,
    /// (R): the first position that each row attends to.
    pub firsts: View<'a>,
    /// (R): the position after the last that attends to each row.
    pub ends: View<'a>,
    /// (R, H x D)
    pub outputs: View<'a>,
    /// (sequences, H, T), as the forward pass left them.
    pub logarithms: View<'a>,
    /// (R, H x D)
    pub output_gradients: View<'a>,
}

/// One of attention's three kernels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    Forward,
    Queries,
    Keys,
}

impl Pass {
    /// The number of sums of a head's width that it keeps for each row.
    fn results(self) -> usize {
        if self == Pass::Keys { 2 } else { 1 }
    }

    fn name(self) -> &'static str {
        match self {
            Pass::Forward => "attention forward",
            Pass::Queries => "attention backward, queries",
            Pass::Keys => "attention backward, keys",
        }
    }
}

/// A kernel with the arrays of all three, so that the tuner can compute its inputs. They are `qkv`, `firsts`, `outputs` and
/// `logarithms`, for the backward pass also `ends`, `output_gradients`, `means` and `qkv_gradients`, and then any angles.
struct Attending<'a> {
    attention: Attention,
    pass: Pass,
    buffers: Vec<View<'a>>,
}

impl Job for Attending<'_> {
    /// `None` is the kernel in f32.
    type Variant = Option<Walk>;

    /// Scores then have a deviation of 3, so that some rows outgrow their first reference.
    const AMPLITUDE: f32 = 3.0;

    fn name(&self) -> String {
        format!("{}, {:?}", self.pass.name(), self.attention)
    }

    fn buffers(&self) -> Vec<View<'_>> {
        self.buffers.clone()
    }

    fn variants(&self, gpu: &Gpu) -> Vec<Option<Walk>> {
        let walks = Walk::all(gpu, &self.attention, self.pass).filter(|_| self.buffers[0].array.is_f16());
        walks.map(Some).chain([None]).collect()
    }

    fn dispatch(&self, gpu: &Gpu, walk: Option<Walk>, buffers: &[View<'_>]) -> Dispatch {
        self.attention.dispatch(gpu, self.pass, walk, buffers)
    }

    /// The first window gets three packed sequences, and every other has one.
    fn prepare(&self, gpu: &Gpu, buffers: &[View<'_>]) {
        let Attention { sequences, length, .. } = self.attention;
        let sequence_of = |row: usize| {
            let cuts = if row < length { [length / 64, length / 5] } else { [0; 2] };
            let first = cuts.into_iter().rfind(|cut| *cut <= row).unwrap_or(0);
            [first, cuts.into_iter().find(|cut| *cut > row).unwrap_or(length)]
        };
        for (side, bounds) in [Some(&buffers[1]), buffers.get(4)].into_iter().flatten().enumerate() {
            let values: Vec<u32> = (0..sequences * length).map(|row| sequence_of(row)[side] as u32).collect();
            gpu.write(bounds.array, bounds.offset, &values);
        }
        for earlier in [Pass::Forward, Pass::Queries].into_iter().take_while(|pass| *pass != self.pass) {
            gpu.run([&self.attention.dispatch(gpu, earlier, None, buffers)]);
        }
    }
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
        gpu.tuned(&Attending {
            attention: *self,
            pass: Pass::Forward,
            buffers: vec![qkv, firsts, outputs, logarithms],
        })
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
        let Passed { qkv, firsts, ends, outputs, logarithms, output_gradients } = passed;
        let buffers = [qkv, firsts, outputs, logarithms, ends, output_gradients, means, qkv_gradients];
        [Pass::Queries, Pass::Keys].map(|pass| {
            gpu.tuned(&Attending {
                attention: *self,
                pass,
                buffers: buffers.into_iter().chain(angles).collect(),
            })
        })
    }

    /// Binds a kernel to those of [`Attending`]'s arrays that it needs.
    fn dispatch(&self, gpu: &Gpu, pass: Pass, walk: Option<Walk>, all: &[View<'_>]) -> Dispatch {
        let (order, heads, products): (&[usize], _, _) = match pass {
            Pass::Forward => (&[0, 2, 3, 1], self.heads, 2),
            Pass::Queries => (&[0, 5, 3, 7, 2, 6, 1], self.heads, 3),
            Pass::Keys => (&[0, 5, 3, 7, 6, if walk.is_some() { 4 } else { 1 }], self.key_heads, 4),
        };
        let angles = all.get(8).filter(|_| pass != Pass::Forward);
        let stores = match (pass, angles) {
            (Pass::Forward, _) => "",
            (_, None) => shaders::ATTENTION_GRADIENTS,
            (_, Some(_)) => shaders::ATTENTION_GRADIENTS_ROTARY,
        };
        let kernel = self
            .kernel(pass.name(), stores)
            .with("BOUNDS", order.len() - 1)
            .with("ANGLES", order.len())
            .with_stored("qkv", all[0])
            .with_stored("outputs", all[2]);
        let (kernel, [x, y]) = match walk {
            Some(walk) => (walk.complete(kernel, self, pass), [heads, self.length.div_ceil(walk.rows())]),
            None => {
                (self.in_f32(kernel, pass), [self.length.div_ceil(4 * self.workgroup(pass).groups), heads])
            }
        };
        let buffers: Vec<View<'_>> = order.iter().map(|index| all[*index]).chain(angles.copied()).collect();
        gpu.dispatch_in_parts(
            &kernel,
            &buffers,
            [x, y, self.sequences].map(|count| count as u32),
            self.flops(products),
        )
    }

    /// The floating-point operations of a kernel with this many products. The causal mask halves each.
    fn flops(&self, products: usize) -> f64 {
        (products * self.kept()) as f64 * (self.length * self.depth) as f64
    }

    /// The workgroup of a kernel in f32. More lanes leave each fewer sums in its registers.
    fn workgroup(&self, pass: Pass) -> Workgroup {
        match self.depth {
            ..=32 => Workgroup { groups: 16, lanes: 8 },
            depth if pass.results() * depth <= 128 => Workgroup { groups: 16, lanes: 16 },
            _ => Workgroup { groups: 8, lanes: 32 },
        }
    }

    /// Adds the constants that give a kernel the layout and positions of queries and keys.
    pub(super) fn constants(&self, kernel: Kernel) -> Kernel {
        let vectors = self.depth / 4;
        kernel
            .with("D4", vectors)
            .with("VALUES", (self.heads + self.key_heads) * vectors)
            .with("LENGTH", self.length)
    }

    fn kernel(&self, name: &'static str, file: &str) -> Kernel {
        let &Attention { heads, key_heads, depth, .. } = self;
        debug_assert!(depth.is_multiple_of(4) && heads.is_multiple_of(key_heads), "{self:?}");
        self.constants(Kernel::new(name, &[file]))
            .with("STRIDE4", self.stride() / 4)
            .with("KEYS", heads * depth / 4)
            .with("HEADS", heads)
            .with("SHARING", heads / key_heads)
            .with("R4", self.rotated / 4)
            // The softmax uses powers of two, which the hardware computes directly.
            .with_float("SCALE", std::f32::consts::LOG2_E / (depth as f32).sqrt())
    }

    fn in_f32(&self, kernel: Kernel, pass: Pass) -> Kernel {
        let own: &[&str] = match pass {
            Pass::Forward => &[shaders::ATTENTION_FORWARD],
            Pass::Queries => &[shaders::ATTENTION_BACKWARD, shaders::ATTENTION_BACKWARD_QUERIES],
            Pass::Keys => &[shaders::ATTENTION_BACKWARD, shaders::ATTENTION_BACKWARD_KEYS],
        };
        let (Workgroup { groups, lanes }, vectors) = (self.workgroup(pass), self.depth / 4);
        // A small workgroup stages half as much at once, so that no invocation has more loads in its registers.
        let most = if lanes * groups < 256 { 4 } else { 8 };
        kernel
            .and(shaders::ATTENTION_PRODUCTS)
            .and(&own.concat())
            .with("LANES", lanes)
            .with("GROUPS", groups)
            .with(
                "DEEP",
                1 << vectors.trailing_zeros().min((MEMORY / 4 / (groups + lanes)).min(most).ilog2()),
            )
            .with("STEP", 1 << (MEMORY / (groups + vectors)).min(4 * most).ilog2())
    }
}

#[cfg(test)]
mod tests;
