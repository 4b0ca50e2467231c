//! What a method that is asked for by name needs beyond its preset to gain from peers, and the tasks that it does not suit.
//! `tests/method_peers.py` measures that gain.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::fedcompass::{LeastSteps, Staleness};
use driftless_protocol::method::{Combine, FedCompass, Method};

use crate::planning::training::{COOLDOWN, init_scale, rounded, width};
use crate::settings::{Requested, Start};

/// AdamW's momentum. The delay of an update acts as momentum too.
const BETA1: f32 = 0.5;
/// The width of `gpt:tiny`. Its learning rate is so low for a narrower model that there is little noise for peers to average.
const PRESET_WIDTH: f64 = 128.0;
/// Groups that take turns are a few aggregations behind each other, so only older updates are discounted.
const STALENESS: Staleness = Staleness::Hinge { a: 0.5, b: 4.0 };
/// Q_max / Q_min in FedCompass's paper.
const STEPS_RATIO: u32 = 5;

/// Adapts the presets of CO2 and FedCompass, whose updates are applied late. Longer steps would amplify the noise of differential
/// privacy, and other aggregations than the mean set their own.
pub(crate) fn complete(draft: &mut Manifest, requested: &Requested) {
    let takes_mean = matches!(draft.combine, Combine::Mean | Combine::EncodedMean(_));
    if requested.has_older_rules || requested.adds_noise || !takes_mean {
        return;
    }
    let is_of_texts = draft.model.is_of_texts();
    match &mut draft.method {
        Method::FedCompass(method) => set_scheduler(method, is_of_texts),
        Method::Co2(_) => {}
        _ => return,
    }
    if is_of_texts && matches!(requested.start, Start::Scratch(_)) {
        set_training(draft, requested);
    }
}

fn set_scheduler(method: &mut FedCompass, is_of_texts: bool) {
    (method.alpha, method.staleness) = (1.0, STALENESS);
    // With `Auto`, equally fast sites all get the most steps, so those that start apart never form one group. Other models keep it:
    // their steps may be shorter than a round trip, and a distant site would get ever fewer.
    if is_of_texts {
        method.least_steps = LeastSteps::Steps(method.most_steps.div_ceil(STEPS_RATIO));
    }
}

fn set_training(draft: &mut Manifest, requested: &Requested) {
    draft.init_scale = init_scale(&draft.model);
    (draft.beta1, draft.cooldown) = (Some(BETA1), Some(COOLDOWN));
    let factor = (PRESET_WIDTH / width(&draft.model)).cbrt().clamp(1.0, 2.0);
    let rate = &mut draft.training.learning_rate;
    *rate = requested.overrides.learning_rate.unwrap_or(rounded(f64::from(*rate) * factor));
}

/// A note for the creator if the session's method does not suit its task.
#[must_use]
pub fn unsuited(manifest: &Manifest, is_from_scratch: bool) -> Option<String> {
    let is_of_texts = manifest.model.is_of_texts();
    let reason = match manifest.method {
        Method::Ef21(_) if is_of_texts => {
            "ef21 is plain gradient descent, which suits logistic regression. A language model learns slowly with it, however many peers join"
        }
        Method::OneByte(_) if is_of_texts && is_from_scratch => {
            "spsa and fzoo suit fine-tuning (--from). From random weights, a language model learns very slowly with them"
        }
        Method::Co2(_) if !is_of_texts && !manifest.model.is_external() => {
            "co2 suits large models on slow links. It applies every update a round late, which only delays a small model of a table"
        }
        Method::FedCompass(_) if is_of_texts && is_from_scratch => {
            "fedcompass suits classifiers on sites of unequal speed. More sites give a language model more data, but hardly more speed"
        }
        _ => return None,
    };
    Some(format!("note: {reason}. Leave out --method to get the default for this task"))
}
