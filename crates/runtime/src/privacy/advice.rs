//! Whether a message may advise the best state. It is chosen by losses without noise, so no epsilon covers that choice.

use driftless_protocol::agreed::manifest::Manifest;

use super::Ledger;
use crate::store::SessionFolder;

/// What this site knows about its own differential privacy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnNoise {
    Absent,
    /// A script with private data may add noise itself.
    Unknown,
    Budget,
}

impl OwnNoise {
    /// A ledger that cannot be read counts as a budget.
    pub fn of(folder: &SessionFolder, manifest: &Manifest) -> OwnNoise {
        OwnNoise::new(!matches!(Ledger::open(folder), Ok(None)), manifest)
    }

    pub(crate) fn new(has_budget: bool, manifest: &Manifest) -> OwnNoise {
        match has_budget {
            true => OwnNoise::Budget,
            false if manifest.data.is_private() && manifest.model.is_external() => OwnNoise::Unknown,
            false => OwnNoise::Absent,
        }
    }

    /// A sentence that advises the best state, or what this site is told instead.
    pub fn advise(self, advice: &str) -> String {
        match self {
            OwnNoise::Absent => advice.into(),
            OwnNoise::Unknown => format!("{advice}. Do not do that if a script adds noise, as with Opacus, because its epsilon would not cover the choice"),
            OwnNoise::Budget => "This site's losses have no noise, so its privacy budget covers no decision that is based on them".into(),
        }
    }
}
