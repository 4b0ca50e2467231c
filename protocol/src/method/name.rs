//! The method names that users choose from, and their properties.

use std::fmt;
use std::str::FromStr;

use crate::model::Model;

/// A method that a session's creator can choose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MethodName {
    /// Streaming DiLoCo.
    StreamingDiLoCo,
    /// SparseLoCo.
    SparseLoCo,
    /// MuLoCo: Streaming DiLoCo with Muon as the inner optimizer and 2-bit updates.
    MuLoCo,
    /// CO2.
    Co2,
    /// One byte per sample, with two-sided finite differences.
    Spsa,
    /// One byte per sample, with one-sided differences normalized by their standard deviation.
    Fzoo,
    /// EF21.
    Ef21,
    /// FedCompass.
    FedCompass,
    /// FedAvg: synchronous rounds with equal steps, averaged.
    FedAvg,
    /// TernLoCo with MuLoCo's bytes, spent on three times as many exchanges.
    TernLoCo,
    /// TernLoCo with an eighth of those bytes, for slow links.
    TernLoCoThin,
}

/// An unknown method name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("unknown method {found:?}: use one of {}", MethodName::ALL.map(|name| name.as_str()).join(", "))]
pub struct UnknownMethod {
    found: String,
}

impl MethodName {
    /// All of them.
    pub const ALL: [MethodName; 11] = [
        MethodName::StreamingDiLoCo,
        MethodName::SparseLoCo,
        MethodName::MuLoCo,
        MethodName::Co2,
        MethodName::Ef21,
        MethodName::Spsa,
        MethodName::Fzoo,
        MethodName::FedCompass,
        MethodName::FedAvg,
        MethodName::TernLoCo,
        MethodName::TernLoCoThin,
    ];

    /// The general default. It works with every model, dense codec and aggregation rule, and with
    /// differential privacy.
    pub const DEFAULT: MethodName = MethodName::MuLoCo;

    /// The default if no such option is requested: TernLoCo for language models with the presets of
    /// gpt:tiny and gpt:small, on which it was measured.
    pub fn best_for(model: &Model) -> MethodName {
        let measured = model.is_of_texts() && model.parameters() < 50_000_000;
        if measured { MethodName::TernLoCo } else { MethodName::DEFAULT }
    }

    /// Whether it is only for fine-tuning. One-byte gradients carry too little information to train from
    /// scratch.
    pub const fn is_fine_tuning(self) -> bool {
        matches!(self, MethodName::Spsa | MethodName::Fzoo)
    }

    /// Whether a coordinator assigns the members' steps. Such a method is for federated sites and is not
    /// compared with the others.
    pub const fn is_federated(self) -> bool {
        matches!(self, MethodName::FedCompass)
    }

    /// Whether it is meant for sites that each have their own data.
    pub const fn is_for_sites(self) -> bool {
        matches!(self, MethodName::FedCompass | MethodName::FedAvg)
    }

    /// The methods that any session may use.
    pub fn general() -> impl Iterator<Item = MethodName> {
        MethodName::ALL.into_iter().filter(|name| !name.is_for_sites())
    }

    /// The name.
    pub const fn as_str(self) -> &'static str {
        match self {
            MethodName::StreamingDiLoCo => "streaming-diloco",
            MethodName::SparseLoCo => "sparse-loco",
            MethodName::MuLoCo => "muloco",
            MethodName::Co2 => "co2",
            MethodName::Spsa => "spsa",
            MethodName::Fzoo => "fzoo",
            MethodName::Ef21 => "ef21",
            MethodName::FedCompass => "fedcompass",
            MethodName::FedAvg => "fedavg",
            MethodName::TernLoCo => "tern-loco",
            MethodName::TernLoCoThin => "tern-loco-thin",
        }
    }
}

impl fmt::Display for MethodName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for MethodName {
    type Err = UnknownMethod;

    fn from_str(text: &str) -> Result<MethodName, UnknownMethod> {
        let named = MethodName::ALL.into_iter().find(|name| name.as_str() == text);
        named.ok_or_else(|| UnknownMethod { found: text.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        for name in MethodName::ALL {
            assert_eq!(name.to_string().parse(), Ok(name));
        }
        let error = "gossip".parse::<MethodName>().unwrap_err().to_string();
        assert!(
            error.ends_with(
                "use one of streaming-diloco, sparse-loco, muloco, co2, ef21, spsa, fzoo, fedcompass, fedavg, tern-loco, \
                 tern-loco-thin"
            ),
            "{error}"
        );
    }
}
