//! The manifest's extensions: all fields that are added after those of [`Manifest`].
//!
//! Programs build and destructure `Manifest`, so that struct cannot gain a field. In memory the extensions are therefore
//! attached to its `origin`, and [`Manifest::set_origin`] replaces an origin without losing them. On the wire and in TOML
//! they have a place of their own (`encoding.rs`).

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::check::need;
use super::planned_link::PlannedLink;
use super::{Admission, DataFile, FastRounds, HeldOut, Manifest, ManifestError, Origin, Recipe, Schema};
use crate::agreed::committee::{Committee, MAX_SEATS};
use crate::agreed::election::FEWEST;
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Span;
use crate::basics::wire::extensions::{Extensible, Field, Version};
use crate::method::codec::Codec;
use crate::method::{Combine, Method};

/// The settings that only sessions under rules 7 can have. The default of each means that the session does not use it.
#[doc(hidden)]
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Extensions {
    /// Gives sessions with the same seed, creator and settings different IDs.
    pub nonce: Option<Hash>,
    /// See [`Features::repeatable`](super::Features::repeatable).
    pub repeatable: bool,
    /// See [`Features::outer_gain`](super::Features::outer_gain).
    pub outer_gain: bool,
    /// The learning rate stays at its peak, and falls linearly over this last share of the schedule, instead of following a cosine.
    pub cooldown: Option<f32>,
    /// The decay of AdamW's first moment, if it is not 0.9.
    pub beta1: Option<f32>,
    /// The decay of AdamW's second moment, if it is not 0.99.
    pub beta2: Option<f32>,
    /// The learning rates are multiplied by the number of selected contributors, up to this factor.
    pub rate_scaling: Option<u16>,
    /// The key that may change the running session, until it hands that right on.
    pub owner: Option<PeerKey>,
    /// The frequency of each class of a table. The predicted class is then the one whose probability is highest relative to it.
    pub class_shares: Option<Vec<f32>>,
    /// The last this many values of an external model are running statistics. With several fragments they are the last one, which
    /// is averaged exactly, without the codec and the outer step.
    pub statistics: u64,
    /// Where on the Hugging Face Hub the dataset is from, with the commits. Peers do not download from there.
    pub hub_datasets: Option<Vec<String>>,
    /// See [`Features::forwarding`](super::Features::forwarding).
    pub forwarding: bool,
    /// See [`Features::full_work`](super::Features::full_work).
    pub full_work: bool,
    /// See [`Features::timed_rounds`](super::Features::timed_rounds).
    pub timed_rounds: Option<TimedRounds>,
    /// The number of equally fast members that the learning rates are for. With more or fewer, members adjust them.
    pub tuned_for: Option<u16>,
    /// Training starts once this many members have joined.
    pub min_members: u16,
    /// With [`Data::Private`](super::Data::Private), a site's weight is its number of samples, up to this many.
    pub max_site_weight: Option<u32>,
    /// The samples of one epoch, by the creator's estimate, if each site has a dataset of its own.
    pub epoch_samples: Option<u64>,
    /// See [`Features::recovery`](super::Features::recovery).
    pub recovery: bool,
    /// The most seats of an elected committee, if that is not 16.
    pub seats: Option<u8>,
    /// See [`Features::fast_voters`](super::Features::fast_voters).
    pub fast_voters: bool,
    /// See [`Features::fast_rounds`](super::Features::fast_rounds).
    pub fast_rounds: Option<FastRounds>,
    /// See [`Features::reserves`](super::Features::reserves).
    pub reserves: bool,
    /// Muon's momentum, if it is not 0.95.
    pub muon_momentum: Option<f32>,
    /// With TernLoCo, members train ahead of the outer parameters, by about this many outer steps per round of delay.
    pub lookahead: Option<f32>,
    /// Over this first share of the schedule, the outer gain grows from 1 to its value, and the factor of `tuned_for` from one
    /// over the number of members.
    pub crowd_warmup: Option<f32>,
    /// The link that the session is planned for. Its blocks come no faster than members with this link can follow.
    pub planned_link: Option<PlannedLink>,
    /// See [`Features::invited_readers`](super::Features::invited_readers).
    pub invited_readers: bool,
    /// See [`Features::pooled_epochs`](super::Features::pooled_epochs).
    pub pooled_epochs: bool,
    /// Under secure aggregation, running statistics have the whole range of f32. `drift_correction` implies this.
    pub wide_statistics: bool,
    /// The metric of a script that chooses the best state, if that is not the loss.
    pub best_metric: Option<String>,
    /// Whether a higher value of that metric is better.
    pub maximize: bool,
    /// The owner ends a script's session after this many validations without a better state.
    pub patience: u16,
    /// Updates also carry their sites' mean gradients, for this many trained values. See [`Manifest::gradients`].
    pub drift_correction: Option<u64>,
    /// See [`Features::flexible_steps`](super::Features::flexible_steps).
    pub flexible_steps: bool,
    /// The licences and the further vocabulary files of a pretrained model, which its exports get.
    pub copied_files: Option<DataFile>,
    /// What is held out of a language model's dataset, if that is not its last tenth.
    pub validation: Option<HeldOut>,
    /// With `drift_correction`, a gradient counts with at most a few times the length of the others. See `method/drift.rs`.
    pub bounded_gradients: bool,
    /// Where on the Hugging Face Hub the pretrained model is from, as `OWNER/NAME@COMMIT`. Only its hash decides what peers accept.
    pub hub_model: Option<String>,
    /// With LoRA, the adapters start from the origin's pages, not from the seed.
    pub imported_adapters: bool,
    /// How peers build an external model from a pretrained one, so that they need no script.
    pub recipe: Option<Recipe>,
    /// See [`Features::revocable_readers`](super::Features::revocable_readers).
    pub revocable_readers: bool,
    /// Streaming DiLoCo's merge keeps the steps that were taken during the exchange, whatever `alpha` is.
    pub keeps_steps: bool,
    /// The factor of `tuned_for` is at most this instead of 2, and `crowd_warmup` starts it from 1.
    pub max_retuning: Option<f32>,
    /// Shows what a new field takes, and lets tests follow one through every form of a manifest.
    #[cfg(test)]
    pub example: Option<f32>,
}

