//! A site's part in SCAFFOLD's correction of drift (`docs/research/methods.md`).
//!
//! An update carries the mean of the site's gradients over its round. In the next round, the script adds the sites' mean minus
//! that to each gradient. The corrections of all sites thus cancel, whatever each has sent.

use std::ops::Range;

use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::method::LONGEST_GRADIENT;
use driftless_protocol::method::codec::{Codec, CodecError};

/// The least share of its gradient that a site sends. The voters' bound follows the median gradient, which must not vanish.
const LEAST_SHARE: f64 = 0.25;
/// A gradient of more than this many times the previous one's length is not sent. Under masks, no voter could bound it.
const LARGEST_LEAP: f64 = 32.0;
/// A new member has declared its privacy budget by its first counted update, or within this many blocks.
const DECLARED_WITHIN: u64 = 30;

/// The rounds in a row with a bounded gradient after which the sites are warned.
const WARNED_AFTER: u32 = 3;

/// Whether masks would hide a gradient. A site with a budget adds zeros to the sum, which might leave a single gradient in it.
pub(super) fn masks_hide_gradients(control: &ControlPage) -> bool {
    control.declarations().iter().all(|(_, one)| one.noise.is_none())
        && control.members.iter().all(|one| one.counted > 0 || control.height > one.joined + DECLARED_WITHIN)
}

/// What a site remembers between rounds. After a restart it trains one round without a correction.
#[derive(Debug, Default)]
pub(super) struct Drift {
    /// The mean gradient of the previous round.
    previous: Option<Vec<f32>>,
    /// The gradient in the update that awaits its merge, as the others decode it.
    sent: Option<Vec<f32>>,
    /// Whether this site has bounded its latest gradient, and the rounds in a row in which any site has, until that is reported.
    is_bounded: bool,
    bounded_rounds: u32,
}

