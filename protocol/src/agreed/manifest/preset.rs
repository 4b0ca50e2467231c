//! Default hyperparameters for each named model and method.

use super::{Data, Manifest, Optimizer, Training, text};
use crate::agreed::committee::Committee;
use crate::method::codec::{Codec, Ternary};
use crate::method::one_byte::Estimator;
use crate::method::{
    Co2, Ef21, FedCompass, Method, MethodName, OneByte, Overrun, SparseLoCo, StreamingDiLoCo, TernLoCo,
};
use crate::model::{Model, ModelError};

/// Muon's learning rate, measured on `gpt:tiny`; its updates have one size, whatever the model.
const MUON_RATE: f32 = 0.02;

/// EF21's step sizes. On `gpt:tiny`, the best of .5, .25, .2, .1 and .05; with small batches .25 is
/// unstable and .5 diverges. On the digits, .7 is the best from .3 to 2, and is not stable either.
const TEXT_GAMMA: f32 = 0.1;
const TABLE_GAMMA: f32 = 0.5;
/// Standardized rows have several times the norm. On the digits, .05 is the best of .02, .05, .1, .2 and
/// .5.
const ROW_GAMMA: f32 = 0.05;

/// The local steps of FedAvg, and the largest number for FedCompass, as in the reference study on the
/// digits.
const MOST_STEPS: u32 = 60;

/// A named model with the method and training that suit it.
#[derive(Clone, PartialEq, Debug)]
pub struct Preset {
    /// The model.
    pub model: Model,
    /// The method, with hyperparameters that suit the model.
    pub method: Method,
    /// The inner training; set `budget_tokens` to the session's.
    pub training: Training,
}

impl Manifest {
    /// The defaults for a named model.
    pub fn preset(model: &str) -> Result<Preset, ModelError> {
        match Model::named(model)? {
            text if text.is_of_texts() => Ok(Manifest::preset_of_texts(text)),
            table => Ok(Manifest::preset_of_tables(table)),
        }
    }

    /// Gradient descent on 16 rows a step, all of a small model at once.
    fn preset_of_tables(model: Model) -> Preset {
        let method = streaming(1, 12, 0.7);
        let training = Training {
            batch: 16,
            optimizer: Optimizer::Sgd,
            learning_rate: 0.2,
            warmup: 0.0,
            final_share: 0.0,
            weight_decay: 0.0,
            // Effectively disables gradient clipping.
            clip: 1.0e6,
            budget_tokens: 122_880,
        };
        Preset { model, method: Method::StreamingDiLoCo(method), training }
    }

    /// The preset for standardized tables: AdamW, whose step size does not depend on the columns'
    /// scales. On four of scikit-learn's datasets it does as well as scikit-learn's own models.
    #[must_use]
    pub fn preset_of_rows(model: Model) -> Preset {
        let is_linear = model.layers() == 1;
        let training = Training {
            batch: 16,
            optimizer: Optimizer::AdamW,
            learning_rate: if is_linear { 3e-3 } else { 1e-3 },
            warmup: 0.05,
            // A site that joins late should still have an effect.
            final_share: 0.1,
            weight_decay: 0.3,
            clip: 1.0e6,
            budget_tokens: 122_880,
        };
        Preset { training, ..Manifest::preset_of_tables(model) }
    }

