//! The codecs and the length of the rounds while the voters have fast links. Nobody knows at the start whether they will.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::check::need;
use super::{Manifest, ManifestError};
use crate::basics::time::Span;
use crate::method::codec::Codec;
use crate::method::{Combine, EncodedMean, Method};

/// What replaces the manifest's settings in the slots that open while the voters are fast.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FastRounds {
    /// The codec of the updates. They are longer than the usual ones, so a block shows which kind it counts.
    pub update: Codec,
    /// The codec of the result.
    pub result: Codec,
    /// The least length of a timed round.
    #[serde(with = "super::text::span")]
    pub time: Span,
}

impl FastRounds {
    /// Rounds with these codecs, of at least this time.
    pub fn new(update: Codec, result: Codec, time: Span) -> FastRounds {
        FastRounds { update, result, time }
    }

    /// The encoding of their results, in a session whose others have the `usual` one.
    pub(crate) fn encoding(self, usual: EncodedMean) -> EncodedMean {
        EncodedMean { codec: self.result, ..usual }
    }

    pub(super) fn check(self, manifest: &Manifest) -> Result<(), ManifestError> {
        let field = "extensions.fast_rounds";
        let applies = manifest.fast_voters
            && manifest.statistics == 0
            && matches!(manifest.method, Method::TernLoCo(_));
        need(
            applies,
            field,
            "set",
            "omitted, unless the method is tern-loco with extensions.fast_voters and no statistics",
        )?;
        let are_ternary = [self.update, self.result]
            .iter()
            .all(|codec| matches!(codec, Codec::Ternary(_)) && codec.is_possible());
        let mut lengths = manifest.layout().fragments.into_iter().map(|fragment| fragment.len as usize);
        let is_longer = |values| self.update.encoded_len(values) > manifest.method.usual_bytes(values);
        let fits = are_ternary && lengths.all(is_longer) && self.time <= Span::seconds(86_400);
        need(
            fits,
            field,
            format!("{self:?}"),
            "ternary codecs with longer updates than the method's, and at most 24h",
        )
    }
}

impl Manifest {
    /// The session as it runs while its voters are fast, if that differs. It is meant for estimates.
    pub fn with_fast_rounds(&self) -> Option<Manifest> {
        let mut manifest = self.clone();
        let fast = manifest.fast_rounds.take()?;
        manifest.method.set_codec(fast.update);
        manifest.combine = Combine::EncodedMean(fast.encoding(self.combine.encoding()?));
        manifest.timed_rounds.iter_mut().for_each(|rounds| rounds.time = fast.time);
        Some(manifest)
    }
}