impl Drift {
    /// Encodes the difference of the `common` gradient and this site's. Without a usable `gradient` that is zero.
    ///
    /// Under masks, two values may follow the common gradient: the sites' mean length of theirs, by which this one is bounded, and
    /// the weight of the sites that have bounded theirs.
    pub(super) fn encode(
        &mut self,
        gradient: Vec<f32>,
        common: &[f32],
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, CodecError> {
        let (mut values, mut bytes) = (vec![0.0; common.len()], Vec::new());
        let (square, count) = (dot(&gradient, &gradient), gradient.len());
        let is_finite = (square as f32).is_normal();
        let bound = self.previous.as_deref().map(|previous| LARGEST_LEAP.powi(2) * dot(previous, previous));
        let is_usable = is_finite && bound.is_none_or(|bound| square <= bound);
        if is_usable {
            let share = self.previous.as_deref().map_or(1.0, |previous| damping(previous, &gradient));
            let length = (square / count as f64).sqrt() as f32;
            let longest = common.get(count).filter(|mean| **mean > 0.0).map(|mean| LONGEST_GRADIENT * mean);
            let bounded = longest.map_or(share, |longest| share.min(longest / length));
            self.is_bounded = bounded < share;
            let own = gradient
                .iter()
                .map(|value| bounded * value)
                .chain([bounded * length, f32::from(self.is_bounded)]);
            values = common.iter().zip(own).map(|(common, own)| common - own).collect();
        }
        if is_finite {
            self.previous = Some(gradient);
        }
        codec.encode(&values, noise, &mut bytes)?;
        codec.decode_into(&bytes, &mut values)?;
        values.truncate(count);
        self.sent = is_usable.then(|| subtracted_from(common, values));
        Ok(bytes)
    }

    /// Takes the values that follow the common gradient after a round, and warns once if some site keeps bounding its own.
    pub(super) fn observe(&mut self, values: &[f32]) {
        if self.sent.is_none() || self.bounded_rounds == WARNED_AFTER {
            return;
        }
        // The sum of the differences may be rounded.
        self.bounded_rounds =
            if values.get(1).is_some_and(|weight| *weight > 1e-4) { self.bounded_rounds + 1 } else { 0 };
        if self.bounded_rounds == WARNED_AFTER {
            let site = if self.is_bounded { "this site" } else { "a site, which secure aggregation hides," };
            tracing::warn!(
                "the gradients of {site} are over {LONGEST_GRADIENT} times as long as a typical site's, so they count only in part; \
                 check that its inputs and targets have the others' units"
            );
        }
    }

    /// The correction for a round that starts with this `common` gradient. It is zero unless this site has a part in that.
    pub(super) fn correction(&mut self, common: &[f32]) -> Vec<f32> {
        self.sent.take().map_or_else(|| vec![0.0; common.len()], |sent| subtracted_from(common, sent))
    }

    /// The round has closed without this site's update.
    pub(super) fn not_counted(&mut self) {
        self.sent = None;
    }
}

/// The correction assumes that a site's gradient repeats in the next round. In long rounds at high rates it does not, and a full
/// correction overshoots. So a gradient counts with the root of its cosine with the previous one.
fn damping(previous: &[f32], gradient: &[f32]) -> f32 {
    let cosine = dot(previous, gradient) / (dot(previous, previous) * dot(gradient, gradient)).sqrt();
    cosine.max(0.0).sqrt().max(LEAST_SHARE) as f32
}

fn dot(one: &[f32], other: &[f32]) -> f64 {
    one.iter().zip(other).map(|(one, other)| f64::from(*one) * f64::from(*other)).sum()
}

fn subtracted_from(common: &[f32], mut values: Vec<f32>) -> Vec<f32> {
    values.iter_mut().zip(common).for_each(|(value, common)| *value = common - *value);
    values
}

/// A script's flat parameters lack the `added` values. Yields the pieces of a session's `range` that it has, each as its place in the
/// script and as its place within the range.
pub(super) fn pieces(
    range: &Range<usize>,
    added: &Range<usize>,
) -> impl Iterator<Item = (Range<usize>, Range<usize>)> + use<> {
    let first = range.start;
    let sides = [(first..range.end.min(added.start), 0), (first.max(added.end)..range.end, added.len())];
    sides.into_iter().filter(|(side, _)| !side.is_empty()).map(move |(side, skipped)| {
        (side.start - skipped..side.end - skipped, side.start - first..side.end - first)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The correction after a round from a common gradient of zero to one of zero.
    fn round(drift: &mut Drift, gradient: [f32; 2], codec: Codec) -> Vec<f32> {
        drift.encode(gradient.into(), &[0.0; 2], codec, 0).unwrap();
        drift.correction(&[0.0; 2])
    }

    #[test]
    fn a_gradient_counts_as_far_as_it_repeats() {
        let mut drift = Drift::default();
        let gradients = [[4.0, 0.0], [8.0, 0.0], [3.0, 4.0], [-3.0, -4.0], [f32::NAN, 1.0], [1e8, 0.0]];
        let expected = [-4.0, -8.0, -3.0 * 0.6_f32.sqrt(), 0.75, 0.0, 0.0];
        for (gradient, expected) in gradients.into_iter().zip(expected) {
            assert!((round(&mut drift, gradient, Codec::F32)[0] - expected).abs() < 1e-6, "{gradient:?}");
        }
    }

    #[test]
    fn under_masks_a_site_bounds_its_own_gradient_and_says_so() {
        for (own, sent, is_bounded) in [(3.0, 3.0, 0.0), (48.0, 12.0, 1.0)] {
            let (mut drift, mut values) = (Drift::default(), [0.0; 4]);
            Codec::F32
                .decode_into(
                    &drift.encode(vec![own; 2], &[0.0, 0.0, 2.0, 0.0], Codec::F32, 0).unwrap(),
                    &mut values,
                )
                .unwrap();
            assert_eq!(values, [-sent, -sent, 2.0 - sent, -is_bounded]);
            assert_eq!(drift.correction(&[0.0; 2]), [-sent; 2]);
        }
    }

    #[test]
    fn a_gradient_that_the_codec_drops_is_not_subtracted() {
        assert_eq!(round(&mut Drift::default(), [1024.0, 1.0], Codec::E3M0), [-1024.0, 0.0]);
    }

    #[test]
    fn a_script_has_the_values_on_both_sides_of_the_gradients() {
        let of = |range, added| pieces(&range, &added).collect::<Vec<_>>();
        assert_eq!(of(0..270, 10..266), [(0..10, 0..10), (10..14, 266..270)]);
        assert_eq!(of(266..270, 10..266), [(10..14, 0..4)]);
        assert_eq!(of(5..9, 0..0), [(5..9, 0..4)]);
    }
}
