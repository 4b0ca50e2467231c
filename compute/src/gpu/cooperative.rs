//! Cooperative matrices: wgpu's access to a GPU's matrix units, such as tensor cores.

use driftless_shaders as shaders;
use std::sync::atomic::{AtomicBool, Ordering};
use wgpu::{CooperativeScalarType, Features};

use super::Kernel;

pub(super) const FEATURES: Features =
    Features::EXPERIMENTAL_COOPERATIVE_MATRIX.union(Features::SHADER_F16).union(Features::SUBGROUP);

/// They are off by default, because no real GPU has run the kernel, and drivers are reported to crash on similar ones.
static IS_ALLOWED: AtomicBool = AtomicBool::new(false);

/// Sets whether the GPU engines that this process creates from now on may use cooperative matrices.
pub fn allow_cooperative_matrices(is_allowed: bool) {
    IS_ALLOWED.store(is_allowed, Ordering::Relaxed);
}

/// Whether new GPU engines may use cooperative matrices.
#[must_use]
pub fn is_allowed() -> bool {
    IS_ALLOWED.load(Ordering::Relaxed)
}

/// How a GPU multiplies f16 matrices with f32 sums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cooperative {
    /// The side of a matrix: 8 or 16.
    pub unit: usize,
    /// The invocations of a workgroup, which form at least four subgroups.
    pub threads: usize,
}

impl Cooperative {
    /// The largest matrices of this GPU, if it can run the kernel.
    pub(super) fn of(adapter: &wgpu::Adapter) -> Option<Cooperative> {
        let subgroup = adapter.get_info().subgroup_max_size as usize;
        let has_memory = adapter.limits().max_compute_workgroup_storage_size >= 24 << 10;
        let kinds = adapter.cooperative_matrix_properties().into_iter().filter(|kind| {
            matches!([kind.m_size, kind.n_size, kind.k_size], [8, 8, 8] | [16, 16, 16])
                && (kind.ab_type, kind.cr_type) == (CooperativeScalarType::F16, CooperativeScalarType::F32)
        });
        let unit = kinds.map(|kind| kind.m_size as usize).max()?;
        (adapter.features().contains(FEATURES) && has_memory && subgroup <= 64)
            .then_some(Cooperative { unit, threads: (8 * subgroup).min(256) })
    }

    /// The text that needs the GPU's support.
    pub(super) fn operations(self) -> String {
        let matrix = format!("coop_mat{0}x{0}", self.unit);
        format!(
            "enable f16;\nenable wgpu_cooperative_matrix;\n\
             alias Left = {matrix}<f16, A>;\nalias Right = {matrix}<f16, B>;\nalias Sum = {matrix}<f32, C>;\n{}",
            shaders::COOPERATIVE
        )
    }

    /// Makes a kernel of a product's operands and epilogue. No constant can be added afterwards, since `enable` has to come first.
    pub(super) fn complete(self, product: Kernel) -> Kernel {
        let Kernel { name, source } = product.with("UNIT", self.unit).with("THREADS", self.threads);
        Kernel::new(name, &[&self.operations(), &source, shaders::MATMUL_COOPERATIVE])
    }
}
