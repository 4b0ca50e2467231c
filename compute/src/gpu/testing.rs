//! Helpers for the kernels' tests: one shared device, random values and comparisons.

use super::cooperative::Cooperative;
use super::{Array, Gpu, GpuOptions, Kernel};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::sync::{Arc, OnceLock};

/// The one device of the test process, because software drivers can fail with several. `./test` makes sure that there
/// is a driver.
fn device() -> &'static Arc<Gpu> {
    static GPU: OnceLock<Arc<Gpu>> = OnceLock::new();
    GPU.get_or_init(|| match Gpu::open(&GpuOptions::default(), true, false) {
        Ok(gpu) => gpu,
        Err(error) => {
            panic!("{error}; a software renderer is enough for tests: apt-get install mesa-vulkan-drivers")
        }
    })
}

/// The device, with all products in f32.
pub(crate) fn gpu() -> &'static Arc<Gpu> {
    static GPU: OnceLock<Arc<Gpu>> = OnceLock::new();
    GPU.get_or_init(|| device().with(|gpu| gpu.cooperative = None))
}

/// The device with its cooperative matrices, or with emulated ones if it has none.
pub(super) fn cooperative() -> Arc<Gpu> {
    if has_matrix_units() { device().with(|_| ()) } else { emulating(8, 8) }
}

pub(super) fn has_matrix_units() -> bool {
    device().cooperative.is_some()
}

/// The device with matrices of this size, which are emulated unless they are its own.
pub(super) fn emulating(unit: usize, subgroups: usize) -> Arc<Gpu> {
    let threads = (subgroups * gpu().device.adapter_info().subgroup_max_size as usize).clamp(32, 256);
    gpu().with(|gpu| gpu.cooperative = Some(Cooperative { unit, threads }))
}

pub(super) fn emulated_if_needed(kernel: &Kernel, gpu: &Gpu) -> Kernel {
    let is_missing = |wanted: &Cooperative| device().cooperative.is_none_or(|own| own.unit != wanted.unit);
    let Some(missing) = gpu.cooperative.filter(is_missing) else { return kernel.clone() };
    let source = kernel.source.replace(&missing.operations(), include_str!("cooperative_emulation.wgsl"));
    Kernel { source, ..*kernel }
}

/// `len` values between -1 and 1.
pub(crate) fn random(seed: u64, len: usize) -> Vec<f32> {
    let mut generator = ChaCha8Rng::seed_from_u64(seed);
    (0..len).map(|_| (generator.next_u32() as i32) as f32 / 2_147_483_648.0).collect()
}

/// An array with these values.
pub(crate) fn array<T: bytemuck::Pod>(values: &[T]) -> Array {
    let array = gpu().array("test", values.len());
    gpu().write(&array, 0, values);
    array
}

/// The first `len` values of an array.
pub(crate) fn values(array: &Array, len: usize) -> Vec<f32> {
    let mut values = vec![0.0; len];
    gpu().read(array, 0..len, &mut values).unwrap();
    values
}

/// Asserts that each value is within `tolerance` x (1 + its expected size) of what is expected, and returns the largest such error.
pub(crate) fn assert_close(found: &[f32], expected: &[f32], tolerance: f32, what: &str) -> f32 {
    assert_eq!(found.len(), expected.len(), "{what}");
    let mut largest = 0.0_f32;
    for (place, (found, expected)) in found.iter().zip(expected).enumerate() {
        let error = (found - expected).abs() / (1.0 + expected.abs());
        assert!(error <= tolerance, "{what}: value {place} is {found} instead of {expected}");
        largest = largest.max(error);
    }
    println!("{what}: {largest:.1e} at most, allowed {tolerance:.0e}");
    largest
}
