//! Helpers for the kernels' tests: one shared device, random values and comparisons.

use super::cooperative::Cooperative;
use super::speed::Speed;
use super::{Array, Gpu, GpuOptions, Kernel};
use half::f16;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::sync::{Arc, OnceLock};

/// The one device of the test process, because software drivers can fail with several. `./test` makes sure that there
/// is a driver.
static DEVICE: OnceLock<Arc<Gpu>> = OnceLock::new();

fn device() -> &'static Arc<Gpu> {
    DEVICE.get_or_init(|| match Gpu::open(&GpuOptions::default(), false) {
        Ok(gpu) => gpu,
        Err(error) => {
            panic!("{error}; a software renderer is enough for tests: apt-get install mesa-vulkan-drivers")
        }
    })
}

/// The device, with all products in f32.
pub(crate) fn gpu() -> &'static Arc<Gpu> {
    static GPU: OnceLock<Arc<Gpu>> = OnceLock::new();
    GPU.get_or_init(|| {
        device().with(|gpu| (gpu.cooperative, gpu.f16, gpu.speed) = (None, false, Speed::ASSUMED))
    })
}

/// The device with its cooperative matrices, or with emulated ones if it has none.
pub(super) fn cooperative() -> Arc<Gpu> {
    if has_matrix_units() { device().with(|gpu| gpu.speed = Speed::ASSUMED) } else { emulating(8, 8) }
}

/// The device in f16, with its matrix units if it has any. Emulated ones are slow to compile.
pub(super) fn on_units_if_real() -> Arc<Gpu> {
    if has_matrix_units() { cooperative() } else { gpu().with_f16() }
}

pub(super) fn has_matrix_units() -> bool {
    device().cooperative.is_some()
}

/// The device with matrices and subgroups of these sizes, which are emulated unless they are its own.
pub(super) fn emulating(unit: usize, lanes: usize) -> Arc<Gpu> {
    gpu()
        .with(|gpu| (gpu.f16, gpu.cooperative) = (true, Some(Cooperative { unit, lanes, has_vectors: true })))
}

/// What a test's driver makes of a kernel.
pub(super) fn as_compiled(kernel: &Kernel, gpu: &Gpu) -> Kernel {
    let source = gpu.compiler.as_ref().map_or_else(|| kernel.source.clone(), |text_of| text_of(kernel));
    let sizes = |units: Cooperative| (units.unit, units.lanes);
    // While the device is being opened, its probe runs on its own units.
    let is_missing = |wanted: &Cooperative| {
        DEVICE.get().is_some_and(|own| own.cooperative.map(sizes) != Some(sizes(*wanted)))
    };
    match gpu.cooperative.filter(|_| kernel.source.starts_with("enable")).filter(is_missing) {
        Some(missing) => Kernel::new(
            kernel.name,
            &[&source.replace(&missing.operations(), include_str!("cooperative_emulation.wgsl"))],
        ),
        None => Kernel { source, ..*kernel },
    }
}

/// An array in f16 with these values, of which there is an even number.
pub(super) fn halves(values: &[f32]) -> Array {
    let array = gpu().with_f16().operands("test", values.len());
    gpu().write(
        &array.words(),
        0,
        &values.iter().map(|value| f16::from_f32(*value).to_bits()).collect::<Vec<_>>(),
    );
    array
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
    if array.is_f16() {
        let mut bits = vec![0_u16; len];
        gpu().read(&array.words(), 0..len / 2, &mut bits).unwrap();
        return bits.into_iter().map(|bits| f16::from_bits(bits).to_f32()).collect();
    }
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
