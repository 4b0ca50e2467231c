//! The manifest: everything that the peers of a session agree on before it starts.
//!
//! A person writes it as TOML. It travels as canonical bincode, and is named by the BLAKE3 hash of that
//! (the session id). Every constructor ([`Manifest::from_toml`], [`SignedManifest::from_bytes`],
//! [`SignedManifest::seal`]) checks every bound, so the rest of the core never meets an invalid one.
//!
//! | file | contents |
//! |---|---|
//! | `fields.rs` | the fields |
//! | `extensions.rs` | the bounds of the fields that need rules 7 |
//! | `rules.rs` | the versions of the rules, and which a configuration may have |
//! | `features.rs` | what a session does under its rules |
//! | `encoding.rs` | the stored layouts, in binary and in TOML |
//! | `data.rs` | the dataset, and which peers hold it |
//! | `check.rs` | validation |
//! | `external.rs` | validation for a model that another program trains |
//! | `origin.rs` | the source of the genesis state: a seed, a model or a parent session |
//! | `text.rs` | the TOML form and its error messages |
//! | `signed.rs` | the creator's signature; the form on disk and on the wire |
//! | `preset.rs` | the defaults of the named models |
//! | `schema.rs` | the schema of tabular data |

mod check;
mod data;
mod drift;
mod encoding;
mod extensions;
mod external;
mod fast_rounds;
mod features;
mod fields;
mod held_out;
mod masked;
mod origin;
mod planned_link;
mod preset;
mod recipe;
mod rules;
mod schema;
mod signed;
#[cfg(test)]
mod tests;
pub mod text;
mod timed_rounds;

pub use data::{Data, DataFile, Held};

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::committee::{Committee, CommitteeError};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::quantity::field;
use crate::basics::time::Span;
use crate::basics::wire::{self, WireError};
use crate::method::codec::Codec;
use crate::method::{Combine, MethodNumberError, Rules};
use crate::model::ModelError;
use crate::model::layout::Layout;

pub use fast_rounds::FastRounds;
pub use features::Features;
pub use fields::Manifest;
pub use held_out::HeldOut;
pub use origin::{Accompanied, Origin, Parent};
pub use planned_link::PlannedLink;
pub use preset::Preset;
pub use recipe::Recipe;
pub use rules::{EXTENSIBLE_RULES, RULES, STRICT_RULES, TABLE_RULES};
pub use schema::{Bins, Column, Gaps, Kind, Label, Rows, Scale, Schema, SiteSettings, Target, Weight};
pub use signed::SignedManifest;
pub use timed_rounds::TimedRounds;

/// The inner optimizer.
#[derive(Clone, Copy, PartialEq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Optimizer {
    /// AdamW for everything.
    #[default]
    #[serde(rename = "adamw")]
    AdamW,
    /// Muon for the matrices of the blocks, AdamW for everything else.
    Muon {
        /// Muon's peak learning rate; it rises and falls with AdamW's.
        learning_rate: f32,
    },
    /// Gradient descent at the training's learning rate, with its weight decay and clip.
    Sgd,
    /// AdamW with FedProx's proximal term, which pulls each step towards the parameters at the start of
    /// the round.
    #[serde(rename = "fedprox")]
    FedProx {
        /// The strength of the proximal term, per unit of learning rate.
        mu: f32,
    },
}

/// How each peer trains between slots. None of it touches replicated state.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Training {
    /// The batch size of an inner step.
    pub batch: u32,
    /// The inner optimizer.
    #[serde(default)]
    pub optimizer: Optimizer,
    /// The peak learning rate of AdamW or gradient descent.
    pub learning_rate: f32,
    /// The fraction of the token budget used for learning rate warm-up.
    #[serde(default = "text::five_percent")]
    pub warmup: f32,
    /// The final learning rate of the cosine schedule, as a fraction of the peak.
    #[serde(default = "text::five_percent")]
    pub final_share: f32,
    /// Weight decay, per unit of learning rate.
    #[serde(default = "text::weight_decay")]
    pub weight_decay: f32,
    /// The gradient clipping norm.
    #[serde(default = "text::gradient_clip")]
    pub clip: f32,
    /// The number of counted tokens at which the learning rate schedule ends.
    #[serde(deserialize_with = "field::count")]
    pub budget_tokens: u64,
}

