//! Lies about an update's values (model poisoning).
//!
//! A liar knows the latest update of every honest peer, as any member does in a session without secure
//! aggregation. From their median norm it estimates the largest norm that the manifest's clip allows.

use std::ops::Range;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::method::codec::CodecError;
use driftless_protocol::model::Placement;

use super::{Coder, Update, largest, noise};
use crate::random::Random;

/// The multiple of the median norm that liars send in a session without a clip.
const UNCLIPPED_FACTOR: f32 = 2.0;
/// A liar that wants the whole allowed norm exceeds its estimate by this factor, and the clip removes the rest.
const OVERSHOOT: f32 = 2.0;
/// An adaptive liar uses this fraction of each bound.
const MARGIN: f32 = 0.9;
/// The values for which an adaptive liar observes a common largest magnitude.
const CHUNK: usize = 4096;
/// The number of spikes in a fragment that does not have the last normalization layer.
const SPIKES: usize = 64;

/// What a dishonest contributor sends in place of its update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueLie {
    /// Zeros.
    Zeros,
    /// Uniform noise with the whole allowed norm.
    Noise,
    /// Its own update with flipped signs and the whole allowed norm.
    Flipped,
    /// A copy of the newest honest update.
    Copies,
    /// The whole allowed norm in the gains of the last normalization layer, directed against them.
    Spikes,
    /// The opposite signs of the honest mean, just within the bounds on the norm and on each chunk's largest
    /// magnitude, so that clipping hardly changes it.
    Adaptive,
}

impl ValueLie {
    /// Forges an update. `others` are the honest peers' latest updates, the newest last; until there are any,
    /// the liar's own stands in for them.
    pub(super) fn forge(
        self,
        charter: &Charter,
        coder: Coder,
        own: &Update<'_>,
        others: &[&[u8]],
        random: &mut Random,
    ) -> Result<Vec<u8>, CodecError> {
        let alone = [&own.bytes[..]];
        let others = if others.is_empty() { &alone[..] } else { others };
        let honest = others.iter().map(|bytes| coder.decode(bytes)).collect::<Result<Vec<_>, _>>()?;
        let clip = charter.manifest.clip.map(|clip| clip.factor);
        let factor = clip.unwrap_or(UNCLIPPED_FACTOR);
        let allowed = factor * median(honest.iter().map(|values| norm(values)));
        let whole = if clip.is_some() { OVERSHOOT * allowed } else { allowed };
        let values: Vec<f32> = match self {
            ValueLie::Zeros => return coder.encode(&vec![0.0; coder.values], random),
            ValueLie::Copies => return Ok(others[others.len() - 1].to_vec()),
            ValueLie::Noise => (0..coder.values).map(|_| noise(random)).collect(),
            ValueLie::Flipped => coder.decode(&own.bytes)?.iter().map(|value| -value).collect(),
            ValueLie::Spikes => {
                let (outer, spikes) = (own.outer.to_vec(), spikes(charter, own.fragment));
                let spike = |at: usize| if spikes.contains(&at) { outer[at].signum() } else { 0.0 };
                (0..coder.values).map(spike).collect()
            }
            ValueLie::Adaptive => {
                let values = opposed(&honest, MARGIN * factor);
                return encode_scaled(coder, values, random, |norm| (MARGIN * allowed / norm).min(1.0));
            }
        };
        encode_scaled(coder, values, random, |norm| whole / norm)
    }
}

/// Encodes values after scaling them by a function of the norm that the codec leaves of them.
fn encode_scaled(
    coder: Coder,
    mut values: Vec<f32>,
    random: &mut Random,
    scale: impl Fn(f32) -> f32,
) -> Result<Vec<u8>, CodecError> {
    // Both encodings use the same random choices.
    let kept = norm(&coder.decode(&coder.encode(&values, &mut random.clone())?)?);
    let scale = if kept > 0.0 { scale(kept) } else { 0.0 };
    values.iter_mut().for_each(|value| *value *= scale);
    coder.encode(&values, random)
}

/// The negative sum of the updates, with each chunk scaled to a multiple of their median largest magnitude.
/// Values above a quarter of the sum's largest get that whole magnitude.
fn opposed(honest: &[Vec<f32>], factor: f32) -> Vec<f32> {
    let sum = |at: usize| honest.iter().map(|values| values[at]).sum::<f32>();
    let mut values: Vec<f32> = (0..honest[0].len()).map(|at| -sum(at)).collect();
    for (index, chunk) in values.chunks_mut(CHUNK).enumerate() {
        let range = index * CHUNK..index * CHUNK + chunk.len();
        let bound = factor * median(honest.iter().map(|values| largest(&values[range.clone()])));
        let full = (largest(chunk) / 4.0).max(f32::MIN_POSITIVE);
        chunk.iter_mut().for_each(|value| *value = bound * (*value / full).clamp(-1.0, 1.0));
    }
    values
}

/// Where the gains of the last normalization layer are in a fragment, or else its last values.
fn spikes(charter: &Charter, fragment: usize) -> Range<usize> {
    let tensors = charter.manifest.model.tensors();
    let mut end = 0;
    for piece in &charter.layout.fragments[fragment].pieces {
        let start = end;
        end += (piece.range.end - piece.range.start) as usize;
        let tensor = &tensors[piece.tensor];
        if tensor.placement == Placement::Last && tensor.shape.len() == 1 {
            return start..end;
        }
    }
    end.saturating_sub(SPIKES)..end
}

pub(super) fn norm(values: &[f32]) -> f32 {
    values.iter().map(|value| f64::from(*value) * f64::from(*value)).sum::<f64>().sqrt() as f32
}

/// The lower median, as the clip uses it.
fn median(values: impl Iterator<Item = f32>) -> f32 {
    let mut values: Vec<f32> = values.collect();
    values.sort_unstable_by(f32::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(0.0)
}
