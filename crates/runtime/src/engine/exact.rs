//! The engine of an exact fit. It has no state that a restart could lose, since an update follows from the certified coefficients.

use std::ops::Range;

use driftless_protocol::PeerKey;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::model::RegressionShape;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Evaluation, Samples};
use driftless_regression::Site;

pub(crate) struct ExactEngine {
    pub site: Site,
    pub key: PeerKey,
    /// The number of values in an update.
    pub length: usize,
}

fn unsupported<T>() -> Result<T, EngineFailure> {
    Err(EngineFailure::Other("an exact fit has only sums over all rows".into()))
}

impl Engine for ExactEngine {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        vec![(RegressionShape::TENSOR.into(), 0, self.length)]
    }

    fn train(&mut self, _samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        Ok(vec![self.site.loss() as f32; progress.len()])
    }

    fn encode(
        &mut self,
        _ranges: &[Range<usize>],
        outer: Vec<f32>,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, EngineFailure> {
        let (update, mut bytes) =
            (self.site.update(&self.key, &outer).map_err(EngineFailure::Other)?, Vec::new());
        codec.encode(&update, noise, &mut bytes)?;
        Ok(bytes)
    }

    fn drawn(&mut self) -> Option<Vec<[u64; 2]>> {
        Some(self.site.rows().collect())
    }

    fn scale_learning_rates(&mut self, _factor: f32) -> Result<(), EngineFailure> {
        Ok(())
    }

    fn loss(&mut self, _samples: &Samples) -> Result<f32, EngineFailure> {
        unsupported()
    }

    fn gradient(&mut self, _samples: &Samples, _into: &mut [f32]) -> Result<f32, EngineFailure> {
        unsupported()
    }

    fn read(&mut self, _range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        into.fill(0.0);
        Ok(())
    }

    fn write(&mut self, _range: Range<usize>, _values: &[f32]) -> Result<(), EngineFailure> {
        Ok(())
    }

    fn has_validation_set(&self) -> bool {
        false
    }

    fn evaluate(&mut self, _windows: Option<u64>) -> Result<Evaluation, EngineFailure> {
        unsupported()
    }

    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        Ok(Vec::new())
    }

    fn load(&mut self, _bytes: &[u8]) -> Result<(), EngineFailure> {
        Ok(())
    }
}
