//! The GPU kernels of Driftless, as WGSL source text.
//!
//! A constant here is a fragment, not a complete shader. `driftless-compute` concatenates fragments, prepends the tensor
//! shapes as constants, and tests each resulting kernel against its CPU engine.
//!
//! # Design
//!
//! - Shapes are compile-time constants, so loops unroll. There is one pipeline for each kernel and shape.
//! - Tensors are bound as vectors of four, and are padded with zeros where necessary.
//! - Matrix products are tiled in registers. Biases, activations, their derivatives and residuals are fused into them as
//!   *epilogues*. Softmax, loss and gradient are one kernel, and so are clipping and AdamW.
//! - Sums have a fixed order, with or without subgroup operations, and there are no float atomics.
//! - Bounds checks are on in debug builds and tests, and off in release builds.
//! - An array is in f32 or f16, and a frozen matrix may also have bfloat16, 8 or 4 bits. A kernel is told each type with its shapes.
//! - Products and attention have variants in f32 and on matrix units, of which a tuner picks the fastest that is right. A product
//!   can split its depth across workgroups, if there are too few tiles to fill the GPU.
//! - A loop that is marked `// unrolled` is copied for each of its turns before it is compiled.
//!
//! # Example
//!
//! A product with a fused bias consists of the product's sources and an epilogue:
//!
//! ```
//! let source = [driftless_shaders::PRODUCT, driftless_shaders::MATMUL, driftless_shaders::EPILOGUE_BIAS].concat();
//! assert!(source.contains("@compute"));
//! ```

macro_rules! kernels {
    ($($name:ident: $file:literal,)*) => {
        $(#[doc = concat!("`", $file, "`")] pub const $name: &str = include_str!($file);)*
    };
}

kernels! {
    ACCUMULATE: "accumulate.wgsl",
    ADAMW: "adamw.wgsl",
    ADAPTERS: "adapters.wgsl",
    ADAPTERS_SPREAD: "adapters_spread.wgsl",
    ADD_PARTIALS: "add_partials.wgsl",
    ATTENTION_BACKWARD: "attention_backward.wgsl",
    ATTENTION_BACKWARD_KEYS: "attention_backward_keys.wgsl",
    ATTENTION_BACKWARD_QUERIES: "attention_backward_queries.wgsl",
    ATTENTION_COOPERATIVE: "attention_cooperative.wgsl",
    ATTENTION_COOPERATIVE_BACKWARD: "attention_cooperative_backward.wgsl",
    ATTENTION_COOPERATIVE_FORWARD: "attention_cooperative_forward.wgsl",
    ATTENTION_COOPERATIVE_KEYS: "attention_cooperative_keys.wgsl",
    ATTENTION_COOPERATIVE_QUERIES: "attention_cooperative_queries.wgsl",
    ATTENTION_FORWARD: "attention_forward.wgsl",
    ATTENTION_GRADIENTS: "attention_gradients.wgsl",
    ATTENTION_GRADIENTS_ROTARY: "attention_gradients_rotary.wgsl",
    ATTENTION_PRODUCTS: "attention_products.wgsl",
    CLEAR: "clear.wgsl",
    COLUMN_SUMS: "column_sums.wgsl",
    COOPERATIVE: "cooperative.wgsl",
    COOPERATIVE_PROBE: "cooperative_probe.wgsl",
    COOPERATIVE_SCALARS: "cooperative_scalars.wgsl",
    COOPERATIVE_VECTORS: "cooperative_vectors.wgsl",
    COUNT: "count.wgsl",
    CROSS_ENTROPY: "cross_entropy.wgsl",
    DIFFERENCE: "difference.wgsl",
    EMBED: "embed.wgsl",
    EMBED_BACKWARD: "embed_backward.wgsl",
    ENCODE_E3M0: "encode_e3m0.wgsl",
    ENCODE_STATISTICAL: "encode_statistical.wgsl",
    ENCODE_UNIFORM: "encode_uniform.wgsl",
    EPILOGUE_ADD: "epilogue_add.wgsl",
    EPILOGUE_BIAS: "epilogue_bias.wgsl",
    EPILOGUE_DIAGONAL: "epilogue_diagonal.wgsl",
    EPILOGUE_GELU: "epilogue_gelu.wgsl",
    EPILOGUE_GELU_BACKWARD: "epilogue_gelu_backward.wgsl",
    EPILOGUE_NEWTON_SCHULZ: "epilogue_newton_schulz.wgsl",
    EPILOGUE_RELU: "epilogue_relu.wgsl",
    EPILOGUE_RELU_BACKWARD: "epilogue_relu_backward.wgsl",
    EPILOGUE_REPLACE: "epilogue_replace.wgsl",
    EPILOGUE_RESIDUAL: "epilogue_residual.wgsl",
    EPILOGUE_ROTARY: "epilogue_rotary.wgsl",
    EPILOGUE_SUM: "epilogue_sum.wgsl",
    EPILOGUE_SWIGLU: "epilogue_swiglu.wgsl",
    EPILOGUE_SWIGLU_BACKWARD: "epilogue_swiglu_backward.wgsl",
    FILL: "fill.wgsl",
    FINGERPRINT: "fingerprint.wgsl",
    GATHER_ROWS: "gather_rows.wgsl",
    GELU: "gelu.wgsl",
    HEADS: "heads.wgsl",
    HEADS_BACKWARD: "heads_backward.wgsl",
    HEADS_GAINS: "heads_gains.wgsl",
    LANES: "lanes.wgsl",
    LANES_SUBGROUPS: "lanes_subgroups.wgsl",
    LANES_SUMS: "lanes_sums.wgsl",
    LARGEST: "largest.wgsl",
    LOGITS: "logits.wgsl",
    MATMUL: "matmul.wgsl",
    MATMUL_COOPERATIVE: "matmul_cooperative.wgsl",
    MERGE: "merge.wgsl",
    MIRROR: "mirror.wgsl",
    MUON: "muon.wgsl",
    MUON_BEGIN: "muon_begin.wgsl",
    MUON_END: "muon_end.wgsl",
    MUON_SCALE: "muon_scale.wgsl",
    NARROW: "narrow.wgsl",
    NO_POSITIONS: "no_positions.wgsl",
    NO_SUMS: "no_sums.wgsl",
    NORM: "norm.wgsl",
    NORM_BACKWARD: "norm_backward.wgsl",
    NORM_GRADIENTS: "norm_gradients.wgsl",
    NUMBERS: "numbers.wgsl",
    OUTCOME: "outcome.wgsl",
    PART_OF_GRID: "part_of_grid.wgsl",
    PERTURB: "perturb.wgsl",
    POSITIONS: "positions.wgsl",
    POSITIONS_BACKWARD: "positions_backward.wgsl",
    PRODUCT: "product.wgsl",
    SCRAMBLE: "scramble.wgsl",
    SGD: "sgd.wgsl",
    SQUARES: "squares.wgsl",
    SWIGLU: "swiglu.wgsl",
    TOKEN_ROWS: "token_rows.wgsl",
    TOKEN_ROWS_EMBED: "token_rows_embed.wgsl",
    TOKEN_ROWS_EMBEDDING: "token_rows_embedding.wgsl",
    TOKEN_ROWS_GATHER: "token_rows_gather.wgsl",
    TOKEN_ROWS_SCATTER: "token_rows_scatter.wgsl",
    WEIGHTS: "weights.wgsl",
    WHOLE_GRID: "whole_grid.wgsl",
}
