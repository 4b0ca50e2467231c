//! Estimates the CPU time in which a peer computes or applies an encoded mean. The simulator takes its times from here too.
//!
//! The constants are nanoseconds on one core of a 2 GHz Xeon, which is slower than most desktops. The ignored test
//! `speed_of_averaging` measures them in a release build.

use crate::agreed::manifest::Manifest;
use crate::basics::time::Span;

/// The threads that a peer is assumed to have.
const THREADS: u64 = 8;
/// To check and add a byte of a sparse update, and a value of a dense one, without and with chunk clipping.
const SPARSE_BYTE: u64 = 45;
const DENSE_VALUE: [u64; 2] = [4, 17];
/// For a value of a result: what the threads share, and what one thread does.
const ENCODING: [u64; 2] = [20, 10];
/// The same to check, copy, move and hash a value of each replicated array.
const OUTER_STEP: [u64; 2] = [25, 4];

/// The time for a slot of a fragment with this many values. A peer that applies a result reads no `updates`. An exact
/// mean is not estimated, and takes no time.
pub fn averaging_time(manifest: &Manifest, values: u64, updates: u64) -> Span {
    let Some((codec, _)) = manifest.method.averaged_codec().zip(manifest.combine.encoding()) else {
        return Span::ZERO;
    };
    let update = match codec.is_dense() {
        true => DENSE_VALUE[usize::from(manifest.features().chunk_clipping)] * values,
        false => SPARSE_BYTE * codec.encoded_len(values as usize),
    };
    let time = |[shared, alone]: [u64; 2]| values * shared / THREADS + values * alone;
    let encoding = if updates > 0 { time(ENCODING) } else { 0 };
    let step = manifest.method.arrays() as u64 * time(OUTER_STEP);
    Span((update / THREADS * updates + encoding + step) / 1000)
}