    /// Picks the hyperparameters of gpt:tiny, gpt:small or gpt:gpt2 by the model's size.
    fn preset_of_texts(model: Model) -> Preset {
        // A tiny run has few steps at a high learning rate: with a warm-up of 5% its loss varies by .05
        // between seeds, with 10% by .02 and it is lower (simulations,
        // `table streaming-diloco-learning`). llama:tiny, 500 steps on one machine: 1.98 nats per byte
        // at 2e-3, 1.99 at 4e-3, 2.12 at 8e-3; 1.86 at 4e-3 with Muon's 0.02. So it uses gpt:tiny's
        // hyperparameters too.
        let (period, eta, batch, learning_rate, warmup, budget_tokens) = match model.parameters() {
            0..3_000_000 => (15, 0.7, 12, 4e-3, 0.1, 1_536_000),
            3_000_000..50_000_000 => (30, 0.4, 8, 1e-3, 0.05, 100_000_000),
            _ => (100, 0.4, (8192 / model.context().max(1)).max(1), 6e-4, 0.05, 10_000_000_000),
        };
        let method = streaming(model.layers().div_ceil(3), period, eta);
        let training = Training {
            batch,
            optimizer: Optimizer::AdamW,
            learning_rate,
            warmup,
            final_share: 0.05,
            weight_decay: 0.1,
            clip: 1.0,
            budget_tokens,
        };
        Preset { model, method: Method::StreamingDiLoCo(method), training }
    }
}

/// What all presets of Streaming DiLoCo have in common.
fn streaming(fragments: u16, period: u32, eta: f32) -> StreamingDiLoCo {
    StreamingDiLoCo {
        fragments,
        period,
        tau: 1,
        alpha: 0.5,
        eta,
        mu: 0.9,
        codec: Codec::E3M0,
        feedback: None,
        max_overrun: Overrun::Slot,
    }
}

impl Training {
    /// Adapts AdamW's hyperparameters for use with Muon. With Muon handling the matrices, AdamW
    /// tolerates a higher learning rate and a shorter warm-up.
    #[must_use]
    pub fn for_muon(&self) -> Training {
        Training {
            optimizer: Optimizer::Muon { learning_rate: 0.017 },
            learning_rate: 4.0 * self.learning_rate,
            warmup: 0.04,
            weight_decay: 1.5 * self.weight_decay,
            ..*self
        }
    }
}

impl Preset {
    /// Switches to another method, with the best known hyperparameters for the model.
    #[must_use]
    pub fn with_method(mut self, name: MethodName) -> Preset {
        match name {
            MethodName::StreamingDiLoCo => {}
            MethodName::SparseLoCo => self.with_top_k(),
            MethodName::Co2 => {
                let (period, codec) = (self.method.period(), self.method.codec().unwrap_or(Codec::E3M0));
                let (eta, beta, phi, penalty) = (1.0, 0.2, 1.0, true);
                self.method = Method::Co2(Co2 { period, eta, beta, phi, penalty, codec });
            }
            MethodName::TernLoCo | MethodName::TernLoCoThin => self.with_ternary(name),
            MethodName::Spsa => self.with_bytes(Estimator::Spsa),
            MethodName::Fzoo => self.with_bytes(Estimator::Fzoo),
            MethodName::Ef21 => {
                let gamma = match self.training.optimizer {
                    _ if self.model.is_of_texts() => TEXT_GAMMA,
                    // This is the preset for standardized tables.
                    Optimizer::AdamW | Optimizer::FedProx { .. } => ROW_GAMMA,
                    Optimizer::Sgd | Optimizer::Muon { .. } => TABLE_GAMMA,
                };
                let (batches, members, codec) = (8, Ef21::MEMBERS, Ef21::CODEC);
                self.method = Method::Ef21(Ef21 { batches, gamma, eta: 1.0, members, codec });
                // The engine takes no steps of its own, so that an optimizer's moments would be of no use.
                self.training.optimizer = Optimizer::Sgd;
            }
            MethodName::FedCompass => {
                self.method = Method::FedCompass(FedCompass::of(MOST_STEPS, Codec::F32));
            }
            MethodName::FedAvg => {
                self.method = Method::StreamingDiLoCo(StreamingDiLoCo {
                    tau: 0,
                    alpha: 0.0,
                    eta: 1.0,
                    mu: 0.0,
                    codec: Codec::F32,
                    max_overrun: Overrun::Strict,
                    ..streaming(1, MOST_STEPS, 1.0)
                });
            }
            MethodName::MuLoCo => {
                self.method.set_codec(Codec::Statistical);
                // Muon is for matrices in the middle of a network; small models have hardly any.
                if self.model.is_of_texts() {
                    self.training.optimizer = Optimizer::Muon { learning_rate: MUON_RATE };
                }
            }
        }
        self
    }

