//! Passes updates through a researcher's function. The session exchanges what the function returns as f32, and the links carry the
//! number of bytes that it states.

use std::collections::BTreeMap;
use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure};
use rand_distr::{Distribution, StandardNormal};
use serde_json::json;

use super::function::{Function, Served, locate};
use crate::random::Random;

/// The standard deviation of the values on which a function is tried.
const TRIAL_SIZE: f32 = 0.01;

/// A scenario's compressor.
#[derive(Debug)]
pub(crate) struct Compressor {
    function: Function,
    has_feedback: bool,
    /// By fragment, the number of f32 values that are as long as a compressed update.
    pub paced_lengths: Vec<usize>,
}

/// What the function has left out of a peer's updates of one fragment.
#[derive(Debug, Default)]
struct Residual {
    counted: Vec<f32>,
    /// It replaces the other one if the latest update is counted.
    pending: Option<Vec<f32>>,
}

/// A running compressor, which serves all peers.
#[derive(Debug)]
pub(super) struct Compression {
    served: Served,
    /// By peer and fragment.
    residuals: BTreeMap<(usize, usize), Residual>,
    /// The bytes of each update on a link.
    pub lengths: BTreeMap<Hash, u64>,
}

impl Compressor {
    /// Tries the function on random values, for a session with this charter.
    pub(crate) fn new(
        function: Function,
        has_feedback: bool,
        charter: &Charter,
    ) -> Result<Arc<Compressor>, String> {
        let mut random = Random::new(function.seed, "trial of a compressor");
        let mut compressor = Compressor { function, has_feedback, paced_lengths: Vec::new() };
        let trial = compressor.start()?;
        for (fragment, length) in charter.lengths.iter().enumerate() {
            let normal = StandardNormal.sample_iter(random.rng()).map(|value: f32| TRIAL_SIZE * value);
            let mut values: Vec<f32> = normal.take(*length).collect();
            let bytes = trial.call(&compressor, 0, fragment, &mut values)?;
            compressor.paced_lengths.push(bytes.div_ceil(4) as usize);
        }
        Ok(Arc::new(compressor))
    }

    pub(super) fn start(&self) -> Result<Compression, String> {
        let served = self.function.start("compressor")?;
        Ok(Compression { served, residuals: BTreeMap::new(), lengths: BTreeMap::new() })
    }
}

impl Compression {
    /// Replaces the values of a fragment by what a receiver would decode, and returns their bytes.
    fn call(
        &self,
        compressor: &Compressor,
        peer: usize,
        fragment: usize,
        values: &mut [f32],
    ) -> Result<u64, String> {
        let (function, mut length) = (&compressor.function, [0; 8]);
        let (trained, exact) = values.split_at_mut(function.values(fragment));
        if !trained.is_empty() {
            let request = json!({ "peer": peer, "fragment": fragment, "shapes": function.shapes[fragment] });
            let update = trained.to_vec();
            self.served.call(&request, &[&update], &mut length, trained)?;
        }
        Ok(u64::from_le_bytes(length).saturating_add(size_of_val(exact) as u64).max(1))
    }

    /// Compresses an update in f32. The residual decays as the method's own would.
    pub(super) fn compress(
        &mut self,
        compressor: &Compressor,
        charter: &Charter,
        place: (usize, usize),
        update: &[u8],
    ) -> Result<Vec<u8>, String> {
        let mut wanted: Vec<f32> =
            update.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect();
        if let Some(residual) = self.residuals.get(&place) {
            let beta = charter.manifest.method.feedback().unwrap_or(1.0);
            wanted.iter_mut().zip(&residual.counted).for_each(|(value, rest)| *value += beta * rest);
        }
        let mut sent = wanted.clone();
        let length = self.call(compressor, place.0, place.1, &mut sent)?;
        if compressor.has_feedback {
            wanted.iter_mut().zip(&sent).for_each(|(value, sent)| *value -= sent);
            self.residuals.entry(place).or_default().pending = Some(wanted);
        }
        let bytes: Vec<u8> = sent.iter().flat_map(|value| value.to_le_bytes()).collect();
        self.lengths.insert(Hash::of(&bytes), length);
        Ok(bytes)
    }

    /// A peer has merged a fragment. TernLoCo then keeps a share of the residual in its parameters.
    pub(super) fn counted(
        &mut self,
        charter: &Charter,
        place: (usize, usize),
        engine: &mut dyn Engine,
    ) -> Result<(), EngineFailure> {
        let Some(residual) = self.residuals.get_mut(&place) else { return Ok(()) };
        let Some(pending) = residual.pending.take() else { return Ok(()) };
        residual.counted = pending;
        let Some(gamma) = charter.manifest.method.kept_in_theta() else { return Ok(()) };
        let kept: Vec<f32> = residual.counted.iter().map(|rest| -gamma * rest).collect();
        let ranges = locate(charter, &engine.tensors()).map_err(EngineFailure::Other)?;
        engine.add_correction(&ranges[place.1], &kept)
    }

    /// The work of this update stays in the peer's parameters, so the earlier residual still applies.
    pub(super) fn not_counted(&mut self, place: (usize, usize)) {
        self.residuals.entry(place).or_default().pending = None;
    }

    pub(super) fn forget(&mut self, peer: usize) {
        self.residuals.retain(|(of, _), _| *of != peer);
    }
}
