//! Default hyperparameters for an external model. Its training script has its own optimizer, so only the outer step and
//! the exchange are chosen here.

use driftless_protocol::agreed::manifest::{Manifest, Preset};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Method, MethodName};
use driftless_protocol::model::{ExternalShape, Model};

use crate::TermsError;
use crate::presets::Overrides;

/// The method if none is requested, unless [`for_peers`] applies.
pub const METHOD: MethodName = MethodName::StreamingDiLoCo;

/// The longest default period. A short session gets a shorter one ([`crate::tuning::set_period`]).
const PERIOD: u32 = 100;
/// The share of a session over which the steps of scripts that share a dataset grow with their number. A model tolerates longer
/// steps only after its own warm-up.
const WARMUP: f32 = 0.4;
/// Meanwhile their learning rate grows from the script's own to at most this multiple. Starting lower wastes a schedule that only
/// falls, and doubling it destabilizes a flat one (`python/benchmarks/styles`).
const MAX_RETUNING: f32 = 1.4;
/// The outer learning rate and momentum of Streaming DiLoCo.
const OUTER: (f32, f32) = (1.0, 0.0);
/// There is one fragment for this many parameters, ...
const FRAGMENT: u64 = 1 << 23;
/// ... up to this many.
const MOST_FRAGMENTS: u64 = 20;

/// The preset with the creator's overrides applied.
pub fn preset(shape: ExternalShape, requested: Overrides) -> Result<Preset, TermsError> {
    if requested.method == Some(MethodName::MuLoCo) {
        let reason = "names an inner optimizer, but the training script has its own. With Muon in the script, use \
                      streaming-diloco with --codec stat2";
        return Err(TermsError::Unused { option: "--method muloco", reason });
    }
    if requested.learning_rate.is_some() {
        let reason = "does not apply to an external model: set it in the training script's optimizer";
        return Err(TermsError::Unused { option: "--learning-rate", reason });
    }
    let model = Model::External(shape);
    model.check()?;
    let mut preset = Manifest::preset_of_rows(model);
    if let Method::StreamingDiLoCo(method) = &mut preset.method {
        let period = requested.period.unwrap_or(PERIOD);
        let fragments = shape.parameters.div_ceil(FRAGMENT).min(MOST_FRAGMENTS).min(period.max(1).into());
        (method.period, method.fragments) = (PERIOD, fragments as u16);
        (method.eta, method.mu) = OUTER;
    }
    requested.apply(preset)
}

/// A session of [`for_peers`] has this many times as many rounds, for about the same traffic.
pub(crate) const MORE_ROUNDS: u64 = 3;

/// The default for this many `peers` that share a dataset, with the period and the fragments of the `usual` method. It needs the
/// extension `outer_gain`.
#[must_use]
pub fn for_peers(usual: &Method, peers: u32) -> Method {
    crate::planning::method(usual, peers, 3)
}

/// Lets the steps of scripts grow with their number, since a script's learning rate is that of one process. Its speed is rarely
/// known, so its first leases last for at least this `period`.
pub(crate) fn set_training(manifest: &mut Manifest, period: u32) {
    manifest.method.set_period(manifest.method.period().max(period));
    (manifest.tuned_for, manifest.crowd_warmup) = (Some(1), Some(WARMUP));
    // A recipe's schedule is known to warm up and to fall.
    manifest.max_retuning = manifest.recipe.is_none().then_some(MAX_RETUNING);
}

/// Leaves a script's learning rate as it is, however many peers train.
pub fn keep_rates(manifest: &mut Manifest) {
    manifest.max_retuning = manifest.tuned_for.map(|_| 1.0);
}

/// Gives running statistics a fragment of their own, if the method would distort them and has a step to spare for it.
pub fn add_statistics_fragment(method: &mut Method) {
    let (fragments, period) = match method {
        Method::StreamingDiLoCo(one)
            if one.fragments == 1 && (one.codec, one.eta, one.mu) == (Codec::F32, 1.0, 0.0) =>
        {
            return;
        }
        Method::StreamingDiLoCo(one) if one.codec != Codec::Masked => (&mut one.fragments, one.period),
        Method::TernLoCo(one) => (&mut one.fragments, one.period),
        _ => return,
    };
    *fragments += u16::from(u32::from(*fragments) < period);
}
