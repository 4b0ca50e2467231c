use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use super::*;
use crate::gpu::Kernel;
use crate::gpu::attention::{Attention, Passed};
use crate::gpu::epilogue::Epilogue;
use crate::gpu::matmul::Product;
use crate::gpu::testing::{array, cooperative, gpu, values};

/// The device with a tuner, and with a driver that compiles `text_of` each kernel.
fn tuning(file: Option<&Path>, text_of: impl Fn(&Kernel) -> String + Send + Sync + 'static) -> Arc<Gpu> {
    with_tuner(&gpu().compiling(text_of), file)
}

fn with_tuner(gpu: &Gpu, file: Option<&Path>) -> Arc<Gpu> {
    let gpu_name = format!("a GPU{DRIVER}1");
    let record = file.and_then(read).and_then(|mut known| known.remove(&gpu_name));
    let record = record.unwrap_or(Record { speed: Speed::ASSUMED, jobs: BTreeMap::new() });
    let tuner = Tuner { gpu_name, record, file: file.map(Path::to_owned), report: None };
    gpu.with(|gpu| gpu.tuner = Some(Arc::new(Mutex::new(tuner))))
}

/// The kernel that is chosen for a product of ones, after its result has been checked.
fn chosen(gpu: &Gpu) -> Result<&'static str, GpuError> {
    let (ones, into) = (array(&[1.0_f32; 40 * 20]), array(&[0.0_f32; 40 * 36]));
    let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
    let dispatch =
        gpu.allocating(|| Product::new(40, 36, 20).dispatch(gpu, ones.all(), ones.all(), epilogue))?;
    gpu.run([&dispatch]);
    assert_eq!(values(&into, 40 * 36), [20.0; 40 * 36]);
    Ok(dispatch.name)
}

/// A driver that leaves out one vector of the result in the kernels with this name.
fn miscompiling(name: &'static str) -> impl Fn(&Kernel) -> String {
    move |kernel| match kernel.name == name {
        true => kernel.source.replace("finish((", "if row == 17u && vector == 5u { return; } finish(("),
        false => kernel.source.clone(),
    }
}

#[test]
fn a_variant_that_the_driver_miscompiles_is_never_chosen() {
    let (buffers, product) =
        ([40 * 20, 20 * 36, 40 * 36].map(|len| array(&vec![0.0_f32; len])), Product::new(40, 36, 20));
    let epilogue = Epilogue::Replace { into: buffers[2].all(), scale: 1.0 };
    let job = crate::gpu::matmul::Multiplication {
        product,
        operands: [buffers[0].all(), buffers[1].all()],
        thin: None,
        epilogue,
    };
    let right = |gpu: &Gpu| {
        let found = checked(gpu, &job, &job.variants(gpu))?;
        Ok::<_, GpuError>(found.iter().map(|(_, dispatch)| dispatch.name).collect::<Vec<_>>())
    };
    let [small, medium, large] = ["matmul, tiles of 32", "matmul, tiles of 64", "matmul, tiles of 128"];
    assert_eq!(right(&gpu().again()).unwrap(), [medium, large, small]);
    assert_eq!(right(&gpu().compiling(miscompiling(small))).unwrap(), [medium, large]);
    assert_ne!(chosen(&tuning(None, miscompiling(small))).unwrap(), small);
    let refusing = gpu()
        .compiling(move |kernel| if kernel.name == large { "no WGSL".into() } else { kernel.source.clone() });
    assert_eq!(right(&refusing).unwrap(), [medium, small]);

    // If the variant that the others are compared with is wrong, none can be trusted.
    let refused = chosen(&tuning(None, miscompiling(medium))).unwrap_err().to_string();
    assert!(refused.contains("its kernels disagree about 1 x 40 x 36"), "{refused}");
}

#[test]
fn a_job_is_tuned_once_and_a_new_driver_replaces_the_choices_of_the_old() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tiles.json");
    let record = Record { speed: Speed::ASSUMED, jobs: BTreeMap::new() };
    let before = Known::from(["a GPU", "another"].map(|name| (format!("{name}{DRIVER}0"), record.clone())));
    std::fs::write(&file, serde_json::to_string(&before).unwrap()).unwrap();
    let start = || {
        let fills = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&fills);
        let gpu = tuning(Some(&file), move |kernel| {
            counted.fetch_add(usize::from(kernel.name == "fill"), Ordering::Relaxed);
            kernel.source.clone()
        });
        (chosen(&gpu).unwrap(), fills.load(Ordering::Relaxed) > 0)
    };
    let (first, second) = (start(), start());
    assert_eq!((first.1, second), (true, (first.0, false)));
    assert_eq!(Vec::from_iter(read(&file).unwrap().into_keys()), ["a GPU, driver 1", "another, driver 0"]);
}

/// The check must not take rounding for a fault. It would leave a right GPU with its slow kernels, and no result would show that.
#[test]
#[ignore = "compiles dozens of kernels; `./test long gpu-self-test` runs it"]
fn every_variant_on_matrix_units_passes_the_check_unless_it_is_miscompiled() {
    let left_out = |gpu: &Gpu| {
        let gpu = with_tuner(gpu, None);
        let [qkv, gradients, outputs, of_outputs] =
            [64, 64, 32, 32].map(|width| gpu.operands("values", 300 * width));
        let [firsts, ends, logarithms, means, weights] =
            [300, 300, 600, 600, 32 * 64].map(|len| gpu.array("values", len));
        let [qkv, gradients, outputs, output_gradients] =
            [&qkv, &gradients, &outputs, &of_outputs].map(|array| array.all());
        let (firsts, ends, logarithms) = (firsts.all(), ends.all(), logarithms.all());
        let attention =
            Attention { sequences: 2, length: 150, heads: 2, key_heads: 1, depth: 16, rotated: 16 };
        let make = || {
            attention.forward(&gpu, qkv, firsts, outputs, logarithms);
            attention.backward(
                &gpu,
                Passed { qkv, firsts, ends, outputs, logarithms, output_gradients },
                None,
                means.all(),
                gradients,
            );
            let gated = Epilogue::SwiGlu { expanded: qkv, active: output_gradients };
            Product::new(300, 64, 32).b_transposed().dispatch(&gpu, outputs, weights.all(), gated);
        };
        gpu.allocating(make).unwrap();
        let tuner = gpu.tuner().unwrap();
        tuner.record.jobs.values().map(|choice| choice.left_out).collect::<Vec<_>>()
    };
    assert_eq!(left_out(&cooperative()), [0; 4]);
    // Two variants have both constants. Their gradients of keys are too small by a twentieth.
    let is_faulty = |kernel: &Kernel| {
        kernel.source.contains("DOWN: u32 = 1u") && kernel.source.contains("ACROSS: u32 = 2u")
    };
    let faulty = cooperative().compiling(move |kernel| match is_faulty(kernel) {
        true => kernel.source.replace("(&key_gradients, SCALE", "(&key_gradients, 0.95 * SCALE"),
        false => kernel.source.clone(),
    });
    assert_eq!(left_out(&faulty), [0, 2, 0, 0]);
}
