//! Compares a GPU with the CPU before it is used. Release builds run kernels without bounds checks, on drivers that no
//! test has seen, and a wrong result would reach every peer of a session.

use super::*;
use crate::cpu::CpuEngine;
use crate::cpu::matmul::{Matrix, Write, multiply};
use crate::data::Gathered;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::matmul::Product;
use crate::gpu::tiles::SIDES;
use crate::model::{Family, GptShape, LlamaShape, MlpShape};
use crate::rng;

/// The largest error, relative to the largest expected value. Activations in 16 bits cause a seventh of it.
const TOLERANCE: f32 = 1e-2;
/// The same for each tensor's gradient by itself. Those of queries and keys are far smaller than the largest of a model.
const TENSOR_TOLERANCE: f32 = 0.1;
const BATCH: usize = 3;

/// Tests the kernels that train a model of this kind with this optimizer.
pub(super) fn run(gpu: &Gpu, shape: &Shape, optimizer: Optimizer) -> Result<(), EngineError> {
    let gpu = Arc::new(gpu.again());
    let (small, samples) = small_model(shape);
    let tested = products(&gpu).and_then(|()| training(&gpu, small, samples.batch(), optimizer));
    tested.map_err(|reason| {
        let reason = format!("it failed its self-test ({reason}), so its driver may need an update");
        GpuError::Refused { adapter: gpu.adapter.name.clone(), reason }.into()
    })
}

type Tested = Result<(), Box<dyn std::error::Error>>;

fn compare(what: &str, found: &[f32], expected: &[f32]) -> Tested {
    compare_within(TOLERANCE, what, found, expected)
}

fn compare_within(tolerance: f32, what: &str, found: &[f32], expected: &[f32]) -> Tested {
    let most = tolerance * expected.iter().fold(0.0_f32, |largest, value| largest.max(value.abs()));
    match found.iter().zip(expected).all(|(found, expected)| (found - expected).abs() <= most) {
        true => Ok(()),
        false => Err(format!("{what} differs from the CPU's").into()),
    }
}

fn random(len: usize) -> Vec<f32> {
    let mut stream = rng::stream([0; 32], len as u64);
    (0..len).map(|_| rng::uniform(&mut stream) - 0.5).collect()
}

/// A small model does not use every tile size.
fn products(gpu: &Gpu) -> Tested {
    let product @ Product { rows, columns, depth, .. } = Product::new(133, 132, 76);
    let (a, b) = (random(rows * depth), random(depth * columns));
    let (mut expected, mut found) = (vec![0.0; rows * columns], vec![0.0; rows * columns]);
    let operands = (Matrix::new(&a, rows, depth, depth), Matrix::new(&b, depth, columns, columns));
    multiply(&mut expected, columns, Write::Replace, 1.0, operands.0, operands.1);
    let [a, b] = [a, b].map(|values| {
        let array = gpu.array("an operand", values.len());
        gpu.write(&array, 0, &values);
        array
    });
    SIDES.into_iter().try_for_each(|side| {
        let into = gpu.array("a product", found.len());
        let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
        gpu.run([&product.dispatch_with(gpu, side, a.all(), b.all(), epilogue)]);
        gpu.read(&into, 0..found.len(), &mut found)?;
        compare("a matrix product", &found, &expected)
    })
}

/// A small model of the same family, and a batch for it.
fn small_model(shape: &Shape) -> (Shape, Gathered) {
    let (layers, width, context, vocabulary) = (1, 32, 20, 67);
    let tokens =
        || Gathered::Tokens((0..BATCH * (context + 1)).map(|at| (at * at % vocabulary) as u32).collect());
    match shape.language().map(|language| language.family) {
        Some(Family::Gpt(_)) => (GptShape { layers, heads: 2, width, context, vocabulary }.into(), tokens()),
        Some(Family::Decoder(_)) => {
            let (heads, kv_heads, hidden, theta, epsilon, tied) = (4, 2, 48, 10_000, 10_000, false);
            let llama = LlamaShape {
                layers,
                heads,
                kv_heads,
                width,
                hidden,
                context,
                vocabulary,
                theta,
                epsilon,
                tied,
            };
            (llama.into(), tokens())
        }
        None => {
            let rows = Gathered::Rows { features: random(BATCH * 13), labels: (0..BATCH as u32).collect() };
            (MlpShape { inputs: 13, hidden: 30, layers, classes: BATCH }.into(), rows)
        }
    }
}

/// Compares the gradient, and the loss after a step. Without an optimizer, it compares the loss only.
fn training(gpu: &Arc<Gpu>, shape: Shape, batch: Batch<'_>, optimizer: Optimizer) -> Tested {
    let (options, start) = (EngineOptions { threads: 1, batch: BATCH, optimizer }, rng::initialise(shape, 1));
    let keep = if optimizer == Optimizer::None { Keep::Latest } else { Keep::Everything };
    let (mut cpu, mut there) =
        (CpuEngine::new(shape, options)?, GpuEngine::in_parts(gpu, shape, options, BATCH, keep)?);
    cpu.write(0..start.len(), &start);
    there.write(0..start.len(), &start);
    if keep == Keep::Everything {
        let (mut expected, mut found) = (start.clone(), start);
        cpu.gradient(batch, &mut expected)?;
        there.gradient(batch, &mut found)?;
        compare("a gradient", &found, &expected)?;
        for tensor in cpu.tensors() {
            let (what, range) = (format!("the gradient of {}", tensor.name), tensor.range());
            compare_within(TENSOR_TOLERANCE, &what, &found[range.clone()], &expected[range])?;
        }
        // Muon's learning rate is a multiple of this one.
        let rate = 1e-2 / optimizer.muon().map_or(1.0, |muon| muon.rate.max(1.0));
        cpu.step(batch, rate)?;
        there.begin_step(batch, rate)?;
        there.finish_steps().map_err(|(_, error)| error)?;
    }
    compare("a loss", &[there.loss(batch)? as f32], &[cpu.loss(batch)? as f32])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::engine::tests::{GPT, LLAMA, MLP, muon};
    use crate::gpu::testing::gpu;

    #[test]
    fn a_working_gpu_passes() {
        run(gpu(), &GPT.into(), muon()).unwrap();
        run(&gpu().with_f16(), &LLAMA.into(), Optimizer::default()).unwrap();
        run(gpu(), &MLP.into(), Optimizer::None).unwrap();
    }

    #[test]
    fn small_gradients_with_the_wrong_sign_are_refused() {
        let refused =
            run(&gpu().miscompiling("LN_2 = 0.69", "LN_2 = -0.69"), &LLAMA.into(), Optimizer::default());
        assert!(refused.unwrap_err().to_string().contains("gradient"));
    }

    #[test]
    fn a_gpu_with_a_faulty_kernel_is_refused() {
        let faults = [
            ("sums.c11 = add_products(sums.c11, a1, b1);", "", "a matrix product"),
            ("LN_2 = 0.69", "LN_2 = 69.", "a gradient"),
            ("outcomes[1] = select(1.0, clip / norm, norm > clip);", "outcomes[1] = 0.0;", "a loss"),
        ];
        for (text, result, what) in faults {
            let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::default() };
            let open = || Ok(gpu().miscompiling(text, result));
            let refused = GpuEngine::fitting(open, &GPT.into(), options, None).unwrap_err().to_string();
            assert!(refused.contains(&format!("failed its self-test ({what} differs")), "{refused}");
        }
    }
}
