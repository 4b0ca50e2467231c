//! The ways to divide a matrix product among workgroups.

use driftless_shaders as shaders;

use super::cooperative::Cooperative;
use super::matmul::Product;
use super::{Gpu, Kernel};

/// The numbers of workgroups that a split depth aims at. The second fills the largest GPUs several times.
const WORKGROUPS: [usize; 2] = [256, 768];
/// The most partial sums of a split depth: 32 MiB.
const MAX_PARTIAL_SUMS: usize = 1 << 23;
/// The least depth of each part.
const MIN_DEPTH: usize = 256;

/// The part of a product that one workgroup computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tile {
    /// In f32, with this side.
    Floats(usize),
    /// On matrix units.
    Units(Cooperative, Areas),
}

/// A tile on matrix units, in which each subgroup has an area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Areas {
    /// The subgroups down and across the tile.
    grid: [usize; 2],
    /// The matrices down and across an area.
    area: [usize; 2],
    /// The matrices of the depth that are staged at once.
    steps: usize,
    /// 2 if the next part is staged beside the current one, and otherwise 1.
    stages: usize,
}

const fn areas(grid: [usize; 2], area: [usize; 2], steps: usize, stages: usize) -> Areas {
    Areas { grid, area, steps, stages }
}

/// The first of each list is the default.
const BROAD: &[Areas] = &[
    areas([2, 2], [4, 4], 2, 1),
    areas([2, 2], [4, 4], 2, 2),
    areas([2, 4], [4, 4], 2, 1),
    areas([2, 4], [4, 2], 2, 1),
    areas([2, 2], [4, 2], 4, 1),
    areas([2, 2], [2, 2], 4, 1),
];
/// For results with at most four matrices across or down, such as those of LoRA.
const FEW_COLUMNS: &[Areas] =
    &[areas([2, 2], [2, 2], 4, 1), areas([2, 2], [2, 1], 4, 2), areas([2, 2], [1, 1], 8, 1)];
const FEW_ROWS: &[Areas] =
    &[areas([2, 2], [2, 2], 4, 1), areas([2, 2], [1, 2], 4, 2), areas([2, 2], [1, 1], 8, 1)];
/// A software renderer takes ten seconds to compile a large tile, and is no faster with it.
const IN_SOFTWARE: &[Areas] = &[areas([2, 2], [1, 1], 2, 1)];

impl Tile {
    /// The name of the kernel on matrix units.
    pub(super) const ON_UNITS: &str = "matmul, cooperative";

    /// Its rows, its columns, and the depth that it multiplies at once.
    pub(super) fn size(self) -> [usize; 3] {
        match self {
            Tile::Floats(side) => [side, side, 1024 / side],
            Tile::Units(Cooperative { unit, .. }, Areas { grid, area, steps, .. }) => {
                [grid[0] * area[0], grid[1] * area[1], steps].map(|matrices| matrices * unit)
            }
        }
    }

    /// The number of values that an invocation reads at once.
    pub(super) fn fetched(self) -> usize {
        if let Tile::Floats(_) = self { 4 } else { 8 }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Tile::Floats(128) => "matmul, tiles of 128",
            Tile::Floats(64) => "matmul, tiles of 64",
            Tile::Floats(_) => "matmul, tiles of 32",
            Tile::Units(..) => Tile::ON_UNITS,
        }
    }

    /// Completes the kernel of a product's operands and epilogue.
    pub(super) fn complete(self, gpu: &Gpu, kernel: Kernel) -> Kernel {
        let [rows, columns, depth] = self.size();
        let kernel = kernel.with("ROWS", rows).with("COLUMNS", columns).with("DEPTH", depth);
        let Tile::Units(units, Areas { grid, area, steps, stages }) = self else {
            return kernel.and(shaders::MATMUL);
        };
        let (subgroups, strip) = (grid[0] * grid[1], self.strip(gpu).unwrap_or(1));
        let [of_b, staged, results] = self.memory(strip);
        let kernel = kernel
            .and(shaders::MATMUL_COOPERATIVE)
            .with("DOWN", area[0])
            .with("ACROSS", area[1])
            .with("STEPS", steps)
            .with("STAGES", stages)
            .with("A_EACH", rows * depth / 8 / (subgroups * units.lanes))
            .with("B_EACH", columns * depth / 8 / (subgroups * units.lanes))
            .with("STRIP", strip)
            .with("STRIPS", area[0] * area[1] / strip)
            .with("STRIP_EACH", (strip * units.unit * units.unit / 4).div_ceil(units.lanes))
            .with("OF_B", of_b)
            .with("STAGED", staged)
            .with("RESULTS", results);
        units.complete(kernel, subgroups)
    }

    /// In vectors: where b begins in a stage, the size of all stages, and that of the results.
    fn memory(self, strip: usize) -> [usize; 3] {
        let Tile::Units(Cooperative { unit, lanes, .. }, Areas { grid, stages, .. }) = self else {
            return [0; 3];
        };
        let [rows, columns, depth] = self.size();
        let part = |side: usize| (side * depth + 8 * side.max(depth)) / 4;
        let results = (unit * (strip * unit / 4 + 1)).max(2 * lanes);
        [part(rows), stages * (part(rows) + part(columns)), grid[0] * grid[1] * results]
    }

    /// The most matrices of an area's row that can go to the epilogue together, if the GPU can run this tile on its matrix units.
    fn strip(self, gpu: &Gpu) -> Option<usize> {
        let Tile::Units(Cooperative { lanes, .. }, Areas { grid, area, .. }) = self else { return None };
        let ([rows, columns, depth], threads) = (self.size(), grid[0] * grid[1] * lanes);
        let loads_evenly =
            |side: usize| (side * depth).is_multiple_of(8 * threads) && 4 * threads >= side.max(depth);
        let fits = |strip: &usize| {
            let [_, staged, results] = self.memory(*strip);
            area[1].is_multiple_of(*strip) && gpu.allows_workgroup(threads, 8 * staged + 16 * results)
        };
        [4, 2, 1].into_iter().find(fits).filter(|_| loads_evenly(rows) && loads_evenly(columns))
    }
}

