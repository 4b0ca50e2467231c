//! Autotunes the tiling of matrix products. Each product size is timed once per GPU and driver, and the results are cached in
//! a file.

use super::matmul::Product;
use super::{Adapter, Dispatch, Gpu, GpuStage};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The part of a product that one workgroup computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tile {
    /// In f32, with this side.
    Floats(usize),
    /// Eight by eight cooperative matrices.
    Cooperative,
}

impl Tile {
    pub(super) fn side(self, gpu: &Gpu) -> usize {
        match self {
            Tile::Floats(side) => side,
            Tile::Cooperative => 8 * gpu.cooperative.map_or(8, |cooperative| cooperative.unit),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Tile::Floats(128) => "matmul, tiles of 128",
            Tile::Floats(64) => "matmul, tiles of 64",
            Tile::Floats(_) => "matmul, tiles of 32",
            Tile::Cooperative => "matmul, cooperative",
        }
    }
}

/// How a product is divided among workgroups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tiling {
    pub tile: Tile,
    /// Whether several workgroups share the depth of a tile.
    pub is_split: bool,
}

impl Tiling {
    pub(super) const fn whole(tile: Tile) -> Tiling {
        Tiling { tile, is_split: false }
    }
}

pub(super) const TILINGS: [Tiling; 8] = [
    Tiling { tile: Tile::Floats(128), is_split: false },
    Tiling { tile: Tile::Floats(64), is_split: false },
    Tiling { tile: Tile::Floats(32), is_split: false },
    Tiling { tile: Tile::Cooperative, is_split: false },
    Tiling { tile: Tile::Floats(128), is_split: true },
    Tiling { tile: Tile::Floats(64), is_split: true },
    Tiling { tile: Tile::Floats(32), is_split: true },
    Tiling { tile: Tile::Cooperative, is_split: true },
];

/// The cache file's content: indices of [`TILINGS`] by GPU, settings and driver, and by product size.
type Known = BTreeMap<String, BTreeMap<String, usize>>;

/// In the file, this separates a GPU with its settings from its driver.
const DRIVER: &str = ", driver ";

/// The tuning results of one GPU.
#[derive(Debug, Default)]
pub(super) struct Tiles {
    /// If this is `None`, nothing is tuned and products choose by their number of tiles.
    gpu_name: Option<String>,
    tilings: BTreeMap<String, usize>,
    file: Option<PathBuf>,
    /// The product sizes so far, and how many are expected.
    seen: BTreeSet<String>,
    expected: usize,
    report: Option<fn(GpuStage)>,
}

impl Tiles {
    /// Loads the results for a GPU with its settings. Software renderers are not tuned.
    pub(super) fn of(gpu: &Gpu, file: Option<&Path>) -> Tiles {
        let Adapter { name, backend, software: false, .. } = &gpu.adapter else { return Tiles::default() };
        let bits = if gpu.f16 { ", f16" } else { "" };
        let units = if gpu.cooperative.is_some() { ", cooperative" } else { "" };
        let (wgpu::AdapterInfo { driver, driver_info, .. }, count) =
            (gpu.device.adapter_info(), TILINGS.len());
        Tiles::read(
            format!("{name} ({backend}{bits}{units}), {count} tilings{DRIVER}{driver} {driver_info}"),
            file,
        )
    }

    /// A missing file, or one of another version, counts as empty.
    fn read(gpu_name: String, file: Option<&Path>) -> Tiles {
        let tilings = file.and_then(read).and_then(|mut known| known.remove(&gpu_name)).unwrap_or_default();
        Tiles { gpu_name: Some(gpu_name), tilings, file: file.map(Path::to_owned), ..Tiles::default() }
    }

    /// The number of product sizes so far.
    pub(super) fn products(&self) -> usize {
        self.seen.len()
    }

    /// From now on, reports each new product size as one of `expected`.
    pub(super) fn report_to(&mut self, report: fn(GpuStage), expected: usize) {
        (self.report, self.expected) = (Some(report), expected);
    }

    /// The cached tiling for a product, or else the candidate with the shortest `time`.
    pub(super) fn tiling(
        &mut self,
        gpu: &Gpu,
        product: &Product,
        time: impl Fn(Tiling) -> Option<Duration>,
    ) -> Option<Tiling> {
        let class = class(product);
        if let (true, Some(report)) = (self.seen.insert(class.clone()), self.report) {
            let is_tuned = self.gpu_name.is_some() && !self.tilings.contains_key(&class);
            let stage = if is_tuned { GpuStage::Tuning } else { GpuStage::Compiling };
            report(stage(self.seen.len(), self.expected));
        }
        self.gpu_name.as_ref()?;
        if let Some(tiling) = self.tilings.get(&class).and_then(|index| TILINGS.get(*index)) {
            // A class also has products that are too thin for matrix units.
            return product.candidates(gpu).any(|candidate| candidate.tile == tiling.tile).then_some(*tiling);
        }
        let timed = product.candidates(gpu).filter_map(|tiling| Some((time(tiling)?, tiling)));
        let (_, fastest) = timed.min_by_key(|(time, _)| *time)?;
        self.tilings.insert(class, TILINGS.iter().position(|tiling| *tiling == fastest)?);
        self.keep();
        Some(fastest)
    }