/// How many steps a peer takes per slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Pacing {
    /// Every peer takes the method's H steps.
    #[default]
    Uniform,
    /// As many as fit into the slot's time at the peer's certified speed.
    Proportional {
        /// Time that a slot should take.
        #[serde(with = "text::span")]
        slot_time: Span,
        /// The fewest steps.
        minimum: u32,
        /// The most steps.
        maximum: u32,
    },
    /// Every peer takes the method's H steps, but stragglers are not waited for: a slot closes soon
    /// after enough peers have contributed (Douillard et al. 2026, arXiv 2604.21428).
    Decoupled {
        /// The percentage of the selected peers that is enough.
        quorum_percent: u8,
    },
}

impl Pacing {
    /// Decoupled pacing that waits for half of the selected peers.
    pub const DECOUPLED: Pacing = Pacing::Decoupled { quorum_percent: 50 };

    /// The default lease lifetime in slots. It is longer if stragglers contribute rarely.
    pub fn max_lag(self) -> u32 {
        match self {
            Pacing::Uniform | Pacing::Proportional { .. } => 4,
            Pacing::Decoupled { .. } => 16,
        }
    }
}

/// Which peers may become members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Admission {
    /// Anyone.
    Open,
    /// Any peer with an invitation from the issuer.
    Invitation {
        /// The key that signs invitations.
        issuer: PeerKey,
    },
}

/// Between which bounds voters estimate a slot's deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeadlineBounds {
    /// The shortest.
    #[serde(with = "text::span")]
    pub minimum: Span,
    /// The longest.
    #[serde(with = "text::span")]
    pub maximum: Span,
}

impl Default for DeadlineBounds {
    fn default() -> DeadlineBounds {
        DeadlineBounds { minimum: Span::seconds(2), maximum: Span::seconds(600) }
    }
}

