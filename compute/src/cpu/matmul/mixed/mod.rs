//! Matrix products whose operands are rounded to 16 bits and whose sums are f32, as in mixed-precision training.

#[cfg(all(target_arch = "x86_64", target_os = "linux"))]
mod amx;
#[cfg(target_arch = "x86_64")]
mod int16;
mod kernel;
mod packing;
#[cfg(test)]
mod tests;

use super::tiles::columns;
use super::{Matrix, Target, Write};
use crate::cpu::{Buffer, tasks};
use crate::ending;
pub(crate) use kernel::Kernel;
use kernel::{COLUMNS, PAIRS, ROWS};
use packing::{DEPTH, RIGHT_BLOCK, blocks, pack_left, pack_right, padded_pairs, padded_rows};
use std::cell::{Cell, RefCell};

/// The rows, columns and depth whose operands are packed at once. That takes 4 MiB, and each packed value is used this often.
const SLAB: usize = 1024;
/// A product with a dimension below this, such as one with a LoRA matrix, gains less than its rounding costs.
const THIN: usize = 64;

thread_local! {
    static ACTIVE: Cell<Option<Kernel>> = const { Cell::new(None) };
    /// The packed operands of the product that this thread has started. Tasks never borrow them from here.
    static PACKED: RefCell<[Buffer; 2]> = RefCell::new([0, 0].map(Buffer::zeros));
    /// A task's sums.
    static SUMS: RefCell<Buffer> = RefCell::new(Buffer::zeros(0));
}

/// Runs `pass`. The tiled products that it starts on this thread use `kernel`, or f32 without one.
pub(crate) fn with<T>(kernel: Option<Kernel>, pass: impl FnOnce() -> T) -> T {
    let before = ACTIVE.replace(kernel);
    let result = pass();
    ACTIVE.set(before);
    result
}

/// The kernel for a product with these three sizes on this thread, unless it is computed in f32.
pub(crate) fn kernel_for(sizes: [usize; 3]) -> Option<Kernel> {
    ACTIVE.get().filter(|_| sizes.iter().all(|size| *size >= THIN))
}

/// `into` = or += scale x a b.
pub(super) fn multiply(
    kernel: Kernel,
    mut into: Target<'_>,
    write: Write,
    scale: f32,
    a: Matrix<'_>,
    b: Matrix<'_>,
) {
    PACKED.with_borrow_mut(|[left, right]| {
        for first in (0..b.rows).step_by(SLAB) {
            let (depth, write) = (SLAB.min(b.rows - first), if first == 0 { write } else { Write::Add });
            let (a, b, mut packed) = (columns(a, first, depth), b.band(first, depth), [None; 2]);
            for (row, column, slab) in into.tiles(SLAB, SLAB).take_while(|_| !ending::is_near()) {
                if packed[0].replace(row) != Some(row) {
                    pack_left(kernel.format, a.band(row, slab.rows), left);
                }
                if packed[1].replace(column) != Some(column) {
                    pack_right(kernel.format, columns(b, column, slab.columns), right);
                }
                multiply_packed(kernel, slab, write, scale, [left, right], depth);
            }
        }
    });
}

fn multiply_packed(
    kernel: Kernel,
    mut into: Target<'_>,
    write: Write,
    scale: f32,
    [left, right]: [&[f32]; 2],
    depth: usize,
) {
    let (left, right, rows) = (left.as_chunks().0, right.as_chunks().0, padded_rows(into.rows));
    tasks::run(into.tiles(ROWS, COLUMNS), |(row, column, mut tile)| {
        SUMS.with_borrow_mut(|sums| {
            let sums = sums.at_least(tile.rows.next_multiple_of(kernel.rows) * COLUMNS).as_chunks_mut().0;
            let panel = &right[column / COLUMNS * depth.div_ceil(DEPTH) * RIGHT_BLOCK..];
            sums.as_flattened_mut().fill(0.0);
            for ((block, depth), right) in blocks(depth).enumerate().zip(panel.chunks(RIGHT_BLOCK)) {
                let (right, units) = (&right[..padded_pairs(depth)], &right[PAIRS]);
                kernel.add_product(&left[block * rows + row..], right, units, sums);
            }
            store(&mut tile, write, scale, sums);
        });
    });
}

vectorised! {
    fn store(tile: &mut Target<'_>, write: Write, scale: f32, sums: &[[f32; COLUMNS]]) {
        for (row, sums) in (0..tile.rows).zip(sums) {
            let values = tile.row(row).iter_mut().zip(sums);
            match write {
                Write::Replace => values.for_each(|(into, sum)| *into = scale * sum),
                Write::Add => values.for_each(|(into, sum)| *into += scale * sum),
            }
        }
    }
}