    /// Saves the results in the place of an earlier driver's. If that fails, the next start tunes again.
    fn keep(&self) {
        let (Some(gpu_name), Some(file)) = (&self.gpu_name, &self.file) else { return };
        let mut known = read(file).unwrap_or_default();
        known.retain(|other, _| {
            other == gpu_name || other.split(DRIVER).next() != gpu_name.split(DRIVER).next()
        });
        known.entry(gpu_name.clone()).or_default().extend(self.tilings.clone());
        if let Ok(text) = serde_json::to_string_pretty(&known) {
            let _ = std::fs::write(file, text);
        }
    }
}

fn read(file: &Path) -> Option<Known> {
    serde_json::from_str(&std::fs::read_to_string(file).ok()?).ok()
}

/// Products within a power of two of each other, stored alike, share a tiling.
fn class(product: &Product) -> String {
    let &Product { rows, columns, depth, a_transposed, b_transposed, batch, .. } = product;
    let [rows, columns, depth, batch] = [rows, columns, depth, batch].map(usize::next_power_of_two);
    let transposed = |transposed| if transposed { "t" } else { "" };
    let half = if product.is_symmetric { ", symmetric" } else { "" };
    format!(
        "{rows}{} x {columns}{} x {depth} x {batch}{half}",
        transposed(a_transposed),
        transposed(b_transposed)
    )
}

/// The best time of three runs, after one that compiles the kernel. A placeholder has none.
pub(super) fn time(gpu: &Gpu, dispatch: &Dispatch) -> Option<Duration> {
    if gpu.has_placeholders() {
        return None;
    }
    let run = || {
        let begun = Instant::now();
        gpu.run_with_share(1.0, [dispatch]);
        gpu.wait().ok()?;
        Some(begun.elapsed())
    };
    run()?;
    (0..3).filter_map(|_| run()).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::epilogue::Epilogue;
    use crate::gpu::testing::{array, cooperative, gpu};

    #[test]
    fn a_size_is_tuned_once_and_cached_per_gpu() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tiles.json");
        std::fs::write(&file, "{\"another\": {\"1 x 4 x 4 x 1\": 64}}").unwrap();
        let (product, values) = (Product::new(20, 8, 4), array(&[1.0_f32; 160]));
        let into = array(&[0.0_f32; 160]);
        let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
        let timed =
            |tiling| time(gpu(), &product.dispatch_with(gpu(), tiling, values.all(), values.all(), epilogue));
        let mut tiles = Tiles::read("gpu".into(), Some(&file));
        let tiling = tiles.tiling(gpu(), &product, timed).unwrap();
        let mut again = Tiles::read("gpu".into(), Some(&file));
        let near = Product::new(17, 8, 4);
        assert_eq!(again.tiling(gpu(), &near, |_| unreachable!("it is known")), Some(tiling));
        assert_eq!(read(&file).unwrap().len(), 2);
        let mut none = Tiles::of(&gpu().with(|gpu| gpu.adapter.software = true), Some(&file));
        assert_eq!(none.tiling(gpu(), &product, |_| unreachable!("nothing is tried")), None);
    }

    #[test]
    fn matrix_units_and_a_split_depth_are_used_only_where_they_are_possible_and_faster() {
        let chosen = |gpu: &Gpu, product: Product, on_units: u64| {
            let time = |tiling: Tiling| {
                let whole = if tiling.tile == Tile::Cooperative { on_units } else { 10 };
                Some(Duration::from_millis(whole - u64::from(tiling.is_split)))
            };
            let tiling = Tiles::read("gpu".into(), None).tiling(gpu, &product, time).unwrap();
            (tiling.tile == Tile::Cooperative, tiling.is_split)
        };
        let large = Product::new(8192, 3072, 768);
        assert_eq!(chosen(&cooperative(), large, 5), (true, false));
        assert_eq!(chosen(&cooperative(), large, 20), (false, false));
        assert_eq!(chosen(gpu(), large, 5), (false, false));
        assert_eq!(chosen(&cooperative(), Product::new(16, 768, 8192), 5), (false, true));
        assert_eq!(chosen(&cooperative(), Product::new(384, 384, 8192), 5), (true, true));
    }
}
