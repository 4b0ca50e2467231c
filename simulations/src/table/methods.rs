//! Compares all methods on one task: `gpt:tiny` on the embedded text, equal tokens, four peers, against
//! an independent PyTorch reference (one seed a row, untuned).
//!
//! Most rows have their paper's inner optimizer. Those named `-muon` and `-inner` have TernLoCo's, so that
//! they differ from it only in what is exchanged and in the outer step.

use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::{Manifest, Optimizer, Training};
use driftless_protocol::basics::time::Time;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Method, MethodName};

use super::Progress;
use super::runs::{self, Outcome};
use crate::fingerprint;
use crate::scenario::Plan;
use crate::setup::Setup;

/// Peers of every session.
pub const PEERS: u32 = 4;
/// Tokens of every run.
pub(crate) const TOKENS: u64 = 1_536_000;
/// How much worse than the reference a row may be, in nats per byte.
pub const ALLOWED: f64 = 0.07;

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Row {
    /// Its name, as `--rows` takes it.
    pub name: &'static str,
    /// What is run.
    pub kind: Kind,
    /// Peak values of the tuned learning rate, the best known first: Muon's if it is used, EF21's gamma,
    /// or else AdamW's.
    pub rates: &'static [f32],
    /// The reference's loss.
    pub reference: Option<f64>,
}

/// What a row runs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    /// One engine with the batch of all peers.
    Synchronous {
        /// With Muon.
        muon: bool,
    },
    /// A session.
    Session {
        /// Its method.
        method: MethodName,
        /// H.
        period: u32,
        /// The encoding, if it is not the method's own.
        codec: Option<Codec>,
        /// Whether to use error feedback, if the method makes it optional.
        feedback: bool,
        /// The hyperparameters that are not the preset's.
        outer: Option<Outer>,
    },
    /// MuLoCo at H 15 with TernLoCo's inner learning rates, to isolate their effect.
    MuLoCoInner,
}

/// Hyperparameters that differ from a method's preset.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Outer(Variation);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Variation {
    /// An outer step of Streaming DiLoCo on all parameters at once.
    Step { eta: f32, mu: f32, alpha: f32 },
    /// SparseLoCo as in its paper: AdamW, an outer learning rate of 1, and a residual that decays by 0.95.
    Paper,
    /// TernLoCo's inner optimizer, for a method whose preset has AdamW.
    Muon,
}

impl Outer {
    /// `adamw` is the model's default inner training.
    fn apply(self, manifest: &mut Manifest, adamw: Training) {
        match (self.0, &mut manifest.method) {
            (Variation::Step { eta, mu, alpha }, Method::StreamingDiLoCo(method)) => {
                (method.eta, method.mu, method.alpha, method.fragments) = (eta, mu, alpha, 1);
            }
            (Variation::Paper, Method::SparseLoCo(method)) => {
                (method.eta, method.beta, manifest.training) = (1.0, 0.95, adamw);
            }
            (Variation::Muon, _) => manifest.training = adamw.for_muon(),
            _ => {}
        }
    }
}

/// The multiples of its outer learning rate that a row is tuned over, its own first. A row without an outer
/// step of this kind has only the first.
pub(crate) fn outer_factors(row: &Row) -> &'static [f32] {
    match row.kind {
        Kind::Synchronous { .. } | Kind::Session { method: MethodName::Ef21, .. } => &[1.0],
        _ => &[1.0, 0.7, 1.4],
    }
}

/// Multiplies a method's outer learning rate.
pub(crate) fn scale_outer_rate(method: &mut Method, factor: f32) {
    match method {
        Method::StreamingDiLoCo(method) => method.eta *= factor,
        Method::SparseLoCo(method) => method.eta *= factor,
        Method::Co2(method) => method.eta *= factor,
        Method::TernLoCo(method) => method.eta *= factor,
        _ => {}
    }
}

const fn varied(method: MethodName, period: u32, variation: Variation) -> Kind {
    Kind::Session { method, period, codec: None, feedback: false, outer: Some(Outer(variation)) }
}

const fn session(method: MethodName, period: u32, codec: Option<Codec>, feedback: bool) -> Kind {
    Kind::Session { method, period, codec, feedback, outer: None }
}

/// MuLoCo at 2 bits with another outer step.
const fn tuned(period: u32, eta: f32, mu: f32, alpha: f32) -> Kind {
    varied(MethodName::MuLoCo, period, Variation::Step { eta, mu, alpha })
}

