//! Refuses an update that its encoding cannot represent, and names the tensor.

use std::ops::Range;

use super::EngineFailure;
use crate::agreed::manifest::Manifest;
use crate::method::codec::{Codec, CodecError};
use crate::method::masking::{FixedPoint, OutOfRange};

/// The limits of a session's updates, and the tensors that their values belong to.
pub(super) struct RangeCheck {
    /// Where the mean gradients lie in the flat values. The `tensors` leave them out, and the padding before them.
    gradients: Range<usize>,
    tensors: Vec<(String, usize, usize)>,
    fragments: Vec<Vec<Range<usize>>>,
    /// A codec that saturates, of the updates or of their mean, and the magnitude at which it does.
    ceiling: Option<(Codec, f32)>,
}

impl RangeCheck {
    pub(super) fn new(
        manifest: &Manifest,
        tensors: Vec<(String, usize, usize)>,
        fragments: Vec<Vec<Range<usize>>>,
    ) -> RangeCheck {
        // Error feedback sends the excess later, like everything else that its codec leaves out.
        let own = manifest.method.codec().filter(|_| manifest.method.feedback().is_none());
        let mut codecs = own.into_iter().chain(manifest.combine.encoding().map(|mean| mean.codec));
        RangeCheck {
            gradients: manifest.gradients().unwrap_or(0..0),
            tensors,
            fragments,
            ceiling: codecs.find_map(|codec| Some((codec, codec.ceiling()?))),
        }
    }

    /// Fails if a valid `update` reaches the ceiling. It reads the encoded values, so it also covers engines that encode on a GPU.
    pub(super) fn check(&self, fragment: usize, codec: Codec, update: &[u8]) -> Result<(), EngineFailure> {
        let Some((limited, limit)) = self.ceiling else { return Ok(()) };
        let (values, mut first) = (self.fragments[fragment].iter().map(Range::len).sum(), None);
        codec.read(update, values, |index, value| {
            if value.abs() >= limit {
                first.get_or_insert(index);
            }
        })?;
        let Some(index) = first else { return Ok(()) };
        Err(EngineFailure::Other(format!(
            "the update of {} reaches {limit}, the most that the codec {limited} can represent, so it was not sent. Standardize \
             the data, lower the learning rate, or create the session with another codec",
            self.name(fragment, index)
        )))
    }

    /// Encodes the update of a session with secure aggregation.
    pub(super) fn encode_masked(&self, format: FixedPoint, update: &[f32]) -> Result<Vec<u8>, EngineFailure> {
        format.encode(update).map_err(|OutOfRange { index, limit }| {
            EngineFailure::Other(format!(
                "the update of {} has a value of {:.3e}, and this session's secure aggregation can represent at most {limit:.3e} \
                 there, so it was not sent. Standardize the inputs and targets, or lower the learning rate or any privacy \
                 clipping norm",
                self.name(0, index),
                update[index].abs()
            ))
        })
    }

    /// A codec's error about a fragment, with the tensor in place of the index.
    pub(super) fn explain(&self, fragment: usize, error: CodecError) -> EngineFailure {
        match error {
            CodecError::ValueNotFinite { index } => {
                EngineFailure::NotFinite(format!("the update of {}", self.name(fragment, index)))
            }
            other => other.into(),
        }
    }

    fn name(&self, fragment: usize, index: usize) -> String {
        let place = self.fragments[fragment].iter().cloned().flatten().nth(index).unwrap_or(index);
        let what = if self.gradients.contains(&place) { "the mean gradient of " } else { "" };
        let own = place.checked_sub(self.gradients.start).unwrap_or(place);
        let tensor = self.tensors.iter().find(|(_, start, len)| (*start..start + len).contains(&own));
        tensor.map_or_else(|| format!("parameter {place}"), |(name, ..)| format!("{what}{name:?}"))
    }
}
