//! LoRA on the GPU. The frozen model is held once, in the format of its file, and a product decodes each tile that it loads.
//! The adapters of a matrix are treated as one, whose thin product is added to the frozen one's. So a frozen matrix is never
//! widened, and its own gradient is never computed.

use driftless_shaders as shaders;

use super::arrangement::{Arrangement, Place};
use super::kernel::in_a_row;
use super::places::{Places, Positions};
use super::token_rows::{TokenPlaces, TokenRows};
use super::{Array, Dispatch, Gpu, Kernel, View};
use crate::huggingface::{LEVELS, MappedModel, Packing};
use crate::model::{Adapter, Adapters, LanguageShape};
use std::collections::BTreeMap;

/// The location of the n LoRA adapters of a matrix, each of which has some of its outputs.
#[derive(Clone, Copy, Debug)]
pub(super) struct AdapterPlace {
    /// (n r, inputs)
    pub a: Place,
    /// (outputs, r): the diagonal blocks of a matrix (outputs, n r).
    pub b: Place,
    pub blocks: Diagonal,
}

/// The blocks of `adapters.wgsl`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Diagonal {
    pub count: usize,
    rank: usize,
    /// The first rows of the second and the third, or the number of rows if there is none.
    firsts: [usize; 2],
}

impl Diagonal {
    /// The columns of all blocks: n r.
    pub(super) fn width(self) -> usize {
        self.count * self.rank
    }

    pub(super) fn constants(self, kernel: Kernel) -> Kernel {
        kernel.with("RANK", self.rank / 4).with("SECOND", self.firsts[0]).with("THIRD", self.firsts[1])
    }

    /// Writes the whole matrix, from its blocks in f32.
    pub(super) fn spread(self, gpu: &Gpu, blocks: View<'_>, into: View<'_>) -> Dispatch {
        let kernel = self
            .constants(Kernel::new("spread adapters", &[shaders::ADAPTERS, shaders::ADAPTERS_SPREAD]))
            .with("ROWS", blocks.len / self.rank)
            .with("VECTORS", self.width() / 4)
            .with_stored("into", into);
        gpu.dispatch(&kernel, &[blocks, into], in_a_row((into.len / 4).div_ceil(256)))
    }
}

/// The layout of a frozen base model, and the settings of what is trained on it.
#[derive(Debug)]
pub(super) struct BasePlaces {
    pub arrangement: Arrangement,
    pub adapters: Adapters,
    pub token_rows: Option<TokenPlaces>,
}

/// Where a frozen model's weights come from.
#[derive(Clone, Copy)]
pub(super) enum Weights<'a> {
    Floats(&'a [f32]),
    Mapped(&'a MappedModel),
}

/// The frozen base model.
pub(super) struct Base {
    arrangement: Arrangement,
    /// Its vectors and its position table, at their places.
    pub vectors: Array,
    /// Its matrices and the slices of its token tables, by their places.
    matrices: BTreeMap<usize, Array>,
    pub token_rows: Option<TokenRows>,
    /// The factor of the adapters' product.
    pub scale: f32,
}

/// Assigns the adapters their locations.
pub(super) fn place(shape: &LanguageShape, rank: usize, places: &mut Places, arrangement: &mut Arrangement) {
    let mut place = |adapters: &[Adapter], outputs| AdapterPlace {
        a: arrangement.place_together(adapters.iter().map(|adapter| &adapter.a)),
        b: arrangement.place_together(adapters.iter().map(|adapter| &adapter.b)),
        blocks: Diagonal {
            count: adapters.len(),
            rank,
            firsts: [1, 2].map(|index| adapters.get(index).map_or(outputs, |adapter| adapter.outputs.start)),
        },
    };
    for (block, adapters) in places.blocks.iter_mut().zip(shape.adapter_blocks()) {
        let of_block = [
            (&mut block.qkv, &adapters.qkv),
            (&mut block.projection, &adapters.projection),
            (&mut block.expand, &adapters.expand),
            (&mut block.contract, &adapters.contract),
        ];
        for (dense, adapters) in of_block {
            dense.adapters = Some(place(adapters, dense.outputs));
        }
    }
}

impl Base {
    /// Allocates the buffers for a base model, in the formats of `model` or in f32.
    pub(super) fn new(gpu: &Gpu, places: &Places, base: &BasePlaces, model: Option<&MappedModel>) -> Base {
        let arrangement = base.arrangement.clone();
        let all = places.blocks.iter().flat_map(|block| block.products()).map(|dense| dense.weights);
        let positions = match places.positions {
            Positions::Learned(table) => Some(table.offset..table.offset + table.len),
            Positions::Rotary(_) => None,
        };
        let vectors = positions.into_iter().chain(std::iter::once(arrangement.decayed..arrangement.len));
        let matrix = |place: Place| {
            let packing = model.map_or(Packing::F32, |model| model.packing(arrangement.range_of(place)));
            (place.offset, gpu.array_of("a frozen matrix", std::iter::once(0..place.len), packing))
        };
        Base {
            vectors: gpu.spread("frozen vectors", vectors),
            matrices: all.chain(places.table_slices(gpu)).map(matrix).collect(),
            token_rows: base.token_rows.as_ref().map(|places| TokenRows::new(gpu, places)),
            scale: base.adapters.scale(),
            arrangement,
        }
    }

    /// Copies the weights to the GPU.
    ///
    /// # Panics
    /// If they have another format than the buffers, unless those are in f32.
    pub(super) fn upload(&self, gpu: &Gpu, weights: Weights<'_>) {
        for (&offset, matrix) in &self.matrices {
            let range = self.arrangement.range_of(Place { offset, len: matrix.len() });
            match weights {
                Weights::Floats(values) => gpu.write(matrix, 0, &values[range]),
                Weights::Mapped(model) => {
                    upload_packed(gpu, matrix, &model.packed(range, matrix.packing()));
                    model.release();
                }
            }
        }
        let is_vector = |place: &usize| self.vectors.ranges().any(|range| range.contains(place));
        for (part, place) in self.arrangement.parts(0..usize::MAX).filter(|(_, place)| is_vector(place)) {
            match weights {
                Weights::Floats(values) => gpu.write(&self.vectors, place, &values[part]),
                Weights::Mapped(model) => gpu.write(&self.vectors, place, &model.packed(part, Packing::F32)),
            }
        }
    }

    /// A matrix, or a slice of a token table.
    pub(super) fn matrix(&self, place: Place) -> View<'_> {
        self.matrices[&place.offset].all()
    }
}

/// Writes a matrix's bytes, which are followed by its scales if it is quantized.
pub(super) fn upload_packed(gpu: &Gpu, matrix: &Array, bytes: &[u8]) {
    gpu.write(&matrix.words(), 0, bytes);
    if let Packing::Quantized(_) = matrix.packing() {
        gpu.write(&matrix.words(), matrix.tables()[1], &LEVELS);
    }
}
