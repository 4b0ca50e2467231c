//! A new session's hyperparameters: the model's preset, with the creator's overrides applied.

use driftless_compute::Shape;
use driftless_engine_config::model_of;
use driftless_protocol::agreed::manifest::{Manifest, Optimizer, Preset};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::fedcompass::LeastSteps;
use driftless_protocol::method::fedhyper::Follows;
use driftless_protocol::method::{Combine, FedCompass, Method, MethodName};
use driftless_protocol::model::{Model, ModelError};

use crate::{TermsError, one_byte};

/// Overrides of a preset.
#[derive(Debug, Clone, Copy, Default)]
pub struct Overrides {
    /// The method.
    pub method: Option<MethodName>,
    /// Local steps between two synchronizations (H).
    pub period: Option<u32>,
    /// The codec.
    pub codec: Option<Codec>,
    /// The learning rate of the outer Nesterov step.
    pub outer_learning_rate: Option<f32>,
    /// Its momentum.
    pub outer_momentum: Option<f32>,
    /// The peak learning rate.
    pub learning_rate: Option<f32>,
    /// Batch size.
    pub batch: Option<u32>,
    /// Length of the learning rate schedule, in tokens.
    pub budget_tokens: Option<u64>,
    /// EF21's step size.
    pub gamma: Option<f32>,
    /// The number of members that the method must support.
    pub members: Option<u32>,
    /// FedProx's mu.
    pub proximal: Option<f32>,
    /// The aggregation rule, which may need another optimizer.
    pub combine: Option<Combine>,
}

impl Overrides {
    /// Applies the overrides, rejecting those that the method does not have.
    pub fn apply(&self, mut preset: Preset) -> Result<Preset, TermsError> {
        if let Some(name) = self.method {
            preset = preset.with_method(name);
            if let Some(rate) = preset.method.learning_rate_mut() {
                *rate = rate.min(one_byte::MAX_RATE);
            }
        }
        preset = self.with_optimizer(preset)?;
        let method = &mut preset.method;
        if self.codec.is_some() && method.codec().is_none() {
            let reason = "does not apply to spsa and fzoo, which send one byte per sample";
            return Err(TermsError::Unused { option: "--codec", reason });
        }
        if self.gamma.is_some() && !method.sends_gradients() {
            return Err(TermsError::Unused { option: "--gamma", reason: "applies only to ef21" });
        }
        self.period.into_iter().for_each(|steps| method.set_period(steps));
        if let Method::FedCompass(FedCompass { most_steps, least_steps: LeastSteps::Steps(least), .. }) =
            method
        {
            *least = (*least).min(*most_steps);
        }
        self.codec.into_iter().for_each(|codec| method.set_codec(codec));
        self.set_outer_step(method)?;
        if let Method::Ef21(method) = method {
            method.gamma = self.gamma.unwrap_or(method.gamma);
            let members = self.members.map_or(0, |members| u16::try_from(members).unwrap_or(u16::MAX));
            method.members = method.members.max(members);
        }
        let training = &mut preset.training;
        training.learning_rate = self.learning_rate.unwrap_or(training.learning_rate);
        if let (Some(rate), Some(requested)) = (preset.method.learning_rate_mut(), self.learning_rate) {
            *rate = requested;
        }
        training.batch = self.batch.unwrap_or(training.batch);
        training.budget_tokens = self.budget_tokens.unwrap_or(training.budget_tokens);
        Ok(preset)
    }

    /// Whether a Nesterov step was asked for, which rules out the defaults that have none.
    pub fn has_outer_step(&self) -> bool {
        self.outer_learning_rate.or(self.outer_momentum).is_some()
    }

    /// Sets the outer learning rate and momentum that were given. It fails if the method has no Nesterov step.
    pub fn set_outer_step(&self, method: &mut Method) -> Result<(), TermsError> {
        if let Some((eta, mu)) = method.nesterov_mut() {
            (*eta, *mu) = (self.outer_learning_rate.unwrap_or(*eta), self.outer_momentum.unwrap_or(*mu));
        } else if self.has_outer_step() {
            let reason = "apply only to streaming-diloco, muloco, diloco and fedavg";
            return Err(TermsError::Unused { option: "--outer-learning-rate and --outer-momentum", reason });
        }
        Ok(())
    }

    /// The preset with the optimizer that FedProx and FedHyper need.
    fn with_optimizer(&self, preset: Preset) -> Result<Preset, TermsError> {
        let follows = self.combine.and_then(Combine::follows);
        let unused = |option, reason| Err(TermsError::Unused { option, reason });
        let is_federated = self.method.is_some_and(MethodName::is_for_sites);
        let has_own_rates = follows.is_some_and(Follows::has_own_rates);
        match self.proximal {
            _ if follows.is_some() && !is_federated => {
                unused("--aggregation fedhyper", "requires --method fedavg or fedcompass")
            }
            Some(_) if !is_federated => unused("--proximal", "requires --method fedavg or fedcompass"),
            Some(_) if has_own_rates => {
                unused("--proximal", "cannot be combined with FedHyper's per-step learning rates")
            }
            Some(mu) => Ok(preset.with_optimizer(Optimizer::FedProx { mu })),
            None if !has_own_rates => Ok(preset),
            None if preset.model.is_of_texts() => {
                unused("--aggregation fedhyper-cl", "uses plain SGD, which trains language models poorly")
            }
            None => Ok(preset.with_optimizer(Optimizer::Sgd)),
        }
    }
}

/// The same for a language model's shape.
pub fn preset_of(shape: &Shape) -> Result<Preset, TermsError> {
    let model = model_of(shape).ok_or_else(|| ModelError::Unknown(shape.name().into()))?;
    model.check()?;
    let size = model.language().map_or(0, |language| language.family.parameters());
    let named = Model::NAMES.iter().map(|name| Ok((*name, Model::named(name)?)));
    let named = named.collect::<Result<Vec<_>, ModelError>>()?;
    let alike: Vec<_> = named.iter().filter(|(_, named)| named.is_like(&model)).collect();
    let fitting = alike.iter().find(|(_, named)| named.parameters() >= size);
    let mut preset = Manifest::preset(fitting.or(alike.last()).map_or(Model::NAMES[0], |(name, _)| name))?;
    preset.method.set_fragments(model.layers().div_ceil(3));
    Ok(Preset { model, ..preset })
}
