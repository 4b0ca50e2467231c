//! Cooperative matrices: wgpu's access to a GPU's matrix units, such as tensor cores.

use driftless_shaders as shaders;
use wgpu::{CooperativeScalarType, Features};

use super::{Gpu, GpuError, Kernel};

pub(super) const FEATURES: Features =
    Features::EXPERIMENTAL_COOPERATIVE_MATRIX.union(Features::SHADER_F16).union(Features::SUBGROUP);

/// How a GPU multiplies f16 matrices with f32 sums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cooperative {
    /// The side of a matrix: 8 or 16.
    pub unit: usize,
    /// The invocations of a subgroup, which hold a matrix together.
    pub lanes: usize,
    /// Whether matrices are loaded from arrays of vectors. Otherwise they need scalars.
    pub has_vectors: bool,
}

impl Cooperative {
    /// The largest matrices of this GPU, if it has any that can be trusted. [`Gpu::probe`] corrects the size of a subgroup.
    pub(super) fn of(adapter: &wgpu::Adapter) -> Option<Cooperative> {
        let info = adapter.get_info();
        let kinds = adapter.cooperative_matrix_properties().into_iter().filter(|kind| {
            matches!([kind.m_size, kind.n_size, kind.k_size], [8, 8, 8] | [16, 16, 16])
                && (kind.ab_type, kind.cr_type) == (CooperativeScalarType::F16, CooperativeScalarType::F32)
        });
        let unit = kinds.map(|kind| kind.m_size as usize).max()?;
        let (lanes, has_vectors) = (info.subgroup_max_size as usize, info.backend == wgpu::Backend::Vulkan);
        (adapter.features().contains(FEATURES) && !misreports(info.vendor, info.device, &info.driver))
            .then_some(Cooperative { unit, lanes, has_vectors })
    }

    /// The text that needs the GPU's support.
    pub(super) fn operations(self) -> String {
        let matrix = format!("coop_mat{0}x{0}", self.unit);
        let memory =
            if self.has_vectors { shaders::COOPERATIVE_VECTORS } else { shaders::COOPERATIVE_SCALARS };
        format!(
            "enable f16;\nenable wgpu_cooperative_matrix;\n\
             alias Left = {matrix}<f16, A>;\nalias Right = {matrix}<f16, B>;\nalias Sum = {matrix}<f32, C>;\n{}{memory}",
            shaders::COOPERATIVE
        )
    }

    /// Completes a kernel that runs in so many `subgroups`. No constant can be added afterwards, since `enable` has to come first.
    pub(super) fn complete(self, kernel: Kernel, subgroups: usize) -> Kernel {
        let Kernel { name, source } =
            kernel.with("UNIT", self.unit).with("LANES", self.lanes).with("THREADS", subgroups * self.lanes);
        Kernel::new(name, &[&self.operations(), &source])
    }
}

/// Whether a driver is known to report matrix units that are missing or wrong. The arguments are PCI IDs and the driver's name.
/// AMD's own drivers report them for every GPU, although only RDNA 3 and later have any, and Intel's gives wrong results on
/// Arc A. llama.cpp leaves out both, in `ggml_vk_khr_cooperative_matrix_support`.
fn misreports(vendor: u32, device: u32, driver: &str) -> bool {
    const AMD: u32 = 0x1002;
    const INTEL: u32 = 0x8086;
    match vendor {
        AMD if driver == "radv" => false,
        AMD => {
            !matches!(device, 0x7440..=0x75ff | 0x1114 | 0x150e | 0x1586 | 0x15bf | 0x15c8 | 0x1900..=0x1902)
        }
        INTEL => true,
        _ => false,
    }
}

impl Gpu {
    /// Finds the subgroup size with which the driver runs kernels that use these matrices. wgpu cannot demand one.
    pub(super) fn probe(&self, reported: Cooperative) -> Result<Cooperative, GpuError> {
        let smallest = reported.unit.max(self.device.adapter_info().subgroup_min_size as usize);
        for lanes in [64, 32, 16, 8].into_iter().filter(|lanes| (smallest..=reported.lanes).contains(lanes)) {
            let (tried, mut ones) = (Cooperative { lanes, ..reported }, [0.0_f32; 4]);
            let kernel = Kernel::new("probe", &[shaders::COOPERATIVE_PROBE, shaders::WHOLE_GRID]);
            let found = self.allocating(|| {
                let found = self.array("the probe's result", ones.len());
                self.run([&self.dispatch(&tried.complete(kernel, 128 / lanes), &[found.all()], [1; 3])]);
                found
            })?;
            self.read(&found, 0..ones.len(), &mut ones)?;
            if ones == [1.0; 4] {
                return Ok(tried);
            }
        }
        Err(self.failed("its matrix units gave a wrong product"))
    }

    /// Whether a workgroup can have so many invocations and bytes of memory.
    pub(super) fn allows_workgroup(&self, threads: usize, bytes: usize) -> bool {
        let limits = &self.limits;
        threads
            <= limits.max_compute_invocations_per_workgroup.min(limits.max_compute_workgroup_size_x) as usize
            && bytes <= limits.max_compute_workgroup_storage_size as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drivers_that_misreport_their_matrix_units_are_left_out() {
        let [rx_580, rx_6800, rx_7900, rx_9070, radeon_780m] = [0x67df, 0x73bf, 0x744c, 0x7550, 0x15bf];
        let on_windows = |device| misreports(0x1002, device, "AMD proprietary driver");
        assert_eq!(
            [rx_580, rx_6800, rx_7900, rx_9070, radeon_780m].map(on_windows),
            [true, true, false, false, false]
        );
        assert!(
            misreports(0x1002, rx_6800, "AMD open-source driver")
                && misreports(0x8086, 0x56a0, "Intel Corporation")
        );
        assert!(!misreports(0x1002, 0x13ff, "radv") && !misreports(0x10de, 0x2684, "NVIDIA"));
    }
}
