//! Autotunes the tile size of matrix products. Each product size is timed once per GPU, and the results are cached in
//! a file.

use super::matmul::Product;
use super::{Adapter, Dispatch, Gpu};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The sides that tiles may have.
pub(super) const SIDES: [usize; 3] = [128, 64, 32];

/// The cache file's content: tile sizes by GPU, backend and product size.
type Known = BTreeMap<String, BTreeMap<String, usize>>;

/// The tuning results of one GPU.
#[derive(Debug, Default)]
pub(super) struct Tiles {
    /// If this is `None`, nothing is tuned and products choose by their number of tiles.
    gpu_name: Option<String>,
    sides: BTreeMap<String, usize>,
    file: Option<PathBuf>,
    changed: bool,
}

impl Tiles {
    /// Loads the results for a GPU with f32 or f16 activations. Software renderers are not tuned.
    pub(super) fn of(adapter: &Adapter, f16: bool, file: Option<&Path>) -> Tiles {
        if adapter.software {
            return Tiles::default();
        }
        let bits = if f16 { ", f16" } else { "" };
        Tiles::read(format!("{} ({}{bits})", adapter.name, adapter.backend), file)
    }

    /// A missing file, or one of another version, counts as empty.
    fn read(gpu_name: String, file: Option<&Path>) -> Tiles {
        let known = file.and_then(read).and_then(|mut known| known.remove(&gpu_name));
        let mut sides = known.unwrap_or_default();
        sides.retain(|_, side| SIDES.contains(side));
        Tiles { gpu_name: Some(gpu_name), sides, file: file.map(Path::to_owned), changed: false }
    }

    /// The cached tile size for a product, or else that of the fastest candidate. There is one for each of [`SIDES`].
    pub(super) fn side(
        &mut self,
        gpu: &Gpu,
        product: &Product,
        candidates: impl FnOnce() -> [Dispatch; 3],
    ) -> Option<usize> {
        self.gpu_name.as_ref()?;
        let class = class(product);
        if let Some(side) = self.sides.get(&class) {
            return Some(*side);
        }
        let times = candidates().map(|dispatch| time(gpu, &dispatch));
        let fastest = times.iter().zip(SIDES).filter_map(|(time, side)| Some(((*time)?, side))).min();
        let (_, side) = fastest?;
        self.sides.insert(class, side);
        self.changed = true;
        Some(side)
    }

    /// Saves new results. If that fails, the next start tunes again.
    pub(super) fn keep(&mut self) {
        let (Some(gpu_name), Some(file)) = (&self.gpu_name, &self.file) else { return };
        if !std::mem::take(&mut self.changed) {
            return;
        }
        let mut known = read(file).unwrap_or_default();
        known.entry(gpu_name.clone()).or_default().extend(self.sides.clone());
        if let Ok(text) = serde_json::to_string_pretty(&known) {
            let _ = std::fs::write(file, text);
        }
    }
}

fn read(file: &Path) -> Option<Known> {
    serde_json::from_str(&std::fs::read_to_string(file).ok()?).ok()
}

/// Products within a power of two of each other, stored alike, share a side.
fn class(product: &Product) -> String {
    let &Product { rows, columns, depth, a_transposed, b_transposed, batch, .. } = product;
    let [rows, columns, depth, batch] = [rows, columns, depth, batch].map(usize::next_power_of_two);
    let transposed = |transposed| if transposed { "t" } else { "" };
    format!("{rows} x {columns} x {depth}{}{} x {batch}", transposed(a_transposed), transposed(b_transposed))
}

/// The best time of three runs, after one that compiles the kernel.
fn time(gpu: &Gpu, dispatch: &Dispatch) -> Option<Duration> {
    let run = || {
        let begun = Instant::now();
        gpu.run([dispatch]);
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
    use crate::gpu::testing::{array, gpu};

    #[test]
    fn a_size_is_tuned_once_and_cached_per_gpu() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tiles.json");
        std::fs::write(&file, "{\"another\": {\"1 x 4 x 4 x 1\": 64}}").unwrap();
        let (product, values) = (Product::new(20, 8, 4), array(&[1.0_f32; 160]));
        let into = array(&[0.0_f32; 160]);
        let candidates = || {
            SIDES.map(|side| {
                let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
                product.dispatch_with(gpu(), side, values.all(), values.all(), epilogue)
            })
        };
        let mut tiles = Tiles::read("gpu".into(), Some(&file));
        let side = tiles.side(gpu(), &product, candidates).unwrap();
        assert!(SIDES.contains(&side));
        tiles.keep();
        let mut again = Tiles::read("gpu".into(), Some(&file));
        let near = Product::new(17, 8, 4);
        assert_eq!(again.side(gpu(), &near, || unreachable!("it is known")), Some(side));
        assert_eq!(read(&file).unwrap().len(), 2);
        let software = Adapter { number: 0, name: "x".into(), backend: "vulkan".into(), software: true };
        let mut none = Tiles::of(&software, false, Some(&file));
        assert_eq!(none.side(gpu(), &product, || unreachable!("nothing is tried")), None);
    }
}
