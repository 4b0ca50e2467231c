//! Alters encoded updates between a peer's engine and its session, which then signs and sends them as usual.
//!
//! Dishonest contributors replace the values (`lies.rs`). And a cost model's stand-in is so small that two of
//! its updates often have the same bytes, and would travel only once. A large model's never do, so a repeated
//! one is perturbed until it is new.

mod lies;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::Array;
use driftless_protocol::method::codec::{Codec, CodecError};

use crate::engine::EngineKind;
use crate::peer::SetupError;
use crate::random::Random;
use crate::setup::{Lie, Setup};
pub use lies::ValueLie;

/// Each attempt to make an update distinct adds noise of one more such fraction of its largest value.
const PERTURBATION: f32 = 1.0 / 64.0;
/// The size of that noise is at least that for an update of this magnitude, which every codec can represent.
const SMALLEST: f32 = 1e-3;
/// A codec may have too few different outputs for a tiny fragment.
const ATTEMPTS: u16 = 256;

/// An update as a peer's engine has encoded it.
pub(crate) struct Update<'a> {
    pub peer: usize,
    pub fragment: usize,
    /// The shared parameters of the fragment.
    pub outer: &'a Array,
    pub bytes: Vec<u8>,
}

/// What a simulation remembers of its updates.
#[derive(Debug)]
pub(crate) struct Updates {
    random: Random,
    /// The hashes of all honest updates, if they must be distinct.
    made: Option<BTreeSet<Hash>>,
    /// By fragment, each honest peer's latest update, the newest last, if any peer lies about values.
    latest: Option<BTreeMap<usize, Vec<Latest>>>,
}

/// A peer and its encoded update.
type Latest = (usize, Vec<u8>);

impl Updates {
    pub(crate) fn new(setup: &Setup) -> Result<Updates, SetupError> {
        let codec = setup.manifest.method.codec();
        let has_liars = setup.peers.iter().any(|peer| matches!(peer.lie, Some(Lie::Values(_))));
        if has_liars && codec.is_none() {
            let reason = "spsa and fzoo send samples instead of values: use lie = \"invents\" with them";
            return Err(SetupError(reason.into()));
        }
        // Masks make updates distinct.
        let may_repeat = codec != Some(Codec::Masked)
            && setup.peers.iter().any(|peer| matches!(peer.engine, EngineKind::Cost(_)));
        Ok(Updates {
            random: Random::new(setup.seed, "updates"),
            made: may_repeat.then(BTreeSet::new),
            latest: has_liars.then(BTreeMap::new),
        })
    }

    /// Returns the bytes that the peer sends.
    pub(crate) fn alter(
        &mut self,
        charter: &Charter,
        update: Update<'_>,
        lie: Option<Lie>,
    ) -> Result<Vec<u8>, CodecError> {
        let (method, values) = (&charter.manifest.method, charter.lengths[update.fragment]);
        // A member's first update may have another codec.
        let fast = charter.manifest.fast_rounds.map(|fast| fast.update);
        let mut codecs = [method.codec(), method.codec_after(0), fast].into_iter().flatten();
        let Some(codec) = codecs.find(|codec| codec.encoded_len(values) == update.bytes.len() as u64) else {
            return Ok(update.bytes);
        };
        let coder = Coder { codec, values };
        if let (Some(Lie::Values(lie)), Some(latest)) = (lie, &self.latest) {
            let others = latest.get(&update.fragment).into_iter().flatten().map(|(_, bytes)| &bytes[..]);
            let others: Vec<&[u8]> = others.filter(|bytes| bytes.len() == update.bytes.len()).collect();
            return lie.forge(charter, coder, &update, &others, &mut self.random);
        }
        let bytes = self.distinct(coder, update.bytes)?;
        if let Some(latest) = &mut self.latest {
            let latest = latest.entry(update.fragment).or_default();
            latest.retain(|(peer, _)| *peer != update.peer);
            latest.push((update.peer, bytes.clone()));
        }
        Ok(bytes)
    }

    fn distinct(&mut self, coder: Coder, bytes: Vec<u8>) -> Result<Vec<u8>, CodecError> {
        let Some(made) = &mut self.made else { return Ok(bytes) };
        if made.insert(Hash::of(&bytes)) {
            return Ok(bytes);
        }
        let values = coder.decode(&bytes)?;
        let step = PERTURBATION * largest(&values).max(SMALLEST);
        for attempt in 1..=ATTEMPTS {
            let size = step * f32::from(attempt);
            let perturbed: Vec<f32> =
                values.iter().map(|value| value + size * noise(&mut self.random)).collect();
            let bytes = coder.encode(&perturbed, &mut self.random)?;
            if made.insert(Hash::of(&bytes)) {
                return Ok(bytes);
            }
        }
        Ok(bytes)
    }
}

/// The codec of a fragment with this many values.
#[derive(Debug, Clone, Copy)]
struct Coder {
    codec: Codec,
    values: usize,
}

impl Coder {
    fn decode(self, bytes: &[u8]) -> Result<Vec<f32>, CodecError> {
        let mut values = vec![0.0; self.values];
        self.codec.decode_into(bytes, &mut values).map(|()| values)
    }

    fn encode(self, values: &[f32], random: &mut Random) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::new();
        self.codec.encode(values, random.below(u64::MAX), &mut bytes).map(|()| bytes)
    }
}

fn largest(values: &[f32]) -> f32 {
    values.iter().fold(0.0, |largest, value| largest.max(value.abs()))
}

/// Uniform between -1 and 1.
fn noise(random: &mut Random) -> f32 {
    random.below(1 << 24) as f32 / (1 << 23) as f32 - 1.0
}
