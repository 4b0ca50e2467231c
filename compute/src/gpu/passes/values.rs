//! The activation and scratch buffers of the GPU passes, allocated once.

use super::{Keep, PassBuilder};
use crate::gpu::Array;
use crate::gpu::pairs;
use crate::gpu::places::{BlockPlaces, Dense, Form, Positions};
use crate::huggingface::Packing;
use std::collections::BTreeMap;

/// The activations that a block keeps for its backward pass.
#[derive(Clone)]
pub(super) struct BlockValues {
    /// (R, (H + 2K) D)
    pub qkv: Array,
    /// The same before RoPE, if a separate kernel applies it.
    pub unrotated: Option<UnrotatedValues>,
    /// (R, H D)
    pub attended: Array,
    /// (sequences, H, T)
    pub logarithms: Array,
    /// Before GELU (R, 4C), or before SwiGLU (R, 2I).
    pub expanded: Array,
    /// After the activation: (R, 4C) or (R, I).
    pub active: Array,
}

/// The QKV product before per-head norms and RoPE.
#[derive(Clone)]
pub(super) struct UnrotatedValues {
    /// (R, (H + 2K) D)
    pub values: Array,
    /// (R, H + 2K)
    pub inverses: Array,
}

/// The activations of one stage.
pub(super) struct StageValues {
    /// (R, C)
    pub residual: Array,
    /// (R, C)
    pub normed: Array,
    /// (R, 2)
    pub moments: Array,
}

/// What the n LoRA adapters of a matrix need.
pub(super) struct AdapterValues {
    /// (R, n r): the values between their two matrices.
    pub low: Array,
    /// (outputs, n r): their matrices B on a diagonal, if there are several.
    pub spread: Option<Array>,
}

/// Everything that a pass reads and writes beside the parameters. The residual stream and its gradient are in f32, and whatever
/// a product reads has the device's number type.
pub(super) struct Values {
    /// The trained parameters in that type.
    pub weights: Array,
    /// By the place of their frozen matrix.
    pub adapters: BTreeMap<usize, AdapterValues>,
    pub stages: Vec<StageValues>,
    pub blocks: Vec<BlockValues>,
    /// (T, D): rotary positions.
    pub angles: Option<Array>,
    /// The identity rotation, for blocks without RoPE.
    pub still: Option<Array>,
    /// Gradients of `expanded`, then of `qkv`.
    pub wide: Array,
    /// (R, C or H D): the gradient of a norm's output, or of attention's.
    pub narrow: Array,
    /// (R, C): the gradient of the residual stream.
    pub running: Array,
    /// (R, C): the head's input, and then a copy of `running` for products.
    pub running_operand: Array,
    /// The gradient of any [`AdapterValues::low`].
    pub low_gradient: Array,
    /// (rows of the head at once, N): what the trained token rows add to their logits, and the gradient of those.
    pub token_logits: Array,
    pub token_logit_gradients: Array,
    /// (rows of the head at once, V)
    pub logits: Array,
    /// (R)
    pub nats: Array,
    /// (sequences, H, T): attention's scratch space.
    pub means: Array,
    /// The partial sums of each stage that [`Norm::gradients`] adds up.
    pub shares: Array,
}

