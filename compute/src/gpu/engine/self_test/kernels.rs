//! Tests the kernels that a small model's passes do not reach.

use half::f16;

use super::*;
use crate::cpu::matmul::{Matrix, Write, multiply};
use crate::cpu::reduce::add_column_sums;
use crate::gpu::Encoding;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::matmul::Product;
use crate::gpu::packed::Packed;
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

/// Matrix products with every tile, with a split depth, cut into parts as a large one is, and with a symmetric result.
pub(super) fn products(gpu: &Gpu) -> Tested {
    let (plain, small) = (Product::new(133, 132, 76), Tiling::whole(Tile::Floats(32)));
    plain.candidates(gpu).try_for_each(|tiling| product(gpu, plain, tiling))?;
    let deep = Product::new(64, 64, 520).a_transposed();
    // Splitting changes only a tile's constants, so one tile stands for all.
    product(gpu, deep, deep.candidates(gpu).last().unwrap_or(small))?;
    product(&gpu.with(|gpu| gpu.most_flops = 1e6), plain, small)?;
    product(gpu, Product { is_symmetric: true, ..Product::new(68, 68, 12).b_transposed() }, small)
}

/// The operands are too small for f16, and grow so much that they have to be scaled again. Those of equal size are equal.
fn product(gpu: &Gpu, product: Product, tiling: Tiling) -> Tested {
    let Product { rows, columns, depth, .. } = product;
    let [a, b] = [rows * depth, depth * columns].map(|len| {
        (0..)
            .zip(random(len))
            .map(|(at, value)| value * if at < len * 3 / 7 { 1e-13 } else { 1e-8 })
            .collect::<Vec<_>>()
    });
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
    gpu.run([&product.dispatch_with(gpu, tiling, array(gpu, &a).all(), array(gpu, &b).all(), epilogue)]);
    compare("a matrix product", &values(gpu, &into)?, &expected)?;
    compare("a bias gradient", &values(gpu, &sums)?, &expected_sums)
}

/// Widens frozen weights of every short format.
pub(super) fn unpacking(gpu: &Gpu) -> Tested {
    let quantized = [Quantization::Int8, Quantization::Nf4].map(Packing::Quantized);
    [Packing::F16, Packing::Bf16].into_iter().chain(quantized).try_for_each(|packing| {
        let mut expected = random(2048);
        let (bytes, into) = (packing.round(&mut expected), gpu.array("widened weights", expected.len()));
        gpu.run([&Packed::of_bytes(gpu, packing, expected.len(), &bytes).unpack(gpu, into.all())]);
        compare("a frozen matrix", &values(gpu, &into)?, &expected)
    })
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
