//! LoRA on the GPU. Before every pass, the adapters are merged into a copy of the frozen matrices, so the passes are
//! those of an ordinary model. The adapters' gradients are derived from each matrix's temporary gradient.

use super::arrangement::{Arrangement, Place};
use super::epilogue::Epilogue;
use super::matmul::Product;
use super::places::{Dense, Form, Places};
use super::token_rows::{TokenPlaces, TokenRows};
use super::{Array, Dispatch, Gpu, View};
use crate::model::{Adapter, Adapters, LanguageShape};

/// The location of a LoRA adapter that covers some outputs of a product.
#[derive(Clone, Debug)]
pub(super) struct AdapterPlace {
    /// (r, inputs)
    a: Place,
    /// (outputs, r)
    b: Place,
    inputs: usize,
    outputs: usize,
    /// The offset of these outputs' matrix within the whole product's.
    first: usize,
}

/// The layout of a frozen base model, and the settings of what is trained on it.
#[derive(Debug)]
pub(super) struct BasePlaces {
    pub arrangement: Arrangement,
    pub adapters: Adapters,
    pub token_rows: Option<TokenPlaces>,
}

/// The frozen base model and its merged copy.
pub(super) struct Base {
    pub arrangement: Arrangement,
    /// The base model's parameters.
    pub frozen: Array,
    /// The parameters with the adapters merged in.
    pub merged: Array,
    /// The gradient of one matrix.
    pub gradient: Array,
    pub token_rows: Option<TokenRows>,
    rank: usize,
    scale: f32,
}

/// Assigns the adapters their locations.
pub(super) fn place(shape: &LanguageShape, places: &mut Places, arrangement: &mut Arrangement) {
    let mut place = |adapter: &Adapter, is_transposed: bool| AdapterPlace {
        a: arrangement.place(&adapter.a, adapter.a.len()),
        b: arrangement.place(&adapter.b, adapter.b.len()),
        inputs: adapter.inputs,
        outputs: adapter.outputs.len(),
        first: if is_transposed { adapter.outputs.start * adapter.inputs } else { 0 },
    };
    for (block, adapters) in places.blocks.iter_mut().zip(shape.adapter_blocks()) {
        let of_block = [
            (&mut block.qkv, &adapters.qkv),
            (&mut block.projection, &adapters.projection),
            (&mut block.expand, &adapters.expand),
            (&mut block.contract, &adapters.contract),
        ];
        for (dense, adapters) in of_block {
            let is_transposed = matches!(dense.form, Form::Transposed { .. });
            dense.adapters = adapters.iter().map(|adapter| place(adapter, is_transposed)).collect();
        }
    }
}

impl Base {
    /// Allocates the buffers for a base model.
    pub(super) fn new(gpu: &Gpu, places: &Places, base: &BasePlaces) -> Base {
        let (arrangement, adapters) = (base.arrangement.clone(), base.adapters);
        let matrices = places.blocks.iter().flat_map(|block| block.products());
        let largest = matrices.map(|dense| dense.weights.len).max().unwrap_or(0);
        let [frozen, merged] = ["frozen", "merged"].map(|name| gpu.array(name, arrangement.len));
        let gradient = gpu.array("a matrix' gradient", largest);
        let token_rows = base.token_rows.as_ref().map(|places| TokenRows::new(gpu, places));
        Base {
            arrangement,
            frozen,
            merged,
            gradient,
            token_rows,
            rank: adapters.rank,
            scale: adapters.scale(),
        }
    }

    /// Merges a matrix with its adapters, whose values are in `trained`.
    pub(super) fn merge(&self, gpu: &Gpu, dense: &Dense, trained: &Array) -> Vec<Dispatch> {
        let merge = |adapter: &AdapterPlace| {
            let (a, b) = (adapter.a.of(trained), adapter.b.of(trained));
            let part = adapter.part(dense.weights.offset);
            let [into, before] = [&self.merged, &self.frozen].map(|array| part.of(array));
            let epilogue = Epilogue::Merge { into, before, scale: self.scale };
            let (i, o) = (adapter.inputs, adapter.outputs);
            match dense.form {
                Form::Transposed { .. } => Product::new(o, i, self.rank).dispatch(gpu, b, a, epilogue),
                Form::Biased(_) => {
                    Product::new(i, o, self.rank).a_transposed().b_transposed().dispatch(gpu, a, b, epilogue)
                }
            }
        };
        dense.adapters.iter().map(merge).collect()
    }

    /// Computes the adapters' gradients from the gradient of their matrix.
    pub(super) fn gradients(&self, gpu: &Gpu, dense: &Dense, trained: &Array, into: &Array) -> Vec<Dispatch> {
        let pair = |adapter: &AdapterPlace| {
            let (a, b) = (adapter.a.of(trained), adapter.b.of(trained));
            let gradient = adapter.part(0).of(&self.gradient);
            let scaled = |into: View<'_>, product: Product, left, right| {
                let epilogue = Epilogue::Replace { into, scale: self.scale };
                product.dispatch(gpu, left, right, epilogue)
            };
            let (of_a, of_b) = (adapter.a.of(into), adapter.b.of(into));
            let (i, o, r) = (adapter.inputs, adapter.outputs, self.rank);
            let (for_a, for_b) = (Product::new(r, i, o).a_transposed(), Product::new(o, r, i).b_transposed());
            match dense.form {
                Form::Transposed { .. } => {
                    [scaled(of_a, for_a, b, gradient), scaled(of_b, for_b, gradient, a)]
                }
                Form::Biased(_) => {
                    let (for_a, for_b) = (for_a.b_transposed(), for_b.a_transposed());
                    [scaled(of_a, for_a, b, gradient), scaled(of_b, for_b, gradient, a)]
                }
            }
        };
        dense.adapters.iter().flat_map(pair).collect()
    }
}

impl AdapterPlace {
    /// The part of a matrix at `offset` that produces this adapter's outputs.
    fn part(&self, offset: usize) -> Place {
        Place { offset: offset + self.first, len: self.inputs * self.outputs }
    }
}
