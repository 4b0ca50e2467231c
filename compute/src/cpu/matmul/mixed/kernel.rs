//! The innermost loop of a product in mixed precision, and the choice whether to use one.

use crate::cpu::math::fused;
use crate::engine::EngineError;

/// The rows and columns of a task's sums. The rows are a multiple of what each kernel computes at once.
pub(super) const ROWS: usize = 96;
pub(super) const COLUMNS: usize = 4 * LANES;
/// The most pairs per block. The second operand then takes 32 KiB, like the first-level cache.
pub(super) const PAIRS: usize = 128;
pub(super) const LANES: usize = 16;

/// A row of the left operand has its pairs, and then a cache line with the two numbers that integers need: their unit, and the
/// product of the row's two halves.
pub(super) const LEFT_ROW: usize = PAIRS + LANES;

pub(super) type LeftRow = [f32; LEFT_ROW];
pub(super) type Left = [LeftRow];
pub(super) type Right = [[f32; COLUMNS]];
/// The unit of each column of the right operand.
pub(super) type Units = [f32; COLUMNS];
pub(super) type Sums = [[f32; COLUMNS]];

/// What the 16 bits of an operand's value mean.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    Bf16,
    /// A multiple of a unit, which the values of one row or column of a block share. A typical value keeps 11 bits, and bfloat16 8.
    Int16,
}

/// A kernel that this CPU can run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kernel {
    pub(super) function: unsafe fn(&Left, &Right, &Units, &mut Sums),
    /// The rows that it computes at once.
    pub(super) rows: usize,
    pub(super) format: Format,
}

impl Kernel {
    /// The arithmetic of bfloat16 in f32 instructions, which is slower than an f32 product.
    pub(crate) const EMULATED: Kernel = Kernel { function: emulated, rows: 1, format: Format::Bf16 };

    /// The kernel that training uses on this machine, or `None` for f32.
    pub(crate) fn for_training() -> Result<Option<Kernel>, EngineError> {
        Kernel::named(&std::env::var_os("DRIFTLESS_CPU_PRECISION").unwrap_or_default().to_string_lossy())
    }

    pub(in crate::cpu) fn named(precision: &str) -> Result<Option<Kernel>, EngineError> {
        let tested = |kernels: [Option<Kernel>; 2]| {
            kernels.into_iter().flatten().find(|kernel| kernel.agrees_with_emulation())
        };
        match precision {
            "" => Ok(tested([Kernel::amx(), Kernel::avx512().filter(|_| is_amd())])
                .or(Kernel::int16().filter(|_| gains_from_integers()))),
            "bf16" => Ok(tested([Kernel::amx(), Kernel::avx512()]).or(Some(Kernel::EMULATED))),
            "f32" => Ok(None),
            _ => Err(EngineError::Option(
                "set the environment variable DRIFTLESS_CPU_PRECISION to f32 or bf16, or unset it",
            )),
        }
    }

    /// The kernel for Intel's matrix units, if the CPU has them and the system grants them.
    pub(super) fn amx() -> Option<Kernel> {
        #[cfg(all(target_arch = "x86_64", target_os = "linux"))]
        return super::amx::kernel();
        #[cfg(not(all(target_arch = "x86_64", target_os = "linux")))]
        None
    }

    /// The kernel with the CPU's bfloat16 vector instruction, if it has one.
    pub(super) fn avx512() -> Option<Kernel> {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bf16") {
            // Six rows of sums take 24 of the 32 registers.
            return Some(Kernel { function: avx512::<6>, rows: 6, format: Format::Bf16 });
        }
        None
    }

    /// The kernel for integers, if the CPU has AVX2.
    pub(crate) fn int16() -> Option<Kernel> {
        #[cfg(target_arch = "x86_64")]
        return super::int16::kernel();
        #[cfg(not(target_arch = "x86_64"))]
        None
    }

    /// A self-test of a bfloat16 kernel on small integers, whose sums are exact.
    pub(super) fn agrees_with_emulation(self) -> bool {
        let value = |at: usize| ((at * at % 23) as f32 - 11.0).to_bits();
        let pairs: Vec<f32> =
            (0..ROWS * LEFT_ROW).map(|at| f32::from_bits(value(at) >> 16 | value(at / 3))).collect();
        let [found, expected] = [self, Kernel::EMULATED].map(|kernel| {
            let mut sums = vec![[1.0; COLUMNS]; ROWS];
            kernel.add_product(
                pairs.as_chunks().0,
                &pairs.as_chunks().0[..PAIRS],
                &[0.0; COLUMNS],
                &mut sums,
            );
            sums
        });
        found == expected
    }

    /// `sums` += `left` `right`. The pairs of `right` are a multiple of [`LANES`], and `left` may have more rows and pairs than are needed.
    #[inline]
    pub(super) fn add_product(self, left: &Left, right: &Right, units: &Units, sums: &mut Sums) {
        debug_assert!(sums.len().is_multiple_of(self.rows) && right.len().is_multiple_of(LANES));
        // SAFETY: the kernels with a requirement come from `amx`, `avx512` and `int16`, which have detected the CPU's features.
        unsafe { (self.function)(&left[..sums.len()], right, units, sums) }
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

/// Whether `vpmaddwd` has the throughput of a fused multiply-add, on vectors of the widest kind (<https://uops.info>). It has half
/// of that before Skylake, which brought `xsavec`, and before Zen 3, which brought `vaes`.
fn gains_from_integers() -> bool {
    #[cfg(target_arch = "x86_64")]
    return crate::vectorised::level() == crate::vectorised::Level::Avx2
        && if is_amd() { is_x86_feature_detected!("vaes") } else { is_x86_feature_detected!("xsavec") };
    #[cfg(not(target_arch = "x86_64"))]
    false
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bf16")]
fn avx512<const AT_ONCE: usize>(left: &Left, right: &Right, _units: &Units, sums: &mut Sums) {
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
    fn emulated(left: &Left, right: &Right, _units: &Units, sums: &mut Sums) {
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
