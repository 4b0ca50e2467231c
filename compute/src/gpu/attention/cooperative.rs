//! The variants of attention's kernels on matrix units.

use driftless_shaders as shaders;

use super::{Attention, Pass};
use crate::gpu::cooperative::Cooperative;
use crate::gpu::{Gpu, Kernel};

/// How a workgroup walks over the other side's tiles. See `attention_cooperative.wgsl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Walk {
    units: Cooperative,
    subgroups: usize,
    /// The matrices down a subgroup's own rows, and across a tile.
    down: usize,
    across: usize,
}

/// Subgroups, and matrices down and across. The first that fits is the default.
const WALKS: [[usize; 3]; 7] = [[4, 1, 2], [4, 2, 2], [8, 1, 2], [2, 2, 2], [4, 1, 1], [4, 2, 1], [8, 1, 1]];

impl Walk {
    /// Those that this GPU can run.
    pub(super) fn all(gpu: &Gpu, attention: &Attention, pass: Pass) -> impl Iterator<Item = Walk> {
        let units = gpu.cooperative.filter(|units| attention.depth.is_multiple_of(units.unit));
        let all =
            units.map(|units| WALKS.map(|[subgroups, down, across]| Walk { units, subgroups, down, across }));
        all.into_iter().flatten().filter(move |walk| walk.fits(gpu, attention, pass))
    }

    /// The rows that a workgroup owns.
    pub(super) fn rows(self) -> usize {
        self.subgroups * self.down * self.units.unit
    }

    fn tile(self) -> usize {
        self.across * self.units.unit
    }

    fn threads(self) -> usize {
        self.subgroups * self.units.lanes
    }

    /// The vectors of `staged` and of `results`.
    fn memory(self, attention: &Attention, pass: Pass) -> [usize; 2] {
        let (line, scores) = (attention.depth / 4 + 2, self.tile() / 4);
        let staged = 4 * self.tile() * line + pass.results() * self.rows() * (scores + 2);
        [
            staged.max(self.rows() * line),
            if pass == Pass::Forward { 1 } else { 2 } * self.rows() * (scores + 1),
        ]
    }

    /// Whole invocations have to share a row, and each of them needs a vector of its scores.
    fn fits(self, gpu: &Gpu, attention: &Attention, pass: Pass) -> bool {
        let [staged, results] = self.memory(attention, pass);
        let bytes = 8 * staged + 16 * results + 8 * self.threads() + 16 * self.tile();
        (self.rows()..=self.rows() * self.tile() / 4).contains(&self.threads())
            && gpu.allows_workgroup(self.threads(), bytes)
    }

    /// Completes a kernel that has the attention's constants.
    pub(super) fn complete(self, kernel: Kernel, attention: &Attention, pass: Pass) -> Kernel {
        let own: &[&str] = match pass {
            Pass::Forward => &[shaders::ATTENTION_COOPERATIVE_FORWARD],
            Pass::Queries => {
                &[shaders::ATTENTION_COOPERATIVE_BACKWARD, shaders::ATTENTION_COOPERATIVE_QUERIES]
            }
            Pass::Keys => &[shaders::ATTENTION_COOPERATIVE_BACKWARD, shaders::ATTENTION_COOPERATIVE_KEYS],
        };
        let [staged, results] = self.memory(attention, pass);
        let loads = |rows: usize| (rows * attention.depth / 8).div_ceil(self.threads());
        let kernel = kernel
            .and(shaders::ATTENTION_COOPERATIVE)
            .and(&own.concat())
            .with("ROWS", self.rows())
            .with("BLOCKS", attention.length.div_ceil(self.rows()))
            .with("DOWN", self.down)
            .with("ACROSS", self.across)
            .with("DEEP", attention.depth / self.units.unit)
            .with("QUADS", self.rows() * self.tile() / 4 / self.threads())
            .with("OWNED_EACH", loads(self.rows()))
            .with("TILE_EACH", loads(self.tile()))
            .with("WEIGHTED", pass.results())
            .with("STAGED", staged)
            .with("RESULTS", results);
        self.units.complete(kernel, self.subgroups)
    }
}
