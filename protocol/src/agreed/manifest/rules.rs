//! The versions of the rules, and which of them a configuration may have. `features.rs` says what they do.

use super::check::need;
use super::{Manifest, ManifestError, Optimizer, Origin, Schema};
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
    /// The lowest rules under which this configuration works. Scenarios use them to simulate the sessions of earlier releases.
    pub fn needed_rules(&self) -> u32 {
        // The manifest has only the file's length, and every other format takes at least 16 bits per parameter.
        let base = self.origin.base().zip(self.model.language());
        let is_quantized = base.is_some_and(|(file, model)| file.length / 2 < model.family.parameters());
        self.oldest_rules().0.max(if self.is_masked() || is_quantized { STRICT_RULES } else { RULES })
    }

    /// Gives a new session the current rules, before its genesis digest is computed. A table keeps the way in which it was read.
    #[must_use]
    pub fn with_current_rules(self) -> Manifest {
        let old_table_reading = self.data.schema().is_some() && !self.features().normalized_cells;
        Manifest { rules: EXTENSIBLE_RULES, old_table_reading, ..self }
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
            (self.has_extensions(), "7 with extensions"),
            (matches!(self.model, Model::Ensemble(_)), "7 with an ensemble"),
            (self.method.is_exact(), "7 with newton"),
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
                matches!(self.origin, Origin::Model(_)) || matches!(self.model, Model::Language(_)),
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
        let is_known = (RULES..=EXTENSIBLE_RULES).contains(&self.rules);
        need(is_known, "rules", self.rules, "4 to 7: this release supports no others")?;
        let (oldest, reason) = self.oldest_rules();
        need(self.rules >= oldest, "rules", self.rules, reason)
    }
}
