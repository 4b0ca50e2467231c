//! The gradient of DP-SGD (Abadi et al. 2016, arXiv 1607.00133): Poisson sampling, clipping of each record, and Gaussian noise.

use driftless_protocol::session::contribute::worker::{Engine, EngineFailure};
use rand_distr::{Distribution, Geometric, StandardNormal};

use super::Terms;
use super::budget::secret_random;

/// Writes a noisy estimate of the mean gradient of the engine's records to `into`. Returns the mean loss of the sampled
/// records, if there were any. That loss has no noise, and must stay at the site.
pub(super) fn gradient(
    engine: &mut impl Engine,
    terms: Terms,
    sampling_rate: f64,
    into: &mut [f32],
) -> Result<Option<f32>, EngineFailure> {
    let unsupported = || {
        EngineFailure::Other("--privacy-unit record works only with the built-in engine on a table".into())
    };
    let records = engine.records().ok_or_else(unsupported)?;
    let gaps = Geometric::new(sampling_rate).map_err(|error| EngineFailure::Other(error.to_string()))?;
    let mut random = secret_random().map_err(EngineFailure::Other)?;
    let (mut sum, mut one) = (vec![0.0_f64; into.len()], vec![0.0; into.len()]);
    let (mut losses, mut sampled) = (0.0, 0_u32);
    // Geometric gaps sample each record independently.
    let mut record = gaps.sample(&mut random);
    while record < records {
        losses += engine.record_gradient(record, &mut one)?;
        sampled += 1;
        let norm = one.iter().map(|value| f64::from(*value) * f64::from(*value)).sum::<f64>().sqrt();
        let scale = (terms.clip / norm).min(1.0);
        sum.iter_mut().zip(&one).for_each(|(sum, value)| *sum += scale * f64::from(*value));
        record = (record + 1).saturating_add(gaps.sample(&mut random));
    }
    // Dividing by the actual number of sampled records would reveal it.
    let expected = sampling_rate * records as f64;
    for (value, sum) in into.iter_mut().zip(sum) {
        let normal: f64 = StandardNormal.sample(&mut random);
        *value = ((sum + normal * terms.noise * terms.clip) / expected) as f32;
    }
    Ok((sampled > 0).then(|| losses / sampled as f32))
}