const ADAMW: &[f32] = &[4e-3, 8e-3, 2e-3];
const MUON: &[f32] = &[0.02, 0.04, 0.01];
const TERN: &[f32] = &[0.017, 0.012, 0.025];
const GAMMA: &[f32] = &[0.1, 0.05, 0.2];

/// The first twenty rows.
pub const ROWS: [Row; 20] = *ALL_ROWS.first_chunk::<20>().unwrap();

/// All rows. New ones go last, because the length of [`ROWS`] is part of its public type.
pub(crate) const ALL_ROWS: [Row; 24] = [
    Row {
        name: "synchronous-adamw",
        kind: Kind::Synchronous { muon: false },
        rates: &[8e-3, 4e-3, 1.6e-2],
        reference: Some(1.84),
    },
    Row {
        name: "synchronous-muon",
        kind: Kind::Synchronous { muon: true },
        rates: MUON,
        reference: Some(1.63),
    },
    Row {
        name: "streaming-h15",
        kind: session(MethodName::StreamingDiLoCo, 15, None, false),
        rates: ADAMW,
        reference: Some(2.00),
    },
    Row {
        name: "sparse-loco-h15",
        kind: varied(MethodName::SparseLoCo, 15, Variation::Paper),
        rates: &[8e-3, 4e-3, 2e-3],
        reference: Some(2.25),
    },
    Row {
        name: "sparse-loco-h30",
        kind: varied(MethodName::SparseLoCo, 30, Variation::Paper),
        rates: ADAMW,
        reference: Some(2.358),
    },
    Row {
        name: "muloco-h15-f32",
        kind: session(MethodName::MuLoCo, 15, Some(Codec::F32), false),
        rates: MUON,
        reference: Some(1.73),
    },
    Row {
        name: "muloco-h15",
        kind: session(MethodName::MuLoCo, 15, None, false),
        rates: MUON,
        reference: Some(1.76),
    },
    Row {
        name: "muloco-h15-feedback",
        kind: session(MethodName::MuLoCo, 15, None, true),
        rates: MUON,
        reference: Some(1.757),
    },
    Row {
        name: "muloco-h15-e3m0",
        kind: session(MethodName::MuLoCo, 15, Some(Codec::E3M0), false),
        rates: MUON,
        reference: None,
    },
    Row {
        name: "muloco-h30",
        kind: session(MethodName::MuLoCo, 30, None, false),
        rates: MUON,
        reference: None,
    },
    Row { name: "muloco-h15-tuned", kind: tuned(15, 1.0, 0.5, 0.25), rates: MUON, reference: None },
    Row { name: "muloco-h5-tuned", kind: tuned(5, 1.0, 0.0, 0.0), rates: MUON, reference: None },
    Row {
        name: "co2-h15-f32",
        kind: session(MethodName::Co2, 15, Some(Codec::F32), false),
        rates: ADAMW,
        reference: Some(2.25),
    },
    Row {
        name: "co2-h15",
        kind: session(MethodName::Co2, 15, None, false),
        rates: ADAMW,
        reference: Some(2.25),
    },
    Row { name: "ef21-h8", kind: session(MethodName::Ef21, 8, None, false), rates: GAMMA, reference: None },
    Row {
        name: "tern-loco-h5",
        kind: session(MethodName::TernLoCo, 5, None, false),
        rates: TERN,
        reference: None,
    },
    Row {
        name: "tern-loco-thin-h15",
        kind: session(MethodName::TernLoCoThin, 15, None, false),
        rates: TERN,
        reference: None,
    },
    Row { name: "muloco-h15-inner", kind: Kind::MuLoCoInner, rates: TERN, reference: None },
    // The presets of a model whose own H is 30, such as gpt:small.
    Row {
        name: "tern-loco-h10",
        kind: session(MethodName::TernLoCo, 10, None, false),
        rates: TERN,
        reference: None,
    },
    Row {
        name: "tern-loco-thin-h30",
        kind: session(MethodName::TernLoCoThin, 30, None, false),
        rates: TERN,
        reference: None,
    },
    // The baselines with TernLoCo's inner optimizer.
    Row {
        name: "sparse-loco-h15-muon",
        kind: session(MethodName::SparseLoCo, 15, None, false),
        rates: TERN,
        reference: None,
    },
    Row {
        name: "streaming-h15-muon",
        kind: varied(MethodName::StreamingDiLoCo, 15, Variation::Muon),
        rates: TERN,
        reference: None,
    },
    Row {
        name: "co2-h15-muon",
        kind: varied(MethodName::Co2, 15, Variation::Muon),
        rates: TERN,
        reference: None,
    },
    Row {
        name: "sparse-loco-h30-muon",
        kind: session(MethodName::SparseLoCo, 30, None, false),
        rates: TERN,
        reference: None,
    },
];

