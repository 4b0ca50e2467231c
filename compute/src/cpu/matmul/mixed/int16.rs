//! The kernel for 16-bit integers with AVX2. `vpmaddwd` multiplies twice as many values as an f32 instruction.
//!
//! Its results must be added separately, and those additions compete with it for the multipliers' ports. Winograd's identity
//! a b + c d = (a + d) (c + b) - a c - b d turns every second multiplication into an addition, which gains a tenth on Zen 3. The
//! last two terms depend on one operand each. Sums may wrap around meanwhile, since the result fits.

use super::kernel::{COLUMNS, Format, Kernel, Left, LeftRow, PAIRS, Right, Sums, Units};
use crate::vectorised::{Level, level};
use bytemuck::cast;
use std::arch::x86_64::{
    __m256, __m256i, _mm256_add_epi16, _mm256_add_epi32, _mm256_cvtepi32_ps, _mm256_fmadd_ps,
    _mm256_madd_epi16, _mm256_mul_ps, _mm256_set1_epi32, _mm256_set1_ps, _mm256_setzero_si256,
    _mm256_sub_epi32,
};

/// Four rows of two vectors of sums take half of the registers, and the operands take the rest.
const AT_ONCE: usize = 4;
const STRIP: usize = 16;
type Strip = [__m256i; 2];

pub(super) fn kernel() -> Option<Kernel> {
    (level() != Level::Baseline).then_some(Kernel { function: avx2, rows: AT_ONCE, format: Format::Int16 })
}

/// Pair k is matched with pair k + `half`.
#[target_feature(enable = "avx2,fma")]
fn avx2(left: &Left, right: &Right, units: &Units, sums: &mut Sums) {
    let half = (right.len() / 2).min(PAIRS / 2);
    let (first, second) = right.split_at(half);
    // A copy without gaps stays in the first-level cache, where the rows of `right` would evict each other.
    let mut strip = [[[_mm256_setzero_si256(); 2]; 2]; PAIRS / 2];
    for at in 0..COLUMNS / STRIP {
        let part = |row: &[f32; COLUMNS]| row.as_chunks::<STRIP>().0[at];
        let mut of_columns = [_mm256_setzero_si256(); 2];
        for ((into, b), d) in strip.iter_mut().zip(first).zip(second) {
            let [b, d]: [Strip; 2] = [cast(part(b)), cast(part(d))];
            of_columns = [add_product(of_columns[0], b[0], d[0]), add_product(of_columns[1], b[1], d[1])];
            *into = [b, d];
        }
        let units: [__m256; 2] = cast(part(units));
        for (left, sums) in left.as_chunks::<AT_ONCE>().0.iter().zip(sums.as_chunks_mut::<AT_ONCE>().0) {
            let products = products(left, &strip[..half]);
            for row in 0..AT_ONCE {
                let (own, unit) =
                    (_mm256_set1_epi32(cast(left[row][PAIRS + 1])), _mm256_set1_ps(left[row][PAIRS]));
                let sums = &mut sums[row].as_chunks_mut::<STRIP>().0[at];
                let mut vectors: [__m256; 2] = cast(*sums);
                for (index, sum) in vectors.iter_mut().enumerate() {
                    let exact =
                        _mm256_sub_epi32(products[row][index], _mm256_add_epi32(own, of_columns[index]));
                    *sum =
                        _mm256_fmadd_ps(_mm256_mul_ps(_mm256_cvtepi32_ps(exact), units[index]), unit, *sum);
                }
                *sums = cast(vectors);
            }
        }
    }
}

/// The sums of (a + d) (c + b).
#[inline]
#[target_feature(enable = "avx2,fma")]
fn products(left: &[LeftRow; AT_ONCE], strip: &[[Strip; 2]]) -> [Strip; AT_ONCE] {
    let mut sums = [[_mm256_setzero_si256(); 2]; AT_ONCE];
    for (index, [b, d]) in strip.iter().enumerate() {
        for (sums, row) in sums.iter_mut().zip(left) {
            let (a, c) =
                (_mm256_set1_epi32(cast(row[index])), _mm256_set1_epi32(cast(row[index + strip.len()])));
            for ((sum, b), d) in sums.iter_mut().zip(b).zip(d) {
                *sum = add_product(*sum, _mm256_add_epi16(a, *d), _mm256_add_epi16(c, *b));
            }
        }
    }
    sums
}

#[inline]
#[target_feature(enable = "avx2")]
fn add_product(sum: __m256i, one: __m256i, other: __m256i) -> __m256i {
    _mm256_add_epi32(sum, _mm256_madd_epi16(one, other))
}