impl Extensions {
    /// Whether a script's metric may have this name.
    pub fn is_metric_name(name: &str) -> bool {
        (1..=40).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./@".contains(&byte))
    }
}

/// The least length of a round. It lasts longer if its exchanges do.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TimedRounds {
    /// A round takes at least this long, unless the session would then have too few.
    #[serde(with = "super::text::span")]
    pub time: Span,
    /// The fastest members take at least this many steps in a round.
    pub steps: u32,
}

impl TimedRounds {
    /// A short session has shorter rounds than `time`, so that it has about this many if its exchanges allow, ...
    pub(crate) const WANTED_ROUNDS: u64 = 100;
    /// ... and fewer than `steps` if it would otherwise not even have this many.
    const MIN_ROUNDS: u64 = 20;
    /// That never lowers `steps` below this.
    const MIN_STEPS: u32 = 5;

    /// Rounds of at least this time and these steps.
    pub fn new(time: Span, steps: u32) -> TimedRounds {
        TimedRounds { time, steps }
    }

    /// The least length of a round, given the time of a `step` and of the whole `session`.
    pub(crate) fn length(self, step: Span, session: Span) -> Span {
        let steps = step.times(self.steps.into()).min(Span(session.0 / TimedRounds::MIN_ROUNDS));
        let steps = steps.max(step.times(self.steps.min(TimedRounds::MIN_STEPS).into()));
        self.time.min(Span(session.0 / TimedRounds::WANTED_ROUNDS)).max(steps)
    }
}