impl PassBuilder<'_> {
    pub(super) fn values(&self) -> Values {
        let (r, c, attention) = (self.rows(), self.places.width, self.attention());
        let array = |name, len| self.gpu.array(name, len);
        let operands = |name, len| self.gpu.operands(name, len);
        let backward = |len| if self.keep == Keep::Latest { 0 } else { len };
        let (adapters, tokens) = (self.adapter_values(), self.token_rows().map_or(0, |rows| rows.padded()));
        let widest = self.places.blocks.iter().map(|block| block.expand.outputs.max(block.qkv.outputs)).max();
        let stages = self.stage_values();
        Values {
            blocks: self.block_values(),
            angles: self.angles(),
            still: self.still(),
            wide: operands("wide", backward(r * widest.unwrap_or(0).max(c))),
            narrow: operands("narrow", backward(r * c.max(self.places.heads * self.places.depth))),
            running: array("running", backward(r * c)),
            running_operand: operands("running", r * c),
            low_gradient: operands(
                "low",
                backward(adapters.values().map(|own| own.low.len()).max().unwrap_or(0)),
            ),
            token_logits: array("logits", self.head_rows() * tokens),
            token_logit_gradients: operands("logits", backward(self.head_rows() * tokens)),
            logits: operands("logits", self.head_rows() * self.places.columns()),
            nats: array("nats", r),
            means: array("means", backward(attention.kept())),
            shares: array("shares", backward(stages.len() * self.norm().shares())),
            weights: match self.gpu.f16 {
                true => self.gpu.array_of("weights", self.trained.ranges(), Packing::F16),
                false => self.trained.clone(),
            },
            adapters,
            stages,
        }
    }

    fn adapter_values(&self) -> BTreeMap<usize, AdapterValues> {
        let of = |dense: &Dense| {
            let blocks = dense.adapters?.blocks;
            let low = self.gpu.operands("low", self.rows() * blocks.width());
            let spread =
                (blocks.count > 1).then(|| self.gpu.operands("adapters", dense.outputs * blocks.width()));
            Some((dense.weights.offset, AdapterValues { low, spread }))
        };
        self.places.blocks.iter().flat_map(BlockPlaces::products).filter_map(of).collect()
    }

    /// Stages that are not kept alternate between two buffers.
    fn stage_values(&self) -> Vec<StageValues> {
        let (r, c) = (self.rows(), self.places.width);
        let mut stages: Vec<StageValues> = Vec::new();
        for stage in 0..=2 * self.layers() {
            let free = stages.iter().rev().nth(1).filter(|_| self.keep != Keep::Everything);
            let before_block = stage.is_multiple_of(2);
            let free_residual = free.filter(|_| self.keep == Keep::Latest || !before_block);
            let or_new = |free: Option<&Array>, new: &dyn Fn() -> Array| free.cloned().unwrap_or_else(new);
            let next = StageValues {
                residual: or_new(free_residual.map(|stage| &stage.residual), &|| {
                    self.gpu.array("residual", r * c)
                }),
                normed: or_new(free.map(|stage| &stage.normed), &|| self.gpu.operands("normed", r * c)),
                moments: or_new(free.map(|stage| &stage.moments), &|| self.gpu.array("moments", 2 * r)),
            };
            stages.push(next);
        }
        stages
    }

    fn block_values(&self) -> Vec<BlockValues> {
        let (r, kept) = (self.rows(), self.attention().kept());
        let array = |name, len| self.gpu.operands(name, len);
        let mut blocks: Vec<BlockValues> = Vec::new();
        for places @ BlockPlaces { qkv, projection, expand, contract, .. } in &self.places.blocks {
            let block = match blocks.last() {
                Some(before) if self.keep != Keep::Everything => before.clone(),
                before => BlockValues {
                    qkv: array("qkv", r * qkv.outputs),
                    unrotated: places.has_rope_kernel().then(|| match before {
                        // Only the norms need these values in the backward pass, so blocks without norms share one
                        // buffer.
                        Some(BlockValues { unrotated: Some(before), .. }) if places.head_gains.is_none() => {
                            before.clone()
                        }
                        _ => UnrotatedValues {
                            values: self.gpu.array("unturned", r * qkv.outputs),
                            inverses: self.gpu.array("inverses", r * qkv.outputs / self.places.depth),
                        },
                    }),
                    attended: array("attended", r * projection.inputs),
                    logarithms: self.gpu.array("logarithms", kept),
                    expanded: array("expanded", r * expand.outputs),
                    active: match (contract.form, before) {
                        // SwiGLU's backward pass computes it again: one array serves all blocks.
                        (Form::Transposed { .. }, Some(before)) => before.active.clone(),
                        _ => array("active", r * contract.inputs),
                    },
                },
            };
            blocks.push(block);
        }
        blocks
    }

    fn angles(&self) -> Option<Array> {
        let Positions::Rotary(rope) = &self.places.positions else { return None };
        Some(self.constants("angles", &pairs::angles(rope, self.places.depth, self.places.context)))
    }

    fn still(&self) -> Option<Array> {
        let Positions::Rotary(rope) = &self.places.positions else { return None };
        (rope.skipped > 0)
            .then(|| self.constants("no angles", &pairs::still(self.places.depth, self.places.context)))
    }

    fn constants(&self, name: &'static str, values: &[f32]) -> Array {
        let array = self.gpu.array(name, values.len());
        self.gpu.write(&array, 0, values);
        array
    }
}
