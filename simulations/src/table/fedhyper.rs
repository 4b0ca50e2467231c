//! Compares FedHyper's adaptive learning rates on handwritten digits with five clients.
//!
//! It runs rounds of 20 local steps with a plain mean, against an independent implementation, and
//! FedCompass with a server learning rate that follows the hypergradient.

use driftless_protocol::method::fedcompass::LeastSteps;
use driftless_protocol::method::fedhyper::{OwnRate, Rate, Signal};

use crate::federated::digits::{CLIENTS, Digits, Parts, Steps};
use crate::federated::race::{Race, Schedulers, Speeds};

/// Rounds of a run, and local steps of each.
const ROUNDS: usize = 60;
const STEPS: u32 = 20;
/// Virtual seconds of FedCompass.
const SECONDS: f64 = 300.0;

/// Which learning rates adapt, and to which signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// None, the server's (G), the clients' by the server (SL), the clients' own (CL), in rounds.
    Rounds {
        /// G.
        global: Option<Signal>,
        /// SL.
        local: Option<Signal>,
        /// CL.
        own: Option<Signal>,
    },
    /// FedCompass, with G or without.
    Compass {
        /// Whether the server's learning rate adapts.
        hyper: bool,
    },
}

/// A rule at a learning rate.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// Its name, as `--rows` takes it.
    pub name: &'static str,
    /// Which learning rates adapt, and to which signal.
    kind: Kind,
    /// Learning rates at first, each with the reference's accuracy.
    pub reference: &'static [(f64, f64)],
}

const PLAIN: Kind = rounds(None, None, None);
const PRODUCT: Option<Signal> = Some(Signal::Product);
const COSINE: Option<Signal> = Some(Signal::Cosine);

const fn rounds(global: Option<Signal>, local: Option<Signal>, own: Option<Signal>) -> Kind {
    Kind::Rounds { global, local, own }
}

macro_rules! rates {
    ($a:expr, $b:expr, $c:expr, $d:expr) => {
        &[(0.003, $a), (0.01, $b), (0.1, $c), (1.0, $d)]
    };
}

/// The rows.
pub const ROWS: [Row; 10] = [
    Row { name: "constant", kind: PLAIN, reference: rates!(0.718, 0.914, 0.969, 0.979) },
    Row { name: "g-raw", kind: rounds(PRODUCT, None, None), reference: rates!(0.729, 0.922, 0.975, 0.095) },
    Row { name: "g-cos", kind: rounds(COSINE, None, None), reference: rates!(0.922, 0.947, 0.974, 0.981) },
    Row { name: "sl-raw", kind: rounds(None, PRODUCT, None), reference: rates!(0.730, 0.923, 0.983, 0.101) },
    Row { name: "sl-cos", kind: rounds(None, COSINE, None), reference: rates!(0.936, 0.959, 0.979, 0.970) },
    Row { name: "cl-raw", kind: rounds(None, None, PRODUCT), reference: rates!(0.718, 0.914, 0.968, 0.984) },
    Row { name: "cl-cos", kind: rounds(None, None, COSINE), reference: rates!(0.809, 0.921, 0.968, 0.984) },
    Row {
        name: "g-cl-cos",
        kind: rounds(COSINE, None, COSINE),
        reference: rates!(0.930, 0.947, 0.975, 0.982),
    },
    Row {
        name: "compass",
        kind: Kind::Compass { hyper: false },
        reference: &[(0.003, 0.796), (0.01, 0.934), (0.1, 0.975)],
    },
    Row {
        name: "compass-g-cos",
        kind: Kind::Compass { hyper: true },
        reference: &[(0.003, 0.937), (0.01, 0.954), (0.1, 0.978)],
    },
];

/// Whether an accuracy is as near to the reference's as is allowed: where little was learned it varies more.
#[must_use]
pub(crate) fn holds(expected: f64, found: f64) -> bool {
    let allowed = if expected < 0.8 {
        0.05
    } else if expected < 0.93 {
        0.03
    } else {
        0.02
    };
    (found - expected).abs() <= allowed
}

impl Row {
    /// The accuracy that comes of a learning rate.
    ///
    /// # Errors
    /// A description of the failure.
    pub fn run(&self, rate: f64, seed: u64) -> Result<f64, String> {
        match self.kind {
            Kind::Compass { hyper } => {
                let (scheduler, speeds) = (Schedulers::FedCompass, Speeds::Normal);
                let least_steps = LeastSteps::Steps(12);
                let race = Race { scheduler, parts: Parts::Dirichlet, speeds, least_steps, rate, hyper };
                Ok(race.run(seed, SECONDS)?.at(SECONDS))
            }
            Kind::Rounds { global, local, own } => averaged([global, local, own], rate, seed),
        }
    }
}

/// Rounds of all clients, whose parameters are averaged; the mean accuracy after the last five.
fn averaged([global, local, own]: [Option<Signal>; 3], first: f64, seed: u64) -> Result<f64, String> {
    const LAST: usize = 5;
    let (mut digits, mut w) = Digits::new(Parts::Dirichlet, seed)?;
    let mut global = global.map(Rate::global);
    let mut local = local.map(|signal| Rate::local(signal, first));
    let mut last: Option<Vec<f32>> = None;
    let mut sum = 0.0;
    for round in 0..ROUNDS {
        let rate = local.as_ref().map_or(first, |rate| rate.value);
        let mut delta = vec![0.0f32; w.len()];
        for client in 0..CLIENTS {
            let steps = match own {
                Some(signal) => Steps::Own(OwnRate::new(signal, rate), last.as_deref()),
                None => Steps::Constant(rate),
            };
            let trained = digits.train(client, &w, STEPS, steps)?;
            let parts = trained.iter().zip(&w);
            delta.iter_mut().zip(parts).for_each(|(sum, (new, old))| *sum += (new - old) / CLIENTS as f32);
        }
        if let Some(rate) = &mut local {
            rate.follow(&delta);
        }
        let alpha = global.as_mut().map_or(1.0, |rate| rate.follow(&delta)) as f32;
        w.iter_mut().zip(&delta).for_each(|(w, delta)| *w += alpha * delta);
        last = Some(delta);
        if round + LAST >= ROUNDS {
            sum += digits.accuracy(&w)?;
        }
    }
    Ok(sum / LAST as f64)
}
