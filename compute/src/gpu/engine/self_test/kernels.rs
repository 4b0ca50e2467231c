//! Tests the kernels that a small model's passes do not reach.

use half::f16;

use super::*;
use crate::cpu::matmul::{Matrix, Write, multiply};
use crate::cpu::reduce::add_column_sums;
use crate::gpu::Encoding;
use crate::gpu::adapters::upload_packed;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::matmul::{Multiplication, Product};
use crate::gpu::tiles::{Tile, Tiling};
use crate::gpu::tuner::Job;
use crate::huggingface::{Packing, Quantization};

fn array(gpu: &Gpu, values: &[f32]) -> Array {
    let array = gpu.array("an operand", values.len());
    gpu.write(&array, 0, values);
    array
}

fn values(gpu: &Gpu, array: &Array) -> Tested<Vec<f32>> {
    let mut values = vec![0.0; array.len()];
    gpu.read(array, 0..values.len(), &mut values)?;
    Ok(values)
}

/// Products that the small model does not have: with a split depth, cut into parts as a large one is, and with a symmetric result.
/// They are in f32, and the tuner compares every other variant with these kernels.
pub(super) fn products(gpu: &Gpu) -> Tested {
    let (plain, small) = (Product::new(133, 132, 76), Tiling::whole(Tile::Floats(32)));
    for side in [32, 64, 128] {
        product(gpu, plain, Tiling::whole(Tile::Floats(side)), Packing::F32)?;
    }
    product(gpu, Product::new(64, 64, 520).a_transposed(), Tiling { splits: 2, ..small }, Packing::F32)?;
    product(&gpu.with(|gpu| gpu.submission = 1e6 / gpu.speed.flops), plain, small, Packing::F32)?;
    product(
        gpu,
        Product { is_symmetric: true, ..Product::new(68, 68, 12).b_transposed() },
        small,
        Packing::F32,
    )
}

/// Products with frozen weights of every short format.
pub(super) fn frozen_products(gpu: &Gpu) -> Tested {
    let quantized = [Quantization::Int8, Quantization::Nf4].map(Packing::Quantized);
    let mut all = [Packing::F16, Packing::Bf16].into_iter().chain(quantized);
    all.try_for_each(|packing| {
        product(gpu, Product::new(8, 32, 64), Tiling::whole(Tile::Floats(32)), packing)
    })
}

/// Operands of equal size are equal.
fn product(gpu: &Gpu, product: Product, tiling: Tiling, packing: Packing) -> Tested {
    let Product { rows, columns, depth, .. } = product;
    let [a, mut b] = [rows * depth, depth * columns].map(random);
    let (a_there, b_there) =
        (array(gpu, &a), gpu.array_of("an operand", std::iter::once(0..b.len()), packing));
    upload_packed(gpu, &b_there, &packing.round(&mut b));
    let (into, sums) = (gpu.array("a product", rows * columns), gpu.array("column sums", columns));
    let (mut expected, mut expected_sums) = (vec![0.0; rows * columns], vec![0.0; columns]);
    let (left, epilogue) = if product.a_transposed {
        add_column_sums(&b, &mut expected_sums);
        (
            Matrix::new(&a, depth, rows, rows).transposed(),
            Epilogue::WithSums { into: into.all(), sums: sums.all() },
        )
    } else {
        (Matrix::new(&a, rows, depth, depth), Epilogue::Replace { into: into.all(), scale: 1.0 })
    };
    let right =
        if product.is_symmetric { left.transposed() } else { Matrix::new(&b, depth, columns, columns) };
    multiply(&mut expected, columns, Write::Replace, 1.0, left, right);
    let job = Multiplication { product, operands: [a_there.all(), b_there.all()], thin: None, epilogue };
    gpu.run([&job.dispatch(gpu, tiling, &job.buffers())]);
    compare("a matrix product", &values(gpu, &into)?, &expected)?;
    compare("a bias gradient", &values(gpu, &sums)?, &expected_sums)
}

/// Encodes an update with every codec, and merges outer parameters.
pub(super) fn exchange(gpu: &Gpu) -> Tested {
    const LEN: usize = 4096;
    let both = random(2 * LEN);
    let ((own, outer), exchange) = (both.split_at(LEN), Exchange::new(gpu, LEN));
    let (there, places) = (array(gpu, own), || std::iter::once(0..LEN));
    let update: Vec<f32> = outer.iter().zip(own).map(|(outer, own)| outer - own).collect();
    // The squared errors that these codecs leave of such values are about 4%, 0.005% and 12%.
    let uniform = Encoding::Uniform { bits: 8, key: 1 };
    for (encoding, most) in [(Encoding::E3M0, 0.06), (uniform, 1e-3), (Encoding::Statistical, 0.16)] {
        let decoded = decode(encoding, &exchange.encode(gpu, &there, places(), outer, encoding)?);
        let error: f32 = decoded.iter().zip(&update).map(|(found, value)| (found - value).powi(2)).sum();
        require(error <= most * update.iter().map(|value| value * value).sum::<f32>(), "an encoded update")?;
    }
    exchange.merge(gpu, &there, places(), outer, [0.25, 0.75]);
    let merged: Vec<f32> = own.iter().zip(outer).map(|(own, outer)| 0.25 * own + 0.75 * outer).collect();
    compare("a merge", &values(gpu, &there)?, &merged)
}

/// Decodes whole blocks. A uniform encoding must have 8 bits.
fn decode(encoding: Encoding, bytes: &[u8]) -> Vec<f32> {
    let [values, header, bits] = encoding.block();
    let block = |block: &[u8]| {
        let scale = f32::from_le_bytes(block.as_chunks().0[0]);
        let value = |at: usize| {
            let code = (block[header + at * bits / 8] >> (at * bits % 8)) & (u8::MAX >> (8 - bits));
            match encoding {
                Encoding::E3M0 if code & 7 == 0 => 0.0,
                Encoding::E3M0 => {
                    (if code & 8 == 0 { scale } else { -scale }) / f32::from(128_u8 >> (code & 7))
                }
                Encoding::Uniform { .. } => scale * f32::from(code as i8),
                Encoding::Statistical => f16::from_le_bytes(block.as_chunks().0[usize::from(code)]).to_f32(),
            }
        };
        (0..values).map(value).collect::<Vec<_>>()
    };
    bytes.chunks_exact(header + values * bits / 8).flat_map(block).collect()
}
