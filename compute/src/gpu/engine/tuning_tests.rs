//! Compares packed sequences and trained token rows with the CPU engine.

use super::*;
use crate::cpu::tuning_tests::{assert_near, base, engine, loss_and_gradient, models, packed, with_rows};
use crate::gpu::testing::gpu;

fn compare(gpu: &Arc<Gpu>, trained: &TrainedShape) {
    let mut cpu = engine(trained, 1);
    // Four rows in passes of three, so the second pass has unused rows.
    let mut there = GpuEngine::in_parts(gpu, trained.clone(), *cpu.options(), 3, Keep::Everything).unwrap();
    there.write(0..cpu.parameter_count(), cpu.parameters());
    there.set_base(&base(trained));
    let (loss, expected) = loss_and_gradient(&mut cpu, &packed());
    let mut found = vec![0.0; expected.len()];
    assert_near(&[there.gradient(Batch::Tokens(&packed()), &mut found).unwrap()], &[loss], "loss");
    assert_near(&found, &expected, "gradient");
}

/// With learned positions. The next test packs conversations for a model with RoPE too.
#[test]
fn packed_conversations_have_the_loss_and_the_gradient_of_the_cpu_engine() {
    compare(gpu(), &models()[0].into());
}

/// The trained tokens lie in two slices of the table, and the head runs in several blocks of rows.
#[test]
fn token_rows_have_the_gradient_of_the_cpu_engine() {
    for model in models() {
        compare(&gpu().binding(64 * 32 * 4), &with_rows(model));
    }
}
