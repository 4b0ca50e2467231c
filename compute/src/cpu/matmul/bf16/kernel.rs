//! The innermost loop of a bfloat16 product, and the choice whether to use one.

use crate::cpu::math::fused;
use crate::engine::EngineError;

/// A block of sums takes 24 of the 32 AVX-512 registers.
pub(super) const ROWS: usize = 6;
pub(super) const COLUMNS: usize = 4 * LANES;
/// The most pairs per block. The second operand then takes 32 KiB, like the first-level cache.
pub(super) const PAIRS: usize = 128;
const LANES: usize = 16;

type Left = [[f32; PAIRS]; ROWS];
type Right = [[f32; COLUMNS]];
type Sums = [[f32; COLUMNS]; ROWS];

/// A kernel that this CPU can run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bf16(unsafe fn(&Left, &Right) -> Sums);

impl Bf16 {
    /// The same arithmetic in f32 instructions, which is slower than an f32 product.
    pub(crate) const EMULATED: Bf16 = Bf16(emulated);

    /// The kernel that training uses on this machine, or `None` for f32.
    pub(crate) fn for_training() -> Result<Option<Bf16>, EngineError> {
        Bf16::named(&std::env::var_os("DRIFTLESS_CPU_PRECISION").unwrap_or_default().to_string_lossy())
    }

    pub(super) fn named(precision: &str) -> Result<Option<Bf16>, EngineError> {
        let native = || Bf16::native().filter(|kernel| kernel.agrees_with_emulation());
        match precision {
            "" => Ok(native().filter(|_| is_amd())),
            "bf16" => Ok(native().or(Some(Bf16::EMULATED))),
            "f32" => Ok(None),
            _ => Err(EngineError::Option(
                "set the environment variable DRIFTLESS_CPU_PRECISION to f32 or bf16, or unset it",
            )),
        }
    }

    /// The kernel with the CPU's own bfloat16 instruction, if it has one.
    pub(super) fn native() -> Option<Bf16> {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bf16") {
            return Some(Bf16(avx512));
        }
        None
    }

    /// A self-test on small integers, whose sums are exact.
    fn agrees_with_emulation(self) -> bool {
        let value = |at: usize| ((at * at % 23) as f32 - 11.0).to_bits();
        let pair = |at: usize| f32::from_bits(value(at) >> 16 | value(at / 3));
        let left = std::array::from_fn(|row| std::array::from_fn(|at| pair(row * PAIRS + at)));
        let right: [_; PAIRS] = std::array::from_fn(|row| std::array::from_fn(|at| pair(row * COLUMNS + at)));
        self.multiply(&left, &right) == emulated(&left, &right)
    }

    /// The product of the first `right.len()` pairs of `left`'s rows with `right`.
    #[inline]
    pub(super) fn multiply(self, left: &Left, right: &Right) -> Sums {
        // SAFETY: the only kernel with a requirement comes from `native`, which has detected the CPU's features.
        unsafe { self.0(left, right) }
    }
}

/// `vdpbf16ps` has twice the throughput of f32 on AMD's CPUs (<https://github.com/iree-org/iree/pull/15089>), but half of it
/// on Intel's (<https://github.com/libxsmm/tpp-mlir/pull/1025>).
fn is_amd() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::x86_64::__cpuid(0).ebx.to_le_bytes() == *b"Auth";
    #[cfg(not(target_arch = "x86_64"))]
    false
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bf16")]
fn avx512(left: &Left, right: &Right) -> Sums {
    use bytemuck::cast;
    use std::arch::x86_64::{__m512bh, _mm512_dpbf16_ps, _mm512_setzero_ps};

    // SAFETY: both types have 64 bytes, and any bits are valid in both.
    let pairs = |lanes: [f32; LANES]| unsafe { std::mem::transmute::<[f32; LANES], __m512bh>(lanes) };
    let mut sums = [[_mm512_setzero_ps(); COLUMNS / LANES]; ROWS];
    for (index, right) in (0..PAIRS).zip(right) {
        let right: [[f32; LANES]; COLUMNS / LANES] = cast(*right);
        for (sums, left) in sums.iter_mut().zip(left) {
            for (sum, right) in sums.iter_mut().zip(right) {
                *sum = _mm512_dpbf16_ps(*sum, pairs([left[index]; LANES]), pairs(right));
            }
        }
    }
    // SAFETY: as above, for 24 vectors.
    unsafe { std::mem::transmute(sums) }
}

vectorised! {
    /// Like `vdpbf16ps`, it adds the product of the high values first.
    fn emulated(left: &Left, right: &Right) -> Sums {
        let high = |pair: f32| f32::from_bits(pair.to_bits() & 0xffff_0000);
        let low = |pair: f32| f32::from_bits(pair.to_bits() << 16);
        let mut sums = [[0.0; COLUMNS]; ROWS];
        for (sums, left) in sums.iter_mut().zip(left) {
            let mut row = [0.0; COLUMNS];
            for (left, right) in left.iter().zip(right) {
                for (sum, right) in row.iter_mut().zip(right) {
                    *sum = fused::<FMA>(low(*left), low(*right), fused::<FMA>(high(*left), high(*right), *sum));
                }
            }
            *sums = row;
        }
        sums
    }
}