/// How a product is divided among workgroups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tiling {
    pub tile: Tile,
    /// The number of workgroups that share the depth of a tile, at most.
    pub splits: usize,
}

impl Tiling {
    pub(super) const fn whole(tile: Tile) -> Tiling {
        Tiling { tile, splits: 1 }
    }
}

impl Product {
    /// The number of tiles.
    fn tiles(&self, tile: Tile) -> usize {
        let [rows, columns, _] = tile.size();
        self.rows.div_ceil(rows) * self.columns.div_ceil(columns) * self.batch
    }

    /// The side of a tile in f32 without tuning. Larger tiles read less memory, and pay off if there are enough of them to
    /// fill all compute units.
    pub(super) fn side(&self) -> usize {
        [128, 64].into_iter().find(|side| self.tiles(Tile::Floats(*side)) >= 64).unwrap_or(32)
    }

    /// The tilings that are worth timing, the default first. The last is in f32. `has_halves` says whether a is stored in f16.
    pub(super) fn tilings(&self, gpu: &Gpu, has_halves: bool) -> Vec<Tiling> {
        let stored_rows = [(self.a_transposed, self.rows), (!self.b_transposed, self.columns)]
            .map(|(is_across, side)| if is_across { side } else { self.depth });
        let units =
            gpu.cooperative.filter(|_| has_halves && stored_rows.iter().all(|len| len.is_multiple_of(8)));
        let on_units = units.into_iter().flat_map(|units| {
            let list = match [self.rows, self.columns].map(|side| side <= 4 * units.unit) {
                _ if gpu.adapter.software => IN_SOFTWARE,
                [_, true] => FEW_COLUMNS,
                [true, _] => FEW_ROWS,
                _ => BROAD,
            };
            list.iter().map(move |areas| Tile::Units(units, *areas))
        });
        let on_units: Vec<Tile> = on_units.filter(|tile| tile.strip(gpu).is_some()).collect();
        let default = Tile::Floats(self.side());
        let others = [128, 64, 32].map(Tile::Floats).into_iter().filter(|tile| *tile != default);
        let (tiles, baseline) = match on_units.is_empty() {
            true => ([default].into_iter().chain(others).collect(), None),
            false => (on_units, Some(Tiling::whole(default))),
        };
        let split = |tile: Tile| {
            let splits = [1].into_iter().chain(WORKGROUPS.map(|workgroups| self.splits(tile, workgroups)));
            splits.map(move |splits| Tiling { tile, splits })
        };
        let mut tilings: Vec<Tiling> = tiles.into_iter().flat_map(split).chain(baseline).collect();
        tilings.dedup();
        tilings
    }

    /// The number of parts of the depth that gives about so many workgroups.
    fn splits(&self, tile: Tile, workgroups: usize) -> usize {
        if self.batch > 1 || self.is_symmetric {
            return 1;
        }
        let most = (self.depth / MIN_DEPTH).min(MAX_PARTIAL_SUMS / (self.rows * self.columns));
        (workgroups / self.tiles(tile)).min(most).max(1)
    }
}