impl Extensible for Extensions {
    fn fields(&mut self) -> Vec<Field<'_>> {
        let Extensions {
            nonce,
            repeatable,
            outer_gain,
            cooldown,
            beta1,
            beta2,
            rate_scaling,
            owner,
            class_shares,
            statistics,
            hub_datasets,
            forwarding,
            full_work,
            timed_rounds,
            tuned_for,
            min_members,
            max_site_weight,
            epoch_samples,
            recovery,
            seats,
            fast_voters,
            fast_rounds,
            reserves,
            muon_momentum,
            lookahead,
            crowd_warmup,
            planned_link,
            invited_readers,
            pooled_epochs,
            wide_statistics,
            best_metric,
            maximize,
            patience,
            drift_correction,
            flexible_steps,
            copied_files,
            validation,
            bounded_gradients,
            hub_model,
            imported_adapters,
            recipe,
            revocable_readers,
            keeps_steps,
            max_retuning,
            #[cfg(test)]
            example,
        } = self;
        vec![
            Field { name: "nonce", since: Version(0, 1, 0), value: nonce },
            Field { name: "repeatable", since: Version(0, 1, 0), value: repeatable },
            Field { name: "outer_gain", since: Version(0, 2, 0), value: outer_gain },
            Field { name: "cooldown", since: Version(0, 2, 0), value: cooldown },
            Field { name: "beta1", since: Version(0, 2, 0), value: beta1 },
            Field { name: "beta2", since: Version(0, 2, 0), value: beta2 },
            Field { name: "rate_scaling", since: Version(0, 2, 0), value: rate_scaling },
            Field { name: "owner", since: Version(0, 2, 0), value: owner },
            Field { name: "class_shares", since: Version(0, 2, 0), value: class_shares },
            Field { name: "statistics", since: Version(0, 2, 0), value: statistics },
            Field { name: "hub_datasets", since: Version(0, 2, 0), value: hub_datasets },
            Field { name: "forwarding", since: Version(0, 2, 0), value: forwarding },
            Field { name: "full_work", since: Version(0, 3, 0), value: full_work },
            Field { name: "timed_rounds", since: Version(0, 3, 0), value: timed_rounds },
            Field { name: "tuned_for", since: Version(0, 3, 0), value: tuned_for },
            Field { name: "min_members", since: Version(0, 3, 0), value: min_members },
            Field { name: "max_site_weight", since: Version(0, 3, 0), value: max_site_weight },
            Field { name: "epoch_samples", since: Version(0, 3, 0), value: epoch_samples },
            Field { name: "recovery", since: Version(0, 3, 0), value: recovery },
            Field { name: "seats", since: Version(0, 3, 0), value: seats },
            Field { name: "fast_voters", since: Version(0, 3, 0), value: fast_voters },
            Field { name: "fast_rounds", since: Version(0, 3, 0), value: fast_rounds },
            Field { name: "reserves", since: Version(0, 3, 0), value: reserves },
            Field { name: "muon_momentum", since: Version(0, 3, 0), value: muon_momentum },
            Field { name: "lookahead", since: Version(0, 3, 0), value: lookahead },
            Field { name: "crowd_warmup", since: Version(0, 3, 0), value: crowd_warmup },
            Field { name: "planned_link", since: Version(0, 4, 0), value: planned_link },
            Field { name: "invited_readers", since: Version(0, 4, 0), value: invited_readers },
            Field { name: "pooled_epochs", since: Version(0, 4, 0), value: pooled_epochs },
            Field { name: "wide_statistics", since: Version(0, 4, 0), value: wide_statistics },
            Field { name: "best_metric", since: Version(0, 4, 0), value: best_metric },
            Field { name: "maximize", since: Version(0, 4, 0), value: maximize },
            Field { name: "patience", since: Version(0, 4, 0), value: patience },
            Field { name: "drift_correction", since: Version(0, 4, 0), value: drift_correction },
            Field { name: "flexible_steps", since: Version(0, 4, 0), value: flexible_steps },
            Field { name: "copied_files", since: Version(0, 4, 0), value: copied_files },
            Field { name: "validation", since: Version(0, 5, 0), value: validation },
            Field { name: "bounded_gradients", since: Version(0, 5, 0), value: bounded_gradients },
            Field { name: "hub_model", since: Version(0, 5, 0), value: hub_model },
            Field { name: "imported_adapters", since: Version(0, 5, 0), value: imported_adapters },
            Field { name: "recipe", since: Version(0, 5, 0), value: recipe },
            Field { name: "revocable_readers", since: Version(0, 5, 0), value: revocable_readers },
            Field { name: "keeps_steps", since: Version(0, 5, 0), value: keeps_steps },
            Field { name: "max_retuning", since: Version(0, 5, 0), value: max_retuning },
            #[cfg(test)]
            Field { name: "example", since: Version(0, 1, 0), value: example },
        ]
    }
}

/// An origin with the extensions of its manifest.
#[doc(hidden)]
#[derive(Clone, PartialEq, Debug)]
pub struct Extended {
    pub(super) origin: Origin,
    pub(super) extensions: Extensions,
}

/// A valid manifest has no NaN.
impl Eq for Extended {}

/// A manifest encodes the two parts separately, so this is never part of one.
impl Encode for Extended {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.origin.encode(encoder)
    }
}

impl<Context> Decode<Context> for Extended {
    fn decode<D: Decoder<Context = Context>>(_: &mut D) -> Result<Extended, DecodeError> {
        Err(DecodeError::Other("unknown origin"))
    }
}

bincode::impl_borrow_decode!(Extended);

impl Origin {
    /// The origin without the manifest's extensions.
    pub fn plain(&self) -> &Origin {
        if let Origin::Extended(extended) = self { &extended.origin } else { self }
    }

