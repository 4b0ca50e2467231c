//! LoRA on the GPU. The frozen model is held once, in the format of its file. Before each product, one matrix is widened
//! and its adapters are merged in, so the passes are those of an ordinary model. The adapters' gradients come from thin
//! products, so a frozen matrix's own gradient is never computed.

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
    /// The first of these outputs among the product's.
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
    pub token_rows: Option<TokenRows>,
    pub rank: usize,
    scale: f32,
}

/// Assigns the adapters their locations.
pub(super) fn place(shape: &LanguageShape, places: &mut Places, arrangement: &mut Arrangement) {
    let mut place = |adapter: &Adapter| AdapterPlace {
        a: arrangement.place(&adapter.a, adapter.a.len()),
        b: arrangement.place(&adapter.b, adapter.b.len()),
        inputs: adapter.inputs,
        outputs: adapter.outputs.len(),
        first: adapter.outputs.start,
    };
    for (block, adapters) in places.blocks.iter_mut().zip(shape.adapter_blocks()) {
        let of_block = [
            (&mut block.qkv, &adapters.qkv),
            (&mut block.projection, &adapters.projection),
            (&mut block.expand, &adapters.expand),
            (&mut block.contract, &adapters.contract),
        ];
        for (dense, adapters) in of_block {
            dense.adapters = adapters.iter().map(&mut place).collect();
        }
    }
}

impl Base {
    /// Allocates the buffers for a base model, in the formats of `model` or in f32.
    pub(super) fn new(gpu: &Gpu, places: &Places, base: &BasePlaces, model: Option<&MappedModel>) -> Base {
        let (arrangement, adapters) = (base.arrangement.clone(), base.adapters);
        let mut all: Vec<Place> =
            places.blocks.iter().flat_map(|block| block.products()).map(|dense| dense.weights).collect();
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
            widened: gpu.array("a widened matrix", all.iter().map(|place| place.len).max().unwrap_or(0)),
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

    /// Computes the adapters' `gradients` from the product's `inputs` and the gradient of its `outputs`. `low` is scratch space for (R, r).
    pub(super) fn gradients(
        &self,
        gpu: &Gpu,
        dense: &Dense,
        [trained, gradients]: [&Array; 2],
        [inputs, outputs, low]: [View<'_>; 3],
    ) -> Vec<Dispatch> {
        let (rows, r, to_low) =
            (low.len / self.rank, self.rank, Epilogue::Replace { into: low, scale: self.scale });
        let products = |&AdapterPlace { a, b, inputs: i, outputs: o, first }| {
            let to = |place: Place| Epilogue::Replace { into: place.of(gradients), scale: 1.0 };
            let of_own = |product: Product| product.a_within(first, dense.outputs);
            [
                of_own(Product::new(rows, r, o)).dispatch(gpu, outputs, b.of(trained), to_low),
                Product::new(r, i, rows).a_transposed().dispatch(gpu, low, inputs, to(a)),
                Product::new(rows, r, i).b_transposed().dispatch(gpu, inputs, a.of(trained), to_low),
                of_own(Product::new(o, r, rows).a_transposed()).dispatch(gpu, outputs, low, to(b)),
            ]
        };
        dense.adapters.iter().flat_map(products).collect()
    }
}

impl AdapterPlace {
    /// The part of a matrix that produces this adapter's outputs. A matrix that is not transposed has only one adapter.
    fn part(&self) -> Place {
        Place { offset: self.first * self.inputs, len: self.inputs * self.outputs }
    }
}
