//! LoRA on the GPU. The frozen model is held once, in the format of its file. Before each product, one matrix is widened
//! and its adapters are merged in, so the passes are those of an ordinary model. The adapters' gradients are derived
//! from each matrix's temporary gradient.

use super::arrangement::{Arrangement, Place};
use super::epilogue::Epilogue;
use super::matmul::Product;
use super::packed::{Packed, Weights};
use super::places::{Dense, Form, Places, Positions};
use super::token_rows::{TokenPlaces, TokenRows};
use super::{Array, Dispatch, Gpu, View};
use crate::huggingface::{MappedModel, Packing};
use crate::model::{Adapter, Adapters, LanguageShape};
use std::collections::BTreeMap;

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

/// The frozen base model.
pub(super) struct Base {
    arrangement: Arrangement,
    /// Its vectors and its position table, at their places.
    pub vectors: Array,
    /// Its matrices and the slices of its token tables, by their places.
    matrices: BTreeMap<usize, Packed>,
    /// One of those in f32.
    widened: Array,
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
    /// Allocates the buffers for a base model, in the formats of `model` or in f32.
    pub(super) fn new(gpu: &Gpu, places: &Places, base: &BasePlaces, model: Option<&MappedModel>) -> Base {
        let (arrangement, adapters) = (base.arrangement.clone(), base.adapters);
        let largest = |places: &[Place]| places.iter().map(|place| place.len).max().unwrap_or(0);
        let mut all: Vec<Place> =
            places.blocks.iter().flat_map(|block| block.products()).map(|dense| dense.weights).collect();
        let gradient = gpu.array("a matrix's gradient", largest(&all));
        all.extend(places.table_slices(gpu));
        let positions = match places.positions {
            Positions::Learned(table) => Some(table.offset..table.offset + table.len),
            Positions::Rotary(_) => None,
        };
        let vectors = positions.into_iter().chain(std::iter::once(arrangement.decayed..arrangement.len));
        let packed = |place: &Place| (place.offset, Packed::new(gpu, arrangement.range_of(*place), model));
        Base {
            vectors: gpu.spread("frozen vectors", vectors),
            matrices: all.iter().map(packed).collect(),
            widened: gpu.array("a widened matrix", largest(&all)),
            gradient,
            token_rows: base.token_rows.as_ref().map(|places| TokenRows::new(gpu, places)),
            rank: adapters.rank,
            scale: adapters.scale(),
            arrangement,
        }
    }

    /// Copies the weights to the GPU.
    pub(super) fn upload(&self, gpu: &Gpu, weights: Weights<'_>) {
        self.matrices.values().for_each(|matrix| matrix.upload(gpu, weights));
        let is_vector = |place: &usize| self.vectors.ranges().any(|range| range.contains(place));
        for (part, place) in self.arrangement.parts(0..usize::MAX).filter(|(_, place)| is_vector(place)) {
            match weights {
                Weights::Floats(values) => gpu.write(&self.vectors, place, &values[part]),
                Weights::Mapped(model) => gpu.write(&self.vectors, place, &model.packed(part, Packing::F32)),
            }
        }
    }

    /// Widens a matrix or a slice of a token table. The result is valid until the next one is widened.
    pub(super) fn widen(&self, gpu: &Gpu, place: Place) -> (Dispatch, View<'_>) {
        let widened = self.widened.part(0, place.len);
        (self.matrices[&place.offset].unpack(gpu, widened), widened)
    }

    /// Widens a matrix and merges its adapters, whose values are in `trained`.
    pub(super) fn merge(&self, gpu: &Gpu, dense: &Dense, trained: &Array) -> (Vec<Dispatch>, View<'_>) {
        let merge = |adapter: &AdapterPlace| {
            let (a, b) = (adapter.a.of(trained), adapter.b.of(trained));
            let epilogue = Epilogue::Add { into: adapter.part().of(&self.widened), scale: self.scale };
            let (i, o) = (adapter.inputs, adapter.outputs);
            match dense.form {
                Form::Transposed { .. } => Product::new(o, i, self.rank).dispatch(gpu, b, a, epilogue),
                Form::Biased(_) => {
                    Product::new(i, o, self.rank).a_transposed().b_transposed().dispatch(gpu, a, b, epilogue)
                }
            }
        };
        let (widen, merged) = self.widen(gpu, dense.weights);
        (std::iter::once(widen).chain(dense.adapters.iter().map(merge)).collect(), merged)
    }

    /// Computes the adapters' gradients from the gradient of their matrix.
    pub(super) fn gradients(&self, gpu: &Gpu, dense: &Dense, trained: &Array, into: &Array) -> Vec<Dispatch> {
        let pair = |adapter: &AdapterPlace| {
            let (a, b) = (adapter.a.of(trained), adapter.b.of(trained));
            let gradient = adapter.part().of(&self.gradient);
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
    /// The part of a matrix that produces this adapter's outputs.
    fn part(&self) -> Place {
        Place { offset: self.first, len: self.inputs * self.outputs }
    }
}
