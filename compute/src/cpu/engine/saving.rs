//! Saves and restores the CPU engine's checkpoints.

use super::CpuEngine;
use crate::checkpoint::{self, CheckpointError, Layout};
use std::convert::Infallible;

impl CpuEngine {
    /// Parameters and optimizer as a checkpoint: versioned, with a BLAKE3 hash over everything.
    #[must_use]
    pub fn save(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Layout::of(&self.trained, &self.options).bytes());
        self.save_to(&mut |part| bytes.extend_from_slice(part));
        bytes
    }

    /// Passes the bytes of [`CpuEngine::save`] to `put` in pieces.
    pub(crate) fn save_to(&self, put: &mut dyn FnMut(&[u8])) {
        let arrays = [&self.parameters[..], &self.first, &self.second];
        let read = |array: usize, range, into: &mut [f32]| {
            into.copy_from_slice(&arrays[array][range]);
            Ok::<(), Infallible>(())
        };
        let Ok(()) = Layout::of(&self.trained, &self.options).save(self.steps, read, put);
    }

    /// Restores a checkpoint that [`CpuEngine::save`] wrote for a model of this shape.
    ///
    /// # Errors
    /// Fails if it is truncated, too long, corrupt, or of another version or model. The engine is then unchanged.
    pub fn load(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        self.load_from(bytes.len(), checkpoint::reader(bytes))
    }

    /// As [`Engine::load_from`](crate::Engine::load_from).
    pub(crate) fn load_from<E: From<CheckpointError>>(
        &mut self,
        length: usize,
        read: impl FnMut(usize, &mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let arrays = [&mut self.parameters[..], &mut self.first, &mut self.second];
        self.steps =
            Layout::of(&self.trained, &self.options).load(length, read, |array, range, values| {
                let into = &mut arrays[array][range];
                // Muon has no second moments for its matrices, and zeros that are never written take no memory.
                if bytemuck::cast_slice::<f32, u32>(into) != bytemuck::cast_slice::<f32, u32>(values) {
                    into.copy_from_slice(values);
                }
            })?;
        Ok(())
    }
}