impl Row {
    pub(crate) fn run(&self, setup: Setup, progress: &Progress) -> Result<Outcome, String> {
        let tokens = setup.manifest.training.budget_tokens;
        match self.kind {
            Kind::Synchronous { .. } => runs::one_engine(&setup, tokens, progress),
            _ => runs::session(setup, progress),
        }
    }

    /// The fingerprint of [`Row::run`].
    pub(crate) fn fingerprint(&self, setup: Setup) -> Result<Hash, String> {
        match self.kind {
            Kind::Synchronous { .. } => fingerprint::of_engine(&setup),
            _ => fingerprint::of_session(
                &Plan { setup, commands: Vec::new(), regions: Vec::new() },
                Time(u64::MAX),
            ),
        }
    }

    /// The session, or the one engine as a session's peer.
    ///
    /// # Errors
    /// A description of the failure.
    #[cfg(test)]
    pub(crate) fn setup(&self, tokens: u64, rate: f32, seed: u64) -> Result<Setup, String> {
        self.setup_of("gpt:tiny", tokens, rate, seed)
    }

    pub(crate) fn setup_of(&self, model: &str, tokens: u64, rate: f32, seed: u64) -> Result<Setup, String> {
        let peers = match self.kind {
            Kind::Synchronous { .. } => 1,
            _ => PEERS as usize,
        };
        let mut setup = Setup::real(seed, peers, model, tokens)?;
        match self.kind {
            Kind::MuLoCoInner => {
                let row = Row { kind: session(MethodName::MuLoCo, 15, None, false), ..*self };
                setup = row.setup_of(model, tokens, rate, seed)?;
                setup.manifest.training = setup.manifest.training.for_muon();
            }
            Kind::Synchronous { muon } => {
                setup.manifest.training.batch *= PEERS;
                if muon {
                    setup.manifest.training.optimizer = Optimizer::Muon { learning_rate: rate };
                }
            }
            Kind::Session { method, period, codec, feedback, outer } => {
                let adamw = setup.manifest.training.clone();
                setup.set_method(method);
                let manifest = &mut setup.manifest;
                manifest.method.set_period(period);
                manifest.method.set_strict();
                codec.into_iter().for_each(|codec| manifest.method.set_codec(codec));
                if let (true, Method::StreamingDiLoCo(method)) = (feedback, &mut manifest.method) {
                    method.feedback = Some(1.0);
                }
                if let Some(outer) = outer {
                    outer.apply(manifest, adamw);
                }
            }
        }
        if let Method::Ef21(method) = &mut setup.manifest.method {
            method.gamma = rate;
            return Ok(setup);
        }
        let training = &mut setup.manifest.training;
        match &mut training.optimizer {
            Optimizer::Muon { learning_rate } => *learning_rate = rate,
            Optimizer::AdamW | Optimizer::Sgd | Optimizer::FedProx { .. } => {
                // The learning rates are tuned for gpt:tiny. For another model they are scaled to its
                // own preset.
                training.learning_rate = rate * (training.learning_rate / ADAMW[0]);
            }
        }
        Ok(setup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(name: &str) -> Manifest {
        let row = ALL_ROWS.iter().find(|row| row.name == name).unwrap();
        row.setup(TOKENS, row.rates[0], 1).unwrap().sealed_manifest()
    }

    #[test]
    fn every_baseline_has_a_row_with_the_inner_optimizer_of_tern_loco() {
        for name in ["sparse-loco-h15-muon", "streaming-h15-muon", "co2-h15-muon", "muloco-h15-inner"] {
            assert_eq!(manifest(name).training, manifest("tern-loco-h5").training, "{name}");
        }
    }

    /// A result is found by the hash of its manifest, so a changed preset would orphan it.
    #[test]
    fn the_published_results_belong_to_the_rows_as_they_are() {
        let results = include_str!("../../../docs/assets/methods.jsonl");
        for name in ["sparse-loco-h15", "streaming-h15", "co2-h15", "tern-loco-h5"] {
            assert!(results.contains(&manifest(name).id().to_string()), "{name}");
        }
    }
}