    pub(super) fn with_extensions(self, extensions: Extensions) -> Origin {
        let origin = if let Origin::Extended(extended) = self { extended.origin } else { self };
        match extensions == Extensions::default() {
            true => origin,
            false => Origin::Extended(Box::new(Extended { origin, extensions })),
        }
    }
}

impl Manifest {
    /// The settings that were added after the struct's fields.
    #[doc(hidden)]
    pub fn extensions(&self) -> Extensions {
        if let Origin::Extended(extended) = &self.origin {
            extended.extensions.clone()
        } else {
            Extensions::default()
        }
    }

    /// Whether running statistics are averaged: as a fragment of their own, or because the method takes plain means anyway.
    #[doc(hidden)]
    pub fn averages_statistics(&self) -> bool {
        let is_uncompressed = matches!(self.method.codec(), Some(Codec::F32 | Codec::Masked));
        let has_own_fragment = self.method.fragments() > 1 && !self.is_masked();
        self.combine == Combine::Mean
            && match &self.method {
                Method::StreamingDiLoCo(_) | Method::TernLoCo(_) if has_own_fragment => true,
                Method::StreamingDiLoCo(method) => is_uncompressed && method.eta == 1.0 && method.mu == 0.0,
                Method::FedCompass(_) => is_uncompressed,
                _ => false,
            }
    }

    /// The fragment that consists of running statistics, and their number.
    #[doc(hidden)]
    pub fn statistics_fragment(&self) -> Option<(usize, u64)> {
        let Origin::Extended(extended) = &self.origin else { return None };
        let (last, values) =
            (usize::from(self.method.fragments()).checked_sub(1)?, extended.extensions.statistics);
        (values > 0 && last > 0 && !self.is_masked()).then_some((last, values))
    }

    /// The codec of a fragment, if it is not the method's.
    #[doc(hidden)]
    pub fn exact_codec(&self, fragment: usize) -> Option<Codec> {
        self.statistics_fragment().filter(|(own, _)| *own == fragment).map(|_| Codec::F32)
    }

    /// Whether the extension `fast_voters` applies. It believes what members say about their links, so they must be invited.
    #[doc(hidden)]
    pub fn may_have_fast_voters(&self) -> bool {
        self.combine.encoding().is_some() && self.admission != Admission::Open
    }

    fn check_best_metric(&self) -> Result<(), ManifestError> {
        let Extensions { best_metric, maximize, patience, .. } = self.extensions();
        let (is_script, allowed) = (self.model.is_external(), "omitted, unless the model is external");
        need(patience == 0 || is_script, "extensions.patience", patience, allowed)?;
        let Some(name) = best_metric else {
            return need(!maximize, "extensions.maximize", "set", "omitted without extensions.best_metric");
        };
        need(is_script, "extensions.best_metric", "set", allowed)?;
        let allowed = "1 to 40 ASCII letters, digits or characters of _-./@";
        need(Extensions::is_metric_name(&name), "extensions.best_metric", format!("{name:?}"), allowed)
    }

