//! Splits a kernel into tasks for the threads of an engine's pool.
//!
//! The split depends only on the model and on the sizes of the operands, so the number of threads changes no bit.

use super::reduce::add_column_sums;
use rayon::prelude::*;
use std::cell::Cell;

/// The rows per task of a kernel that treats each row separately.
const ROWS: usize = 32;

/// How the kernels that are called on a thread run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// In one piece.
    Whole,
    /// In tasks, all on this thread.
    Serial,
    /// In tasks, which the other threads of its pool may take.
    Parallel,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Whole) };
}

/// Sets this thread's mode, and returns the previous one.
pub(super) fn set_mode(mode: Mode) -> Mode {
    MODE.replace(mode)
}

/// Whether kernels are split on this thread.
pub(super) fn are_split() -> bool {
    MODE.get() != Mode::Whole
}

/// How many of `rows` rows one task takes.
pub(crate) fn rows_each(rows: usize) -> usize {
    if are_split() { ROWS } else { rows.max(1) }
}

/// Runs every task, in any order. Meanwhile this thread may run tasks of other kernels, so the caller must hold nothing that a task needs.
pub(crate) fn run<T: Send>(tasks: impl Iterator<Item = T>, each: impl Fn(T) + Sync) {
    match MODE.get() {
        Mode::Parallel if tasks.size_hint().1 != Some(1) => {
            tasks.collect::<Vec<T>>().into_par_iter().with_max_len(1).for_each(&each);
        }
        _ => tasks.for_each(each),
    }
}

/// Runs tasks that each add to `sums`. Their shares are added in the order of the tasks.
pub(super) fn run_adding<T: Send>(
    tasks: impl ExactSizeIterator<Item = T>,
    sums: &mut [f32],
    each: impl Fn(T, &mut [f32]) + Sync,
) {
    if tasks.len() == 1 {
        return tasks.for_each(|task| each(task, sums));
    }
    let mut shares = vec![0.0; tasks.len() * sums.len()];
    run(tasks.zip(shares.chunks_mut(sums.len())), |(task, share)| each(task, share));
    add_column_sums(&shares, sums);
}

/// Calls `each` on matching pieces of two matrices with the same number of rows, given with their row lengths.
pub(crate) fn by_rows(
    (from, from_width): (&[f32], usize),
    (into, into_width): (&mut [f32], usize),
    each: impl Fn(&[f32], &mut [f32]) + Sync,
) {
    let rows = rows_each(into.len().div_ceil(into_width));
    run(from.chunks(rows * from_width).zip(into.chunks_mut(rows * into_width)), |(from, into)| {
        each(from, into)
    });
}
