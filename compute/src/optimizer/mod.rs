//! The inner optimizers: AdamW, Muon and SGD.

mod adamw;
pub(crate) mod muon;
mod sgd;

pub use adamw::AdamW;
pub(crate) use adamw::{Coefficients, Decay, Moments};
pub use muon::Muon;
pub use sgd::Sgd;
pub(crate) use sgd::{SgdStep, descend};

/// An optimizer with its hyperparameters.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Optimizer {
    /// AdamW for everything.
    AdamW(AdamW),
    /// Muon for the matrices of a language model's blocks, and AdamW for the rest. Muon uses AdamW's weight decay at
    /// its own learning rate.
    Muon {
        /// The matrices' optimizer.
        muon: Muon,
        /// The optimizer of all other tensors.
        adamw: AdamW,
    },
    /// Gradient descent for everything.
    Sgd(Sgd),
    /// No optimizer: the engine runs only forward passes, and the caller updates the parameters.
    None,
}

impl Optimizer {
    /// Muon, where there is one.
    #[must_use]
    pub(crate) fn muon(&self) -> Option<&Muon> {
        if let Optimizer::Muon { muon, .. } = self { Some(muon) } else { None }
    }

    /// Whether it keeps two moments of every parameter.
    pub(crate) fn has_moments(&self) -> bool {
        matches!(self, Optimizer::AdamW(_) | Optimizer::Muon { .. })
    }
}

impl Default for Optimizer {
    fn default() -> Optimizer {
        Optimizer::AdamW(AdamW::default())
    }
}