    /// Switches to another optimizer and, for tabular models, to hyperparameters that suit it.
    #[must_use]
    pub fn with_optimizer(mut self, optimizer: Optimizer) -> Preset {
        if !self.model.is_of_texts() {
            let usual = match optimizer {
                Optimizer::Sgd => Manifest::preset_of_tables(self.model),
                _ => Manifest::preset_of_rows(self.model),
            };
            let Training { batch, budget_tokens, .. } = self.training;
            self.training = Training { batch, budget_tokens, ..usual.training };
        }
        self.training.optimizer = optimizer;
        self
    }

    /// Language models get TernLoCo's inner optimizer, with an outer step that suits it. Tables keep the
    /// paper's values.
    fn with_top_k(&mut self) {
        let (eta, beta) = if self.model.is_of_texts() { (1.6, 0.7) } else { (1.0, 0.95) };
        let (period, codec) = (self.method.period(), SparseLoCo::CODEC);
        self.method = Method::SparseLoCo(SparseLoCo { period, eta, beta, codec });
        if self.model.is_of_texts() {
            self.training = self.training.for_muon();
        }
    }

    /// With fewer bits the residual is larger, and a peer may keep less of it in its parameters.
    fn with_ternary(&mut self, name: MethodName) {
        let (period, bytes, eta, gamma, beta) = match name {
            MethodName::TernLoCoThin => (self.method.period(), 116, 1.6, 0.4, 0.5),
            _ => (self.method.period().div_ceil(3), 336, 1.5, 0.55, 0.35),
        };
        // Exchanges already overlap with training, so fragments only bound the memory that one exchange
        // takes.
        let most = u64::from(self.method.fragments()).min(period.into());
        let fragments = self.model.parameters().div_ceil(1 << 25).min(most) as u16;
        let codec = Codec::Ternary(Ternary { bytes });
        self.method = Method::TernLoCo(TernLoCo { fragments, period, eta, gamma, beta, codec, overrun: 3 });
        if self.model.is_of_texts() {
            self.training = self.training.for_muon();
        }
    }

    /// Eight samples per step and member.
    fn with_bytes(&mut self, estimator: Estimator) {
        let texts = self.model.is_of_texts();
        let rate = match (estimator, texts) {
            // Measured for `gpt:tiny` (834,304 parameters). The stable learning rate falls with the
            // trace of the Hessian.
            (Estimator::Spsa | Estimator::Fzoo, true) => 834.0 / self.model.parameters() as f32,
            (Estimator::Spsa, _) => 8e-3,
            (Estimator::Fzoo, _) => 2.4e-2,
        };
        // A small model's steps take milliseconds, so longer batches spread the cost of a certificate
        // over more samples.
        let batch_steps = if texts { 64 } else { 128 };
        self.method = Method::OneByte(OneByte { batch_steps, ..OneByte::of(estimator, rate) });
        if !texts {
            (self.training.batch, self.training.budget_tokens) = (64, 512_000);
        }
    }

    /// A manifest with this model, method and training, and the general defaults in everything else:
    /// anyone may join, nothing is clipped, it has no name, no end, and its seed and genesis are zero.
    #[must_use]
    pub fn manifest(self, committee: Committee, data: Data) -> Manifest {
        let max_contributors = text::max_contributors().min(self.method.most_contributors());
        let manifest = Manifest { max_contributors, ..Manifest::with_defaults(self, committee, data) };
        Manifest { rules: manifest.needed_rules(), max_lag: manifest.usual_max_lag(), ..manifest }
    }
}
