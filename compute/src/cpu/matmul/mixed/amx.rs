//! The bfloat16 kernel for Intel's Advanced Matrix Extensions (AMX). Their eight tile registers have 16 rows of 16 sums or pairs.

use super::kernel::{COLUMNS, Format, Kernel, LANES, LEFT_ROW, Left, Right, Sums, Units};
use std::arch::asm;
use std::arch::x86_64::__cpuid_count;

/// The kernel computes two by two tiles at once.
const SIDE: usize = 2 * LANES;

/// The tile instructions. Tests also run them in software.
trait Tiles {
    fn load<const TILE: usize>(&mut self, from: &[f32], stride: usize);
    fn store<const TILE: usize>(&mut self, into: &mut [f32], stride: usize);
    fn add_product<const SUMS: usize, const LEFT: usize, const RIGHT: usize>(&mut self);
}

#[inline(always)]
fn add_product(tiles: &mut impl Tiles, left: &Left, right: &Right, sums: &mut Sums) {
    for (left, sums) in left.chunks_exact(SIDE).zip(sums.chunks_exact_mut(SIDE)) {
        for column in (0..COLUMNS).step_by(SIDE) {
            let (upper, lower) = sums.as_flattened_mut()[column..].split_at_mut(LANES * COLUMNS);
            tiles.load::<0>(upper, COLUMNS);
            tiles.load::<1>(&upper[LANES..], COLUMNS);
            tiles.load::<2>(lower, COLUMNS);
            tiles.load::<3>(&lower[LANES..], COLUMNS);
            for pair in (0..right.len()).step_by(LANES) {
                let (left, right) = (&left.as_flattened()[pair..], &right[pair..].as_flattened()[column..]);
                tiles.load::<4>(left, LEFT_ROW);
                tiles.load::<6>(right, COLUMNS);
                tiles.add_product::<0, 4, 6>();
                tiles.load::<7>(&right[LANES..], COLUMNS);
                tiles.add_product::<1, 4, 7>();
                tiles.load::<5>(&left[LANES * LEFT_ROW..], LEFT_ROW);
                tiles.add_product::<2, 5, 6>();
                tiles.add_product::<3, 5, 7>();
            }
            tiles.store::<0>(upper, COLUMNS);
            tiles.store::<1>(&mut upper[LANES..], COLUMNS);
            tiles.store::<2>(lower, COLUMNS);
            tiles.store::<3>(&mut lower[LANES..], COLUMNS);
        }
    }
}

/// The kernel, if the CPU has AMX and Linux lets this process use it (<https://docs.kernel.org/arch/x86/xstate.html>).
pub(super) fn kernel() -> Option<Kernel> {
    const AMX_BF16_AND_TILE: u32 = 1 << 22 | 1 << 24;
    const ARCH_REQ_XCOMP_PERM: libc::c_long = 0x1023;
    const XFEATURE_XTILEDATA: libc::c_long = 18;
    // A CPU with AVX-512 has this leaf of `cpuid`.
    let has_amx = is_x86_feature_detected!("avx512f")
        && __cpuid_count(7, 0).edx & AMX_BF16_AND_TILE == AMX_BF16_AND_TILE;
    // SAFETY: the call takes no pointer.
    let is_granted =
        || unsafe { libc::syscall(libc::SYS_arch_prctl, ARCH_REQ_XCOMP_PERM, XFEATURE_XTILEDATA) == 0 };
    (has_amx && is_granted()).then_some(Kernel { function: in_hardware, rows: SIDE, format: Format::Bf16 })
}

/// # Safety
/// [`kernel`] must have returned a kernel.
unsafe fn in_hardware(left: &Left, right: &Right, _: &Units, sums: &mut Sums) {
    // Palette 1, then each tile's bytes per row, and its rows.
    let mut configuration = [0_u8; 64];
    configuration[0] = 1;
    for tile in 0..8 {
        (configuration[16 + 2 * tile], configuration[48 + tile]) = (4 * LANES as u8, LANES as u8);
    }
    // SAFETY: the process may use AMX, and the configuration is valid. Compiled Rust never touches the tile registers, so they
    // keep their values between instructions.
    unsafe {
        asm!("ldtilecfg [{}]", in(reg) configuration.as_ptr(), options(nostack, readonly));
        add_product(&mut Hardware, left, right, sums);
        asm!("tilerelease", options(nostack, nomem));
    }
}

/// It exists only while the tiles are configured.
struct Hardware;

impl Tiles for Hardware {
    #[inline(always)]
    fn load<const TILE: usize>(&mut self, from: &[f32], stride: usize) {
        let from = from[..(LANES - 1) * stride + LANES].as_ptr();
        // SAFETY: the slice holds all rows.
        unsafe {
            asm!("tileloadd tmm{}, [{} + {}]", const TILE, in(reg) from, in(reg) 4 * stride, options(nostack, readonly))
        }
    }

    #[inline(always)]
    fn store<const TILE: usize>(&mut self, into: &mut [f32], stride: usize) {
        let into = into[..(LANES - 1) * stride + LANES].as_mut_ptr();
        // SAFETY: the slice holds all rows.
        unsafe {
            asm!("tilestored [{} + {}], tmm{}", in(reg) into, in(reg) 4 * stride, const TILE, options(nostack))
        }
    }

    #[inline(always)]
    fn add_product<const SUMS: usize, const LEFT: usize, const RIGHT: usize>(&mut self) {
        // SAFETY: it changes only a tile register.
        unsafe {
            asm!("tdpbf16ps tmm{}, tmm{}, tmm{}", const SUMS, const LEFT, const RIGHT, options(nostack, nomem))
        }
    }
}

#[cfg(test)]
pub(super) const IN_SOFTWARE: Kernel = Kernel {
    function: |left, right, _, sums| add_product(&mut [[[0.0; LANES]; LANES]; 8], left, right, sums),
    rows: SIDE,
    format: Format::Bf16,
};

/// The instructions as Intel's manual defines them.
#[cfg(test)]
impl Tiles for [[[f32; LANES]; LANES]; 8] {
    fn load<const TILE: usize>(&mut self, from: &[f32], stride: usize) {
        (0..LANES).for_each(|row| self[TILE][row].copy_from_slice(&from[row * stride..][..LANES]));
    }

    fn store<const TILE: usize>(&mut self, into: &mut [f32], stride: usize) {
        (0..LANES).for_each(|row| into[row * stride..][..LANES].copy_from_slice(&self[TILE][row]));
    }

    fn add_product<const SUMS: usize, const LEFT: usize, const RIGHT: usize>(&mut self) {
        let halves = |pair: f32| [pair.to_bits() << 16, pair.to_bits() & 0xffff_0000].map(f32::from_bits);
        let (left, right) = (self[LEFT], self[RIGHT]);
        for (sums, left) in self[SUMS].iter_mut().zip(left) {
            for ([a, b], right) in left.map(halves).into_iter().zip(right) {
                sums.iter_mut().zip(right.map(halves)).for_each(|(sum, [c, d])| *sum += a * c + b * d);
            }
        }
    }
}
