//! Transfers samples, parameters and checkpoints to and from the GPU.

use super::*;
use crate::checkpoint;
use crate::gpu::Encoding;

impl GpuEngine {
    /// See [`Engine::read`](crate::Engine::read).
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    ///
    /// # Panics
    /// If the range's length differs from that of `into`.
    pub fn read(&self, range: Range<usize>, into: &mut [f32]) -> Result<(), GpuError> {
        self.copy_out(&self.parameters, range, into)
    }

    /// Overwrites a range of the parameters.
    pub(crate) fn write(&mut self, range: Range<usize>, values: &[f32]) {
        let Some(perturbed) = &self.perturbed else { return self.copy_in(&self.parameters, range, values) };
        self.copy_in(&perturbed.origin, range, values);
        self.gpu.copy(&perturbed.origin, &self.parameters);
    }

    /// See [`CpuEngine::set_base`](crate::CpuEngine::set_base).
    ///
    /// # Panics
    /// If `values` has the wrong number of parameters.
    pub fn set_base(&mut self, values: &[f32]) {
        assert_eq!(
            values.len(),
            self.shape().base_count(),
            "the base model has the wrong number of parameters"
        );
        let Some(base) = &self.base else { return };
        for (part, place) in base.arrangement.parts(0..values.len()) {
            self.gpu.write(&base.frozen, place, &values[part]);
        }
        self.gpu.copy(&base.frozen, &base.merged);
    }

    /// Encodes `outer` minus the parameters in `ranges`, whose values are concatenated. A non-finite value makes the
    /// header of its block non-finite.
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    pub fn encode(
        &self,
        ranges: &[Range<usize>],
        outer: &[f32],
        encoding: Encoding,
    ) -> Result<Vec<u8>, GpuError> {
        self.exchange.encode(&self.gpu, &self.parameters, self.places(ranges), outer, encoding)
    }

    /// Merges `theta <- alpha theta + (1 - alpha) outer` in `ranges`, whose values are concatenated in `outer`.
    pub fn merge(&mut self, ranges: &[Range<usize>], outer: &[f32], alpha: f32) {
        self.exchange.merge(&self.gpu, &self.parameters, self.places(ranges), outer, alpha);
    }

    /// Where the parameters at these ranges lie.
    fn places(&self, ranges: &[Range<usize>]) -> impl Iterator<Item = Range<usize>> {
        let parts = ranges.iter().flat_map(|range| self.arrangement.parts(range.clone()));
        parts.map(|(part, place)| place..place + part.len())
    }

    /// As [`Engine::save`](crate::Engine::save).
    pub(crate) fn save(&self) -> Result<Vec<u8>, EngineError> {
        let all = self.trained.parameter_count();
        let moments = if self.options.optimizer.has_moments() { all } else { 0 };
        let mut arrays = [vec![0.0; all], vec![0.0; moments], vec![0.0; moments]];
        for (array, values) in [&self.parameters, &self.first, &self.second].into_iter().zip(&mut arrays) {
            self.copy_out(array, 0..values.len(), values)?;
        }
        Ok(checkpoint::save(self.shape(), self.steps, arrays.each_ref().map(Vec::as_slice)))
    }

    /// As [`Engine::load`](crate::Engine::load).
    pub(crate) fn load(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        let all = self.trained.parameter_count();
        let moments = if self.options.optimizer.has_moments() { all } else { 0 };
        let mut arrays = [vec![0.0; all], vec![0.0; moments], vec![0.0; moments]];
        let into = arrays.each_mut().map(Vec::as_mut_slice);
        self.steps = checkpoint::load(self.shape(), into, bytes)?;
        let [parameters, first, second] = &arrays;
        self.write(0..all, parameters);
        self.copy_in(&self.first, 0..moments, first);
        self.copy_in(&self.second, 0..moments, second);
        Ok(())
    }

    /// Copies values of a range of the flat buffer into an array that has one for each parameter.
    fn copy_in(&self, array: &Array, range: Range<usize>, values: &[f32]) {
        assert_eq!(range.len(), values.len(), "as many values as the range has");
        for (part, place) in self.arrangement.parts(range.clone()) {
            self.gpu.write(array, place, &values[part.start - range.start..part.end - range.start]);
        }
    }

    /// Copies those of an array that has a value for each parameter.
    pub(super) fn copy_out(
        &self,
        array: &Array,
        range: Range<usize>,
        into: &mut [f32],
    ) -> Result<(), GpuError> {
        assert_eq!(range.len(), into.len(), "as many values as the range has");
        let places = self.arrangement.parts(range).map(|(part, place)| place..place + part.len());
        self.gpu.read_parts(array, places, into)
    }

    /// Sends the samples of the next pass, as many as it has or fewer.
    pub(super) fn send(&mut self, batch: Batch<'_>) {
        self.samples.send(&self.gpu, batch);
    }
}
