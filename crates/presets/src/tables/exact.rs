//! The settings of an exact fit, which `--model linear` gives a private table.

use driftless_protocol::agreed::manifest::{Optimizer, Preset, Training};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Method, Newton};
use driftless_protocol::model::{Model, RegressionShape};

/// The preset of a model with this shape. Newton's method has no use for the settings of local training.
#[must_use]
pub fn exact_preset(shape: RegressionShape, is_masked: bool) -> Preset {
    let training = Training {
        batch: 1,
        optimizer: Optimizer::Sgd,
        learning_rate: 1.0,
        warmup: 0.0,
        final_share: 1.0,
        weight_decay: 0.0,
        clip: 1.0,
        budget_tokens: Newton::ROUNDS.into(),
    };
    let codec = if is_masked { Codec::Masked } else { Codec::F32 };
    Preset { model: Model::Regression(shape), method: Method::Newton(Newton { codec }), training }
}