/// Why a manifest was refused.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ManifestError {
    /// The bytes do not start like a manifest.
    #[error("manifest: the file is not a Driftless manifest")]
    NotAManifest,
    /// A manifest of another format version.
    #[error("manifest: it has format version {found}, which this release cannot read: update Driftless")]
    Version {
        /// Its version.
        found: u8,
    },
    /// Too long, truncated, or malformed.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The creator's signature is invalid.
    #[error("manifest: the creator's signature is invalid")]
    Signature,
    /// A manifest, but of another session.
    #[error("manifest: it belongs to session {}, not to session {}", found.short(), wanted.short())]
    Session {
        /// The session wanted.
        wanted: Hash,
        /// The session it belongs to.
        found: Hash,
    },
    /// The TOML text is wrong.
    #[error("manifest: {0}")]
    Toml(String),
    /// A field is outside its bounds.
    #[error("manifest: {field} is {found}, but it must be {allowed}")]
    Field {
        /// Which field.
        field: &'static str,
        /// Its value.
        found: String,
        /// The allowed values.
        allowed: &'static str,
    },
    /// The model is wrong.
    #[error("manifest: model: {0}")]
    Model(#[from] ModelError),
    /// The method is wrong.
    #[error("manifest: method: {0}")]
    Method(#[from] MethodNumberError),
    /// The committee is wrong.
    #[error("manifest: committee: {0}")]
    Committee(#[from] CommitteeError),
}

impl Manifest {
    /// The most bytes of a manifest, as TOML or signed, unless its origin has more than 8,000 pages.
    pub const MAX_BYTES: usize = 256 << 10;
    /// The most bytes of any signed manifest.
    pub const MAX_SIGNED_BYTES: usize = Manifest::MAX_BYTES + 32 * origin::MAX_PAGES;

    /// The most bytes of this manifest when it is signed.
    fn max_signed_bytes(&self) -> usize {
        Manifest::MAX_BYTES + if self.origin.is_large() { 32 * self.origin.pages().len() } else { 0 }
    }

    /// The canonical bytes: what is signed and hashed.
    pub fn canonical_bytes(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// The session id.
    pub fn id(&self) -> Hash {
        Hash::of(&self.canonical_bytes())
    }

    /// The most inner steps between two contributions to a stream.
    pub fn largest_steps(&self) -> u32 {
        match self.pacing {
            Pacing::Uniform | Pacing::Decoupled { .. } => self.method.period(),
            Pacing::Proportional { maximum, .. } => maximum,
        }
    }

    /// The default lease lifetime in slots. It is long if a lease covers several slots, or if a peer
    /// keeps its work until it is selected again.
    pub fn usual_max_lag(&self) -> u32 {
        if self.method.trains_on() || self.features().timed_rounds.is_some() {
            64
        } else {
            self.pacing.max_lag()
        }
    }

    /// The slots whose exchanges may be under way at a time. With an encoded mean, one is uploaded while one is decided and
    /// one's result spreads. Without `full_work`, that may delay none by more than a quarter of the period. Small updates mostly
    /// wait for round trips, so all fragments share those.
    pub(crate) fn overlapping_slots(&self) -> usize {
        let has_only_statistics_besides =
            self.method.fragments() == 2 && self.statistics_fragment().is_some();
        if self.has_small_updates() || self.counts_full_work() && has_only_statistics_besides {
            return self.method.fragments().into();
        }
        let most = if self.combine.encoding().is_some() { 3 } else { 1 };
        usize::from(self.method.fragments() / if self.counts_full_work() { 1 } else { 4 }).clamp(1, most)
    }

    /// Whether each of this many `selected` members pushes its update to all others, and announces it at the same time. That halves
    /// the round trips of an exchange, for the same bytes.
    pub(crate) fn pushes_to_all(&self, selected: usize) -> bool {
        const MAX_RECEIVERS: usize = 32;
        self.has_small_updates() && selected <= MAX_RECEIVERS && !self.averages_unknown_members()
    }

    /// Whether a session with `full_work` takes the exact mean of updates for which round trips matter as much as bandwidth. At
    /// the usual minimum bandwidth, those have up to 1 MB.
    fn has_small_updates(&self) -> bool {
        const SECONDS: u64 = 8;
        let values = || self.model.parameters() / u64::from(self.method.fragments().max(1));
        self.counts_full_work()
            && self.combine == Combine::Mean
            && self.method.usual_bytes(values() as usize)
                <= self.slowest_link.min(Manifest::USUAL_SLOWEST_LINK) * SECONDS
    }

    /// Whether the session uses secure aggregation.
    pub(crate) fn is_masked(&self) -> bool {
        self.method.codec() == Some(Codec::Masked)
    }

    /// Whether the session should be closed to non-members. Updates leak information about private data,
    /// and peers that trust a sole voter or named voters also trust only the members that those admit. An external
    /// model needs the invitations of a closed session for its group sizes.
    pub fn is_for_members(&self) -> bool {
        let elected = matches!(self.committee, Committee::Elected { .. });
        self.admission != Admission::Open && (self.data.is_private() || !elected || self.model.is_external())
    }

    /// Whether any key may contribute to a clipped mean. From [`STRICT_RULES`] on, contributions to such a session are
    /// clipped by chunk and spot-checked.
    pub fn averages_unknown_members(&self) -> bool {
        let is_mean = matches!(self.combine, Combine::Mean | Combine::EncodedMean(_));
        self.admission == Admission::Open
            && self.clip.is_some()
            && is_mean
            && self.method.averaged_codec().is_some()
    }

    /// How contributions in a codec are aggregated.
    pub(crate) fn aggregation(&self, codec: Codec) -> Rules {
        Rules { codec, combine: self.combine, clip: self.clip, max_lag: self.max_lag }
    }

    /// Replicated arrays of each fragment; the first is the outer parameters.
    pub fn arrays(&self) -> usize {
        // The other methods reuse the array of the outer momentum.
        let rounds = self.method.is_asynchronous() && self.combine.follows().is_some();
        self.method.arrays() + usize::from(rounds)
    }

    /// The partition of the model into fragments.
    pub fn layout(&self) -> Layout {
        match self.statistics_fragment() {
            Some((others, values)) => Layout::with_tail(&self.model.tensors(), others, values),
            None => Layout::new(&self.model.tensors(), usize::from(self.method.fragments())),
        }
    }
}
