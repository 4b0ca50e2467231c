//! Per-head norms of queries and keys, and RoPE for models whose QKV product is followed by biases or norms, or
//! that rotate only a part of each head. In other models, the product's epilogue applies RoPE.

use driftless_shaders as shaders;

use super::attention::Attention;
use super::kernel::in_a_row;
use super::{Dispatch, Gpu, Kernel, View};

/// The heads of some rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heads {
    pub attention: Attention,
    /// Added to the mean square.
    pub epsilon: f32,
}

/// The buffers of queries, keys and values before RoPE.
#[derive(Clone, Copy)]
pub(crate) struct Unrotated<'a> {
    /// (R, (H + 2K) D): the product.
    pub values: View<'a>,
    /// (R, H + 2K)
    pub inverses: View<'a>,
    /// (2, D), where heads are normalised.
    pub gains: Option<View<'a>>,
}

impl Heads {
    fn rows(&self) -> usize {
        self.attention.sequences * self.attention.length
    }

    fn kernel(&self, name: &'static str, file: &str) -> Kernel {
        let Attention { length, heads, key_heads, depth, .. } = self.attention;
        Kernel::new(name, &[file])
            .with("ROWS", self.rows())
            .with("LENGTH", length)
            .with("HEADS", heads)
            .with("KEY_HEADS", key_heads)
            .with("D4", depth / 4)
    }

    fn groups(&self) -> [u32; 3] {
        let all = self.attention.stride() / self.attention.depth;
        in_a_row((self.rows() * all).div_ceil(64))
    }

    /// Computes `qkv` from the product.
    pub(crate) fn forward(
        &self,
        gpu: &Gpu,
        from: Unrotated<'_>,
        angles: View<'_>,
        qkv: View<'_>,
    ) -> Dispatch {
        let kernel = self
            .kernel("heads", shaders::HEADS)
            .with("R4", self.attention.rotated / 4)
            .with("NORMED", from.gains.is_some().into())
            .with_float("EPSILON", self.epsilon)
            .with_stored("into", qkv);
        // Without gains the binding is never read, so any buffer will do.
        let buffers = [from.values, from.gains.unwrap_or(angles), angles, qkv, from.inverses];
        gpu.dispatch(&kernel, &buffers, self.groups())
    }

    /// The backward pass of the per-head norms, in place. It writes the gains' gradient to `into` if that is given,
    /// and does nothing if there are no norms.
    pub(crate) fn backward(
        &self,
        gpu: &Gpu,
        from: Unrotated<'_>,
        gradients: View<'_>,
        into: Option<View<'_>>,
    ) -> Vec<Dispatch> {
        let Some(gains) = from.gains else { return Vec::new() };
        let of_gains = into.map(|into| {
            let kernel =
                self.kernel("heads' gains", shaders::HEADS_GAINS).with_stored("gradients", gradients);
            let buffers = [from.values, from.inverses, gradients, into];
            gpu.dispatch(&kernel, &buffers, [(self.attention.depth / 2) as u32, 1, 1])
        });
        let kernel =
            self.kernel("heads backward", shaders::HEADS_BACKWARD).with_stored("gradients", gradients);
        let buffers = [from.values, gains, from.inverses, gradients];
        of_gains.into_iter().chain([gpu.dispatch(&kernel, &buffers, self.groups())]).collect()
    }
}
