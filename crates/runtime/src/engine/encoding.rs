//! Maps codecs to the GPU kernels that implement them.

use driftless_compute::Encoding;
use driftless_protocol::method::codec::Codec;

/// The GPU encoding for a codec. Codecs with error feedback run on the CPU, where the residual is stored.
pub(super) fn of(codec: Codec, noise: u64) -> Option<Encoding> {
    match codec {
        Codec::E3M0 => Some(Encoding::E3M0),
        Codec::Uniform { bits } => Some(Encoding::Uniform { bits, key: noise }),
        Codec::Statistical => Some(Encoding::Statistical),
        Codec::F32 | Codec::Sign | Codec::TopK(_) | Codec::RandK(_) | Codec::Masked | Codec::Ternary(_) => {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use driftless_compute::{AdamW, Engine, EngineOptions, GptShape, GpuEngine, GpuOptions, Optimizer};

    use super::*;

    /// Noise between -0.5 and 0.5.
    fn noise(seed: u32) -> impl Fn(usize) -> f32 {
        move |index| {
            let word = (index as u32 ^ seed).wrapping_mul(0x9e37_79b9);
            (word ^ word >> 15).wrapping_mul(0x85eb_ca6b) as f32 / 4_294_967_296.0 - 0.5
        }
    }

    /// A GPU sums in a different order and may round divisions differently, so one value in a thousand may
    /// get the neighbouring code. Codecs that need neither operation give identical bytes.
    #[test]
    fn gpu_kernels_encode_as_the_codecs_do() {
        let shape = GptShape { layers: 1, heads: 3, width: 36, context: 17, vocabulary: 101 };
        let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::AdamW(AdamW::default()) };
        let mut engine = Engine::from(GpuEngine::new(shape, options, &GpuOptions::default()).unwrap());
        let all = engine.parameter_count();
        let theta: Vec<f32> = (0..all).map(noise(1)).collect();
        engine.write(0..all, &theta);
        let Engine::Gpu(gpu) = engine else { unreachable!() };

        let ranges = [5_000..all, 0..1_235];
        let theta = [&theta[ranges[0].clone()], &theta[ranges[1].clone()]].concat();
        // Blocks of all sizes, and some where nothing moved.
        let size =
            |index: usize| if index / 256 % 7 == 3 { 0.0 } else { 0.1_f32.powi((index / 256 % 5) as i32) };
        let moved = noise(2);
        let outer: Vec<f32> =
            theta.iter().enumerate().map(|(index, theta)| theta + size(index) * moved(index)).collect();
        let delta: Vec<f32> = outer.iter().zip(&theta).map(|(outer, theta)| outer - theta).collect();

        let uniform = (2..=8).map(|bits| Codec::Uniform { bits });
        for codec in uniform.chain([Codec::E3M0, Codec::Statistical]) {
            let encoded = gpu.encode(&ranges, &outer, of(codec, 0x0123_4567_89ab_cdef).unwrap()).unwrap();
            let mut expected = Vec::new();
            codec.encode(&delta, 0x0123_4567_89ab_cdef, &mut expected).unwrap();
            if codec == Codec::E3M0 {
                assert_eq!(encoded, expected);
            }
            let values = [&encoded, &expected].map(|bytes| {
                let mut values = vec![0.0; delta.len()];
                codec.decode_into(bytes, &mut values).unwrap();
                values
            });
            // Means are rounded to 11 digits.
            let differs = |(a, b): (&f32, &f32)| (a - b).abs() > b.abs() / 1024.0;
            let others = values[0].iter().zip(&values[1]).filter(|pair| differs(*pair)).count();
            assert!(others <= delta.len() / 1000, "{codec:?}: {others} of {} values", delta.len());
            for broken in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
                let mut outer = outer.clone();
                outer[3_000] = broken;
                let encoded = gpu.encode(&ranges, &outer, of(codec, 0).unwrap()).unwrap();
                assert!(codec.check(&encoded, outer.len()).is_err(), "{codec:?} of {broken}");
            }
        }
    }
}
