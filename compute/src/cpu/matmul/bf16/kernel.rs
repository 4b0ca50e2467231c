//! The innermost loop of a bfloat16 product, and the choice whether to use one.

use crate::cpu::math::fused;
use crate::engine::EngineError;

/// The rows and columns of a task's sums. The rows are a multiple of what each kernel computes at once.
pub(super) const ROWS: usize = 96;
pub(super) const COLUMNS: usize = 4 * LANES;
/// The most pairs per block. The second operand then takes 32 KiB, like the first-level cache.
pub(super) const PAIRS: usize = 128;
pub(super) const LANES: usize = 16;

pub(super) type Left = [[f32; PAIRS]];
pub(super) type Right = [[f32; COLUMNS]];
pub(super) type Sums = [[f32; COLUMNS]];

/// A kernel that this CPU can run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bf16 {
    pub(super) function: unsafe fn(&Left, &Right, &mut Sums),
    /// The rows that it computes at once.
    pub(super) rows: usize,
}

impl Bf16 {
    /// The same arithmetic in f32 instructions, which is slower than an f32 product.
    pub(crate) const EMULATED: Bf16 = Bf16 { function: emulated, rows: 1 };

    /// The kernel that training uses on this machine, or `None` for f32.
    pub(crate) fn for_training() -> Result<Option<Bf16>, EngineError> {
        Bf16::named(&std::env::var_os("DRIFTLESS_CPU_PRECISION").unwrap_or_default().to_string_lossy())
    }

    pub(in crate::cpu) fn named(precision: &str) -> Result<Option<Bf16>, EngineError> {
        let tested = |kernels: [Option<Bf16>; 2]| {
            kernels.into_iter().flatten().find(|kernel| kernel.agrees_with_emulation())
        };
        match precision {
            "" => Ok(tested([Bf16::amx(), Bf16::avx512().filter(|_| is_amd())])),
            "bf16" => Ok(tested([Bf16::amx(), Bf16::avx512()]).or(Some(Bf16::EMULATED))),
            "f32" => Ok(None),
            _ => Err(EngineError::Option(
                "set the environment variable DRIFTLESS_CPU_PRECISION to f32 or bf16, or unset it",
            )),
        }
    }

    /// The kernel for Intel's matrix units, if the CPU has them and the system grants them.
    pub(super) fn amx() -> Option<Bf16> {
        #[cfg(all(target_arch = "x86_64", target_os = "linux"))]
        return super::amx::kernel();
        #[cfg(not(all(target_arch = "x86_64", target_os = "linux")))]
        None
    }

    /// The kernel with the CPU's bfloat16 vector instruction, if it has one.
    pub(super) fn avx512() -> Option<Bf16> {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bf16") {
            // Six rows of sums take 24 of the 32 registers.
            return Some(Bf16 { function: avx512::<6>, rows: 6 });
        }
        None
    }

    /// A self-test on small integers, whose sums are exact.
    pub(super) fn agrees_with_emulation(self) -> bool {
        let value = |at: usize| ((at * at % 23) as f32 - 11.0).to_bits();
        let pairs: Vec<f32> =
            (0..ROWS * PAIRS).map(|at| f32::from_bits(value(at) >> 16 | value(at / 3))).collect();
        let [found, expected] = [self, Bf16::EMULATED].map(|kernel| {
            let mut sums = vec![[1.0; COLUMNS]; ROWS];
            kernel.add_product(pairs.as_chunks().0, &pairs.as_chunks().0[..PAIRS], &mut sums);
            sums
        });
        found == expected
    }

    /// `sums` += `left` `right`. The pairs of `right` are a multiple of [`LANES`], and `left` may have more rows and pairs than are needed.
    #[inline]
    pub(super) fn add_product(self, left: &Left, right: &Right, sums: &mut Sums) {
        debug_assert!(sums.len().is_multiple_of(self.rows) && right.len().is_multiple_of(LANES));
        // SAFETY: the kernels with a requirement come from `amx` and `avx512`, which have detected the CPU's features.
        unsafe { (self.function)(&left[..sums.len()], right, sums) }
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
fn avx512<const AT_ONCE: usize>(left: &Left, right: &Right, sums: &mut Sums) {
    use bytemuck::cast;
    use std::arch::x86_64::{__m512, __m512bh, _mm512_dpbf16_ps};

    // SAFETY: both types have 64 bytes, and any bits are valid in both.
    let pairs = |lanes: [f32; LANES]| unsafe { std::mem::transmute::<[f32; LANES], __m512bh>(lanes) };
    for (stored, left) in sums.as_chunks_mut::<AT_ONCE>().0.iter_mut().zip(left.as_chunks::<AT_ONCE>().0) {
        let stored = stored.as_mut_ptr().cast::<[[__m512; COLUMNS / LANES]; AT_ONCE]>();
        // SAFETY: these rows are as many vectors, and any bits are valid in both types.
        let mut sums = unsafe { stored.read_unaligned() };
        for (index, right) in (0..PAIRS).zip(right) {
            let right: [[f32; LANES]; COLUMNS / LANES] = cast(*right);
            for (sums, left) in sums.iter_mut().zip(left) {
                for (sum, right) in sums.iter_mut().zip(right) {
                    *sum = _mm512_dpbf16_ps(*sum, pairs([left[index]; LANES]), pairs(right));
                }
            }
        }
        // SAFETY: it writes what was read above.
        unsafe { stored.write_unaligned(sums) };
    }
}

vectorised! {
    /// Like `vdpbf16ps`, it adds the product of the high values first.
    fn emulated(left: &Left, right: &Right, sums: &mut Sums) {
        let high = |pair: f32| f32::from_bits(pair.to_bits() & 0xffff_0000);
        let low = |pair: f32| f32::from_bits(pair.to_bits() << 16);
        for (sums, left) in sums.iter_mut().zip(left) {
            let mut row = *sums;
            for (left, right) in left.iter().zip(right) {
                for (sum, right) in row.iter_mut().zip(right) {
                    *sum = fused::<FMA>(low(*left), low(*right), fused::<FMA>(high(*left), high(*right), *sum));
                }
            }
            *sums = row;
        }
    }
}
