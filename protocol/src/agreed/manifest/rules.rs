//! The versions of the rules, and which of them a configuration may have. `features.rs` says what they do.

use super::check::need;
use super::{Extensions, Manifest, ManifestError, Optimizer, Origin, Schema};
use crate::method::Method;
use crate::method::codec::Codec;
use crate::model::{Family, Model, RopeScaling};

/// The version of the state transition rules that every release supports.
pub const RULES: u32 = 4;
/// [`RULES`] with table schemas, federated methods, pretrained models and closed sessions.
pub const TABLE_RULES: u32 = 5;
/// [`TABLE_RULES`] with the encoded mean, external models and stricter checks against dishonest members.
pub const STRICT_RULES: u32 = 6;
/// [`STRICT_RULES`] for any configuration, with lists of extensions in the manifest and the control page. These are the newest
/// rules, since further features are extensions.
pub const EXTENSIBLE_RULES: u32 = 7;

impl Manifest {
    /// The lowest rules that a new session with this configuration gets.
    pub fn needed_rules(&self) -> u32 {
        let is_strict = self.is_masked() || self.features().quantized_base;
        self.oldest_rules().0.max(if is_strict { STRICT_RULES } else { RULES })
    }

    /// Moves a new manifest to the `requested` rules, or else to the newest. Call it before computing the genesis digest,
    /// which depends on the rules.
    ///
    /// The manifest must have the lowest rules that suit the session and its prepared dataset, and never goes below them. A
    /// table that was read under rules 5 stays there, because later rules split it differently.
    #[doc(hidden)]
    pub fn with_rules(mut self, requested: Option<u32>) -> Result<Manifest, ManifestError> {
        if self.data.schema().is_some() && !self.features().hashed_split {
            let rules = requested.unwrap_or(TABLE_RULES);
            need(rules == TABLE_RULES, "rules", rules, "5, because the table was split under those rules")?;
            return Ok(Manifest { rules, ..self });
        }
        let rules = requested.unwrap_or(EXTENSIBLE_RULES);
        check_known(rules)?;
        self.rules = self.rules.min(STRICT_RULES).max(self.needed_rules());
        need(rules >= self.rules, "rules", rules, self.reason_for_rules())?;
        self.rules = rules;
        self.check_rules().map(|()| self)
    }

    /// Why a new session cannot have lower rules than its own.
    fn reason_for_rules(&self) -> &'static str {
        let ((oldest, reason), features) = (self.oldest_rules(), self.features());
        match self.rules {
            rules if rules == oldest => reason,
            TABLE_RULES => "5 or higher for a session with private data or for members only",
            _ if features.round_keys => "6 or higher with secure aggregation",
            _ if features.quantized_base => "6 or higher with a quantized base model",
            _ if features.hashed_split => "6 or higher for a new session on a table",
            _ if features.spot_checks => {
                "6 or higher for an open session, whose contributions are spot-checked"
            }
            _ => "6 or higher with a dataset that may be stored as tokens",
        }
    }

    /// The lowest rules under which this configuration is valid, and the requirement in words.
    fn oldest_rules(&self) -> (u32, &'static str) {
        let schema = self.data.schema();
        let scaling = self.model.language().and_then(|language| match language.family {
            Family::Decoder(shape) => shape.rope.scaling,
            Family::Gpt(_) => None,
        });
        let extensible = [
            (
                !matches!(scaling, None | Some(RopeScaling::Linear { .. } | RopeScaling::Llama3 { .. })),
                "7 with partial rotation, YaRN or LongRoPE",
            ),
            (self.extensions() != Extensions::default(), "7 with extensions"),
            (schema.is_some_and(Schema::has_bins), "7 with binned columns"),
            (
                matches!(&self.method, Method::TernLoCo(method) if method.overrun > 8),
                "7 with an overrun above 8",
            ),
        ];
        let strict = [
            (
                matches!(self.model, Model::TokenRows(_)),
                "6 or higher when token rows are trained beside LoRA adapters",
            ),
            (self.model.is_external(), "6 or higher with an external model"),
            (self.data.sheet().is_some(), "6 or higher with a named sheet"),
            (schema.is_some_and(Schema::has_columns_without_inputs), "6 or higher with a group column"),
            (self.origin.is_large(), "6 or higher with more than 8000 initial pages"),
            (self.combine.encoding().is_some(), "6 or higher with an encoded mean"),
        ];
        let table = [
            (schema.is_some() || matches!(self.model, Model::Dense(_)), "5 or higher with a table schema"),
            (self.method.is_asynchronous(), "5 or higher with fedcompass"),
            (self.is_masked(), "5 or higher with secure aggregation"),
            (matches!(self.training.optimizer, Optimizer::FedProx { .. }), "5 or higher with fedprox"),
            (self.combine.follows().is_some(), "5 or higher with fedhyper"),
            (
                matches!(self.origin.plain(), Origin::Model(_)) || matches!(self.model, Model::Language(_)),
                "5 or higher with a model that brings its own settings",
            ),
            (matches!(self.method, Method::TernLoCo(_)), "5 or higher with tern-loco"),
            (matches!(self.method.codec(), Some(Codec::Ternary(_))), "5 or higher with the ternary codec"),
        ];
        [(EXTENSIBLE_RULES, &extensible[..]), (STRICT_RULES, &strict), (TABLE_RULES, &table)]
            .into_iter()
            .find_map(|(rules, uses)| {
                uses.iter().find(|(is_used, _)| *is_used).map(|(_, reason)| (rules, *reason))
            })
            .unwrap_or((RULES, "4 or higher"))
    }

    pub(super) fn check_rules(&self) -> Result<(), ManifestError> {
        check_known(self.rules)?;
        let (oldest, reason) = self.oldest_rules();
        need(self.rules >= oldest, "rules", self.rules, reason)?;
        // Earlier releases accept a higher number than the oldest only for the sessions that it changes.
        let is_changed = self.data.is_private()
            || self.is_for_members()
            || self.rules == STRICT_RULES
                && (self.model.is_of_texts()
                    || self.averages_unknown_members()
                    || self.data.schema().is_some());
        let allowed = match oldest {
            RULES => "4 or 7, because earlier releases refuse this number for such a session",
            _ => "5 or 7, because earlier releases refuse this number for such a session",
        };
        need(
            self.rules == oldest || self.rules == EXTENSIBLE_RULES || is_changed,
            "rules",
            self.rules,
            allowed,
        )
    }
}

fn check_known(rules: u32) -> Result<(), ManifestError> {
    need(
        (RULES..=EXTENSIBLE_RULES).contains(&rules),
        "rules",
        rules,
        "4 to 7: this release supports no others",
    )
}
