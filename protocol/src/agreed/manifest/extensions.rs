//! The bounds of a manifest's extensions, and what follows from them.

use super::check::need;
use super::{Admission, DataFile, HeldOut, Manifest, ManifestError, PlannedLink, Schema, TimedRounds};
use crate::agreed::committee::{Committee, MAX_SEATS};
use crate::agreed::election::FEWEST;
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::identity::PeerKey;
use crate::basics::time::Span;
use crate::method::codec::Codec;
use crate::method::{Combine, Method};

impl Manifest {
    /// Whether a script's metric may have this name.
    pub fn is_metric_name(name: &str) -> bool {
        (1..=40).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./@".contains(&byte))
    }

    /// Whether running statistics are averaged: as a fragment of their own, or because the method takes plain means anyway.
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
    pub fn statistics_fragment(&self) -> Option<(usize, u64)> {
        let (last, values) = (usize::from(self.method.fragments()).checked_sub(1)?, self.statistics);
        (values > 0 && last > 0 && !self.is_masked()).then_some((last, values))
    }

    /// The codec of a fragment, if it is not the method's.
    pub fn exact_codec(&self, fragment: usize) -> Option<Codec> {
        self.statistics_fragment().filter(|(own, _)| *own == fragment).map(|_| Codec::F32)
    }

    /// Whether the extension `fast_voters` applies. It believes what members say about their links, so they must be invited.
    pub fn may_have_fast_voters(&self) -> bool {
        self.combine.encoding().is_some() && self.admission != Admission::Open
    }

    fn check_best_metric(&self) -> Result<(), ManifestError> {
        let &Manifest { ref best_metric, maximize, patience, .. } = self;
        let (is_script, allowed) = (self.model.is_external(), "omitted, unless the model is external");
        need(patience == 0 || is_script, "extensions.patience", patience, allowed)?;
        let Some(name) = best_metric else {
            return need(!maximize, "extensions.maximize", "set", "omitted without extensions.best_metric");
        };
        need(is_script, "extensions.best_metric", "set", allowed)?;
        let allowed = "1 to 40 ASCII letters, digits or characters of _-./@";
        need(Manifest::is_metric_name(name), "extensions.best_metric", format!("{name:?}"), allowed)
    }

    pub(super) fn check_extensions(&self) -> Result<(), ManifestError> {
        self.check_best_metric()?;
        self.check_drift_correction()?;
        let &Manifest {
            outer_gain,
            cooldown,
            beta1,
            beta2,
            rate_scaling,
            ref class_shares,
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
        } = self;
        planned_link.map_or(Ok(()), PlannedLink::check)?;
        self.validation.map_or(Ok(()), HeldOut::check)?;
        self.recipe.as_ref().map_or(Ok(()), |recipe| recipe.check(self))?;
        let name = self.hub_model.as_deref().unwrap_or_default();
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
        let fits = !self.old_table_reading || self.data.schema().is_some();
        need(fits, "extensions.old_table_reading", "set", "omitted, unless the data is a table")?;
        let fits = !self.keeps_minimum || self.data.is_private();
        need(fits, "extensions.keeps_minimum", "set", "omitted, unless the data is private")?;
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
    pub fn further_files(&self) -> Vec<DataFile> {
        self.copied_files
            .iter()
            .chain(self.recipe.iter().flat_map(|recipe| &recipe.samples))
            .cloned()
            .collect()
    }

    /// Names the owner of a new session, with the means to recover it, or leaves it without both.
    pub fn set_owner(&mut self, owner: Option<PeerKey>) {
        (self.owner, self.recovery) = (owner, owner.is_some());
    }

    /// The number of seats to which an elected committee grows.
    pub fn max_seats(&self) -> usize {
        self.seats.map_or(MAX_SEATS, usize::from)
    }
}
