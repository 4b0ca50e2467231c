//! Passes updates through a researcher's function. The session exchanges what the function returns as f32, and the links carry the
//! number of bytes that it states.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure};
use driftless_script::TensorTable;
use rand_distr::{Distribution, StandardNormal};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::launcher::send;
use super::process::{Process, Program};
use crate::random::Random;

/// The standard deviation of the values on which a function is tried.
const TRIAL_SIZE: f32 = 0.01;

/// A scenario's compressor.
#[derive(Debug)]
pub(crate) struct Compressor {
    pub program: Program,
    pub function: String,
    /// Its further keyword arguments.
    pub options: Value,
    pub has_feedback: bool,
    pub seed: u64,
    /// By fragment, the shapes of the trained tensors. Running statistics follow those, and stay exact.
    pub shapes: Vec<Vec<Vec<usize>>>,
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
    process: Process,
    stream: TcpStream,
    _scratch: TempDir,
    /// By peer and fragment.
    residuals: BTreeMap<(usize, usize), Residual>,
    /// The bytes of each update on a link.
    pub lengths: BTreeMap<Hash, u64>,
}

fn values_of(shapes: &[Vec<usize>]) -> usize {
    shapes.iter().map(|shape| shape.iter().product::<usize>()).sum()
}

/// Where each fragment lies among these tensors.
fn locate(charter: &Charter, tensors: &[(String, usize, usize)]) -> Result<Vec<Vec<Range<usize>>>, String> {
    let places: Vec<_> =
        tensors.iter().map(|(name, offset, length)| (name.as_str(), *offset, *length)).collect();
    charter.layout.locate(&places).map_err(|error| error.to_string())
}

/// The shapes of the `tensors` that lie in a range of their values. A part of a tensor is flat.
fn shapes_in(tensors: &[Vec<usize>], range: &Range<usize>) -> Vec<Vec<usize>> {
    let mut end = 0;
    let part = |shape: &Vec<usize>| {
        let length: usize = shape.iter().product();
        end += length;
        let shared = range.end.min(end).saturating_sub(range.start.max(end - length));
        (shared > 0).then(|| if shared == length { shape.clone() } else { vec![shared] })
    };
    tensors.iter().filter_map(part).collect()
}

impl Compressor {
    /// Finds the shapes of a session, whose script has this `table`, and tries the function on random values.
    pub(crate) fn prepared(
        mut self,
        charter: &Charter,
        table: Option<&TensorTable>,
    ) -> Result<Arc<Compressor>, String> {
        let (mut places, mut tensors, mut end) = (Vec::new(), Vec::<Vec<usize>>::new(), 0);
        for tensor in charter.manifest.model.tensors() {
            places.push((tensor.name.clone(), end, tensor.len() as usize));
            tensors.push(tensor.shape.iter().map(|extent| *extent as usize).collect());
            end += tensor.len() as usize;
        }
        if let Some(table) = table {
            tensors = table.tensors.iter().map(|tensor| tensor.shape.clone()).collect();
        }
        let (trial, mut random) = (self.start()?, Random::new(self.seed, "trial of a compressor"));
        for (fragment, ranges) in locate(charter, &places)?.iter().enumerate() {
            self.shapes.push(ranges.iter().flat_map(|range| shapes_in(&tensors, range)).collect());
            let normal = StandardNormal.sample_iter(random.rng()).map(|value: f32| TRIAL_SIZE * value);
            let mut values: Vec<f32> = normal.take(charter.lengths[fragment]).collect();
            let bytes = trial.call(&self, 0, fragment, &mut values)?;
            self.paced_lengths.push(bytes.div_ceil(4) as usize);
        }
        Ok(Arc::new(self))
    }

    pub(super) fn start(&self) -> Result<Compression, String> {
        let job = json!({ "role": "compressor", "function": self.function, "options": self.options, "seed": self.seed });
        let scratch = self.program.launcher.scratch()?;
        let process = self.program.start(format!("the compressor {}", self.function), scratch.path(), job)?;
        let (_, stream) = process.next_request()?.ok_or_else(|| process.failure("has exited"))?;
        Ok(Compression {
            process,
            stream,
            _scratch: scratch,
            residuals: BTreeMap::new(),
            lengths: BTreeMap::new(),
        })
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
        let shapes = &compressor.shapes[fragment];
        let ((trained, exact), mut length, begun) =
            (values.split_at_mut(values_of(shapes)), [0; 8], Instant::now());
        let mut exchange = || -> io::Result<()> {
            send(&self.stream, &json!({ "peer": peer, "fragment": fragment, "shapes": shapes }))?;
            (&self.stream).write_all(bytemuck::cast_slice(trained))?;
            (&self.stream).read_exact(&mut length)?;
            (&self.stream).read_exact(bytemuck::cast_slice_mut(trained))
        };
        if !shapes.is_empty() && exchange().is_err() {
            self.process.check_time(begun)?;
            self.process.next_request()?;
            return Err(self.process.failure("has exited"));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tensor_that_a_fragment_cuts_is_flat_and_statistics_have_no_shape() {
        let tensors = [vec![2, 3], vec![], vec![4, 2]];
        assert_eq!(shapes_in(&tensors, &(0..9)), [vec![2, 3], vec![], vec![2]]);
        assert_eq!(shapes_in(&tensors, &(7..20)), [[4, 2]]);
    }
}
