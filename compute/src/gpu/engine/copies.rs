//! Transfers samples, parameters and checkpoints to and from the GPU.

use super::*;
use crate::checkpoint::Layout;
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
        self.copy_out(&self.state.parameters, range, into)
    }

    /// Overwrites a range of the parameters.
    pub(crate) fn write(&mut self, range: Range<usize>, values: &[f32]) {
        let Some(perturbed) = &self.perturbed else {
            return self.copy_in(&self.state.parameters, range, values);
        };
        self.copy_in(&perturbed.origin, range, values);
        self.gpu.copy(&perturbed.origin, &self.state.parameters);
    }

    /// See [`CpuEngine::set_base`](crate::CpuEngine::set_base).
    ///
    /// # Panics
    /// If `values` has the wrong number of parameters.
    pub(crate) fn set_base(&mut self, values: &[f32]) {
        self.upload_base(values.len(), Weights::Floats(values));
    }

    /// As [`GpuEngine::set_base`], for a model in its file.
    pub(crate) fn map_base(&mut self, model: &MappedModel) {
        self.upload_base(model.shape().parameter_count(), Weights::Mapped(model));
    }

    fn upload_base(&mut self, count: usize, weights: Weights<'_>) {
        assert_eq!(count, self.shape().base_count(), "the base model has the wrong number of parameters");
        self.state.base.iter().for_each(|base| base.upload(&self.gpu, weights));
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
        self.exchange.encode(&self.gpu, &self.state.parameters, self.places(ranges), outer, encoding)
    }

    /// Merges `theta <- alpha theta + (1 - alpha) outer` in `ranges`, whose values are concatenated in `outer`.
    pub fn merge(&mut self, ranges: &[Range<usize>], outer: &[f32], alpha: f32) {
        self.exchange.merge(
            &self.gpu,
            &self.state.parameters,
            self.places(ranges),
            outer,
            [alpha, 1.0 - alpha],
        );
    }

    /// As [`Engine::read_ranges`](crate::Engine::read_ranges).
    pub(crate) fn read_ranges(&self, ranges: &[Range<usize>], into: &mut [f32]) -> Result<(), GpuError> {
        self.gpu.read_parts(&self.state.parameters, self.places(ranges), into)
    }

    /// As [`Engine::add`](crate::Engine::add).
    pub(crate) fn add(&mut self, ranges: &[Range<usize>], values: &[f32]) {
        self.exchange.merge(&self.gpu, &self.state.parameters, self.places(ranges), values, [1.0, 1.0]);
    }

    /// Where the parameters at these ranges lie.
    fn places(&self, ranges: &[Range<usize>]) -> impl Iterator<Item = Range<usize>> {
        let parts = ranges.iter().flat_map(|range| self.state.arrangement.parts(range.clone()));
        parts.map(|(part, place)| place..place + part.len())
    }

    /// As [`Engine::save_to`](crate::Engine::save_to).
    pub(crate) fn save_to(&self, put: &mut dyn FnMut(&[u8])) -> Result<(), GpuError> {
        let arrays = [&self.state.parameters, &self.state.first, &self.state.second];
        let read = |array: usize, range, into: &mut [f32]| self.copy_out(arrays[array], range, into);
        Layout::of(&self.trained, &self.options).save(self.steps, read, put)
    }

    /// As [`Engine::load_from`](crate::Engine::load_from).
    pub(crate) fn load_from<E: From<CheckpointError>>(
        &mut self,
        length: usize,
        read: impl FnMut(usize, &mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let layout = Layout::of(&self.trained, &self.options);
        self.steps = layout.load(length, read, |array, range, values| match array {
            0 => self.write(range, values),
            1 => self.copy_in(&self.state.first, range, values),
            _ => self.copy_in(&self.state.second, range, values),
        })?;
        Ok(())
    }

    /// Copies values of a range of the flat buffer into an array that has one for each parameter.
    fn copy_in(&self, array: &Array, range: Range<usize>, values: &[f32]) {
        assert_eq!(range.len(), values.len(), "as many values as the range has");
        for (part, place) in self.state.arrangement.parts(range.clone()) {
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
        let places = self.state.arrangement.parts(range).map(|(part, place)| place..place + part.len());
        self.gpu.read_parts(array, places, into)
    }

    /// Sends the samples of the next pass, as many as it has or fewer.
    pub(super) fn send(&mut self, batch: Batch<'_>) {
        self.program.samples.send(&self.gpu, batch);
    }
}