    pub(super) fn check_extensions(&self) -> Result<(), ManifestError> {
        self.check_best_metric()?;
        self.check_drift_correction()?;
        let Extensions {
            outer_gain,
            cooldown,
            beta1,
            beta2,
            rate_scaling,
            class_shares,
            statistics,
            forwarding,
            full_work,
            timed_rounds,
            tuned_for,
            min_members,
            max_site_weight,
            epoch_samples,
            seats,
            fast_voters,
            fast_rounds,
            muon_momentum,
            lookahead,
            crowd_warmup,
            planned_link,
            max_retuning,
            ..
        } = self.extensions();
        planned_link.map_or(Ok(()), PlannedLink::check)?;
        self.extensions().validation.map_or(Ok(()), HeldOut::check)?;
        self.extensions().recipe.map_or(Ok(()), |recipe| recipe.check(self))?;
        let name = self.extensions().hub_model.unwrap_or_default();
        let is_name = name.len() <= 256 && name.bytes().all(|sign| sign.is_ascii_graphic());
        need(
            is_name,
            "extensions.hub_model",
            format!("{name:?}"),
            "at most 256 ASCII characters, without spaces",
        )?;
        if let Some(seats) = seats {
            let is_elected = matches!(self.committee, Committee::Elected { .. });
            let fits = is_elected && (FEWEST..=MAX_SEATS).contains(&seats.into());
            need(fits, "extensions.seats", seats, "4 to 16, and omitted unless the voters are elected")?;
        }
        let allowed = "omitted, unless the voters encode the mean and members need an invitation";
        need(!fast_voters || self.may_have_fast_voters(), "extensions.fast_voters", "set", allowed)?;
        fast_rounds.map_or(Ok(()), |fast| fast.check(self))?;
        let momentum = muon_momentum.unwrap_or(0.0);
        need((0.0..=0.999).contains(&momentum), "extensions.muon_momentum", momentum, "0 to 0.999")?;
        let (ahead, share) = (lookahead.unwrap_or(0.0), crowd_warmup.unwrap_or(1.0));
        need((0.0..=4.0).contains(&ahead), "extensions.lookahead", ahead, "0 to 4")?;
        need(share > 0.0 && share <= 1.0, "extensions.crowd_warmup", share, "above 0 and at most 1")?;
        let factor = max_retuning.unwrap_or(1.0);
        need((1.0..=64.0).contains(&factor), "extensions.max_retuning", factor, "1 to 64")?;
        need(max_site_weight != Some(0), "extensions.max_site_weight", 0, "at least 1")?;
        need(epoch_samples != Some(0), "extensions.epoch_samples", 0, "at least 1")?;
        if let Some(TimedRounds { time, steps }) = timed_rounds {
            need(full_work, "extensions.timed_rounds", "set", "omitted, unless extensions.full_work is set")?;
            need(
                time <= Span::seconds(86_400),
                "extensions.timed_rounds.time",
                format!("{time:?}"),
                "at most 24h",
            )?;
            need((1..=1 << 20).contains(&steps), "extensions.timed_rounds.steps", steps, "1 to 1048576")?;
        }
        need(tuned_for != Some(0), "extensions.tuned_for", 0, "at least 1")?;
        need(usize::from(min_members) <= MAX_MEMBERS, "extensions.min_members", min_members, "at most 4096")?;
        let allowed = "omitted, unless the voters encode the mean";
        need(!forwarding || self.combine.encoding().is_some(), "extensions.forwarding", "set", allowed)?;
        let fits =
            self.model.is_external() && statistics < self.model.parameters() && self.averages_statistics();
        let allowed = "omitted, unless the model is external and larger, and its method can average them";
        need(statistics == 0 || fits, "extensions.statistics", statistics, allowed)?;
        if let Some(shares) = class_shares {
            let classes = self.data.schema().map(Schema::outputs).filter(|classes| *classes > 1);
            let fit =
                classes == Some(shares.len()) && shares.iter().all(|share| (1e-9..=1.0).contains(share));
            need(
                fit,
                "extensions.class_shares",
                format!("{shares:?}"),
                "one share above 0 for each class of a table",
            )?;
        }
        let (cooldown, beta1, beta2) = (cooldown.unwrap_or(1.0), beta1.unwrap_or(0.0), beta2.unwrap_or(0.9));
        need((0.001..=1.0).contains(&cooldown), "extensions.cooldown", cooldown, "0.001 to 1")?;
        need((0.0..=0.999).contains(&beta1), "extensions.beta1", beta1, "0 to 0.999")?;
        need((0.5..=0.9999).contains(&beta2), "extensions.beta2", beta2, "0.5 to 0.9999")?;
        need(rate_scaling != Some(0), "extensions.rate_scaling", 0, "at least 1")?;
        let is_mean = matches!(self.combine, Combine::Mean | Combine::EncodedMean(_));
        let allowed =
            "omitted, unless the voters take the mean or the encoded mean of updates that they can read";
        need(
            !outer_gain || is_mean && self.method.averaged_codec().is_some(),
            "extensions.outer_gain",
            "set",
            allowed,
        )
    }

    /// The files that the extensions name.
    #[doc(hidden)]
    pub fn further_files(&self) -> Vec<DataFile> {
        let Extensions { copied_files, recipe, .. } = self.extensions();
        copied_files.into_iter().chain(recipe.and_then(|recipe| recipe.samples)).collect()
    }

    /// Replaces the extensions. Any but the defaults need rules 7.
    #[doc(hidden)]
    pub fn set_extensions(&mut self, extensions: Extensions) {
        self.origin = std::mem::take(&mut self.origin).with_extensions(extensions);
    }

    /// Names the owner of a new session, with the means to recover it, or leaves it without both.
    #[doc(hidden)]
    pub fn set_owner(&mut self, owner: Option<PeerKey>) {
        self.set_extensions(Extensions { owner, recovery: owner.is_some(), ..self.extensions() });
    }

    /// Replaces the source of the genesis state. Unlike an assignment to `origin`, this keeps the manifest's extensions.
    pub fn set_origin(&mut self, origin: Origin) {
        self.origin = origin.with_extensions(self.extensions());
    }
}
