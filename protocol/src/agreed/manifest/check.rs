//! Validates every field of a manifest, and their combinations.

use std::collections::BTreeSet;

use super::{
    Data, DataFile, Manifest, ManifestError, Optimizer, Pacing, Parent, Rows, SiteSettings, Training, Weight,
    origin,
};
use crate::agreed::committee::Committee;
use crate::agreed::limits;
use crate::agreed::state::page_count;
use crate::basics::time::Span;
use crate::method::{Combine, Newton, StreamingDiLoCo};
use crate::model::Model;

/// The largest count anywhere: TOML has signed integers, and sums of a few must not overflow.
const MAX_COUNT: u64 = 1 << 60;
/// The hashes of this many pages take 8 MiB, so that their list fits in a reply.
const MAX_PAGES: u64 = 1 << 18;
const DAY: Span = Span::seconds(86_400);

impl Manifest {
    /// Checks that every field is within its bounds and that the fields are compatible.
    pub fn check(&self) -> Result<(), ManifestError> {
        let name = self.name.trim() == self.name && is_printable(&self.name, 64);
        need(name, "name", format!("{:?}", head(&self.name)), "1 to 64 printable bytes")?;
        self.check_external()?;
        self.check_rules()?;
        self.check_model_and_method()?;
        self.committee.check()?;
        check_training(&self.training)?;
        check_pacing(self.pacing)?;
        self.tokenizer.iter().try_for_each(check_file)?;
        check_data(&self.data)?;
        self.check_schema()?;
        let leased = 2 * u64::from(self.largest_steps()) * u64::from(self.training.batch);
        let found = format!("{leased} samples in two slots");
        need(leased <= u64::from(u32::MAX), "training.batch times steps", found, "at most 4294967295")?;
        let stop_at = self.stop_at.unwrap_or(1);
        need((1..=MAX_COUNT).contains(&stop_at), "stop_at", stop_at, "1 to 2^60 tokens")?;
        let deadline = Span::millis(1) <= self.deadline.minimum
            && self.deadline.minimum <= self.deadline.maximum
            && self.deadline.maximum <= DAY;
        let found = format!("{:?}", self.deadline);
        need(deadline, "deadline", found, "1ms <= minimum <= maximum <= 24h")?;
        let heartbeat = (Span::millis(10)..=DAY).contains(&self.heartbeat);
        need(heartbeat, "heartbeat", format!("{:?}", self.heartbeat), "10ms to 24h")?;
        need((1..=64).contains(&self.max_lag), "max_lag", self.max_lag, "1 to 64")?;
        // A lease for a slot that is trained while the previous one is decided must outlive both.
        let lives = self.max_lag > self.method.window();
        need(
            self.method.window() == 1 || lives,
            "max_lag",
            self.max_lag,
            "at least 3 where two slots are open at a time",
        )?;
        let lives = !self.method.trains_on() || self.max_lag >= self.method.leased_slots();
        need(lives, "max_lag", self.max_lag, "more than the method's overrun")?;
        let selected = (1..=limits::COUNTED).contains(&usize::from(self.max_contributors));
        need(selected, "max_contributors", self.max_contributors, "1 to 256")?;
        if let Some(method) = self.method.one_byte() {
            let most = method.most_contributors();
            let listed = self.max_contributors <= most;
            let found =
                format!("{}, with {} samples per peer and step", self.max_contributors, method.samples);
            need(
                listed,
                "max_contributors",
                found,
                "at most 64, with at most 512 samples per step across all peers",
            )?;
            let uniform = self.pacing == Pacing::Uniform;
            need(
                uniform,
                "pacing",
                "something else",
                "uniform, because all peers take the same steps together",
            )?;
            let mean = self.combine == Combine::Mean;
            need(mean, "combine", self.combine, "mean, because a step is the sum of its samples")?;
            let plain = self.clip.is_none();
            need(
                plain,
                "clip",
                "set",
                "omitted, because this method already clips samples to three times their step's median",
            )?;
        }
        if self.method.is_asynchronous() {
            let sole_voter = matches!(self.committee, Committee::SoleVoter { .. });
            need(
                sole_voter,
                "committee",
                "several voters",
                "a sole voter (`steward`) with fedcompass, which times all clients by one clock",
            )?;
            let held = "private, or a table whose rows stay at their sites";
            need(self.data.is_private(), "data", "shared by all peers", held)?;
            need(
                self.pacing == Pacing::Uniform,
                "pacing",
                "something else",
                "uniform, because the fedcompass scheduler assigns the steps",
            )?;
            let mean = self.combine == Combine::Mean || self.combine.follows().is_some();
            need(mean, "combine", self.combine, "mean or one of the fedhyper rules with fedcompass")?;
            need(self.clip.is_none(), "clip", "set", "omitted with fedcompass")?;
        }
        self.check_masks()?;
        self.check_summed_gradients()?;
        self.check_exact()?;
        let snapshots = (1..=1 << 20).contains(&self.snapshot_every);
        need(snapshots, "snapshot_every", self.snapshot_every, "1 to 1048576")?;
        let factor = self.clip.map_or(1.0, |clip| clip.factor);
        need(within(0.01, 1000.0, factor), "clip.factor", factor, "0.01 to 1000")?;
        self.check_combine()?;
        self.check_extensions()?;
        let link = (1..=1 << 40).contains(&self.slowest_link);
        need(link, "slowest_link", self.slowest_link, "1 to 2^40 bytes per second")
    }

    fn check_model_and_method(&self) -> Result<(), ManifestError> {
        self.model.check()?;
        self.method.check()?;
        let fragments = self.method.fragments();
        let blocks = fragments <= self.model.layers();
        need(blocks, "method.fragments", fragments, "at most the model's number of layers")?;
        match self.model.vocabulary() {
            Some(vocabulary) => {
                let bytes = self.tokenizer.is_some() || vocabulary >= 256;
                need(bytes, "model.vocabulary", vocabulary, "at least 256 without a tokenizer")?;
            }
            None => {
                let none = self.tokenizer.is_none();
                need(none, "tokenizer", "set", "omitted, because the model takes tabular data, not text")?;
            }
        }
        need(within(1e-6, 1.0, self.init_scale), "init_scale", self.init_scale, "0.000001 to 1")?;
        self.check_origin()?;
        let largest = self.layout().fragments.iter().map(|fragment| fragment.len).max().unwrap_or(0);
        let values = usize::try_from(largest).unwrap_or(usize::MAX);
        let blob = self.method.blob_bytes(values).saturating_add(self.wide_bytes());
        need(
            blob <= limits::BLOB,
            "the size of a fragment's blob",
            blob,
            "at most 2^40 bytes: use more fragments",
        )?;
        self.check_estimates()
    }

    /// Secure aggregation reveals only the sum, so nothing may depend on individual updates.
    fn check_masks(&self) -> Result<(), ManifestError> {
        if !self.is_masked() {
            return Ok(());
        }
        need(
            self.method.allows_masks(),
            "method.codec",
            "masked",
            "another codec, because secure aggregation works only with the methods fedavg, fedadam and newton",
        )?;
        need(
            self.data.is_private(),
            "method.codec",
            "masked",
            "another codec, because secure aggregation requires private data",
        )?;
        let most = usize::from(self.max_contributors);
        let allowed = "at most 32 with secure aggregation, and 10 without extensions.whole_rosters";
        need(most <= self.max_masked_sites(), "max_contributors", most, allowed)?;
        need(self.pacing == Pacing::Uniform, "pacing", "something else", "uniform with secure aggregation")?;
        need(self.combine == Combine::Mean, "combine", self.combine, "mean with secure aggregation")?;
        need(
            self.clip.is_none(),
            "clip",
            "set",
            "omitted with secure aggregation, where each site clips its own updates",
        )
    }

    fn check_summed_gradients(&self) -> Result<(), ManifestError> {
        if !self.method.sums_gradients() || self.method.is_exact() {
            return Ok(());
        }
        let other = "something else";
        need(matches!(self.model, Model::Ensemble(_)), "model", other, "an ensemble with fedadam")?;
        need(self.data.site_settings().is_some(), "data", other, "a private table with fedadam")?;
        need(self.training.optimizer == Optimizer::Sgd, "training.optimizer", other, "sgd with fedadam")?;
        need(self.pacing == Pacing::Uniform, "pacing", other, "uniform with fedadam")?;
        let can_aggregate = self.combine.encoding().is_none() && self.combine.follows().is_none();
        need(can_aggregate, "combine", self.combine, "the mean or a robust rule with fedadam")
    }

    fn check_exact(&self) -> Result<(), ManifestError> {
        let (shape, other) = (self.model.regression(), "something else");
        need(
            shape.is_some() == self.method.is_exact(),
            "model",
            other,
            "a regression with newton, and only with that",
        )?;
        let Some(shape) = shape else {
            let has_time = self.data.schema().is_some_and(|schema| schema.time_column().is_some());
            return need(!has_time, "method", other, "newton, because the table has a follow-up time");
        };
        let sites = SiteSettings { weight: Weight::Equal, start_with: shape.sites };
        let fits = self.data.schema().is_some() && self.data.site_settings() == Some(&sites);
        need(fits, "data", other, "a private table with equal weights, which starts with the model's sites")?;
        need(
            self.stop_at == Some(Newton::ROUNDS.into()),
            "stop_at",
            other,
            "25 with newton, which counts rounds",
        )?;
        let is_plain = self.pacing == Pacing::Uniform && self.combine == Combine::Mean && self.clip.is_none();
        need(is_plain, "pacing, combine or clip", other, "the default with newton")
    }

    /// The model must match the table's schema.
    fn check_schema(&self) -> Result<(), ManifestError> {
        let Some(schema) = self.data.schema() else { return Ok(()) };
        let Some((inputs, outputs)) = self.model.row() else {
            return need(
                false,
                "model",
                "a language model",
                "a tabular model, because the dataset is a table",
            );
        };
        need(
            inputs as usize == schema.inputs(),
            "the model's number of inputs",
            inputs,
            "the number of features that the columns encode to",
        )?;
        need(
            outputs as usize == schema.outputs(),
            "the model's number of outputs",
            outputs,
            "the number of outputs that the label needs",
        )
    }

    /// The pages of all members' gradient estimates must fit in a list that can be sent to other peers.
    fn check_estimates(&self) -> Result<(), ManifestError> {
        let Some(members) = self.method.estimates() else { return Ok(()) };
        let seats = self.committee.initial_seats().len();
        need(
            seats <= usize::from(members),
            "method.members",
            members,
            "at least the number of initial voters",
        )?;
        let mean = self.combine == Combine::Mean;
        need(mean, "combine", self.combine, "mean with ef21, whose convergence proof assumes the mean")?;
        let pages = page_count(1 + usize::from(members), std::iter::once(self.model.parameters()));
        let parameters = self.model.parameters();
        let found = format!("{members}, which with {parameters} parameters needs {pages} pages of state");
        need(
            pages <= MAX_PAGES,
            "method.members",
            found,
            "small enough for the state to fit in 262144 pages (256 GiB)",
        )
    }

    /// Robust rules need a named committee: in an open session, an attacker with many keys (a Sybil
    /// attack) would control the median.
    fn check_combine(&self) -> Result<(), ManifestError> {
        if let Some(follows) = self.combine.follows() {
            need(
                self.method.allows_adaptive_rates(),
                "combine",
                self.combine,
                "mean, unless the method has no outer momentum (such as fedavg)",
            )?;
            let plain = !follows.has_own_rates() || self.training.optimizer == Optimizer::Sgd;
            return need(
                plain,
                "training.optimizer",
                "something else",
                "sgd with a fedhyper rule that adapts the learning rate at every step",
            );
        }
        if self.combine.encoding().is_some() {
            let allowed = "an encoded mean of 1 to 32 pieces, in a valid codec other than masked";
            need(self.combine.is_possible(), "combine", self.combine, allowed)?;
            let averages = self.method.averaged_codec().is_some();
            return need(
                averages,
                "combine",
                self.combine,
                "mean, because this method does not average updates in slots",
            );
        }
        if matches!(self.combine, Combine::Mean | Combine::RadialDirectional) {
            return Ok(());
        }
        let found = self.combine;
        need(found.is_possible(), "combine", found, "a trimmed mean that trims at most 0.49 at each end")?;
        let named = matches!(self.committee, Committee::Named { .. });
        need(named, "combine", found, "mean unless the committee is named")?;
        let dense = self.method.codec().is_some_and(|codec| codec.is_dense());
        need(dense, "combine", found, "mean with a sparse codec, where most medians would be 0")?;
        let kept = self.method.feedback().is_some();
        need(
            !kept,
            "combine",
            found,
            "mean with error feedback, because a peer cannot know how much of its update a robust rule kept",
        )
    }

    fn check_origin(&self) -> Result<(), ManifestError> {
        let (companions, copies) = (self.origin.companions(), self.copied_files.as_ref());
        companions.into_iter().chain(self.origin.base()).chain(copies).try_for_each(check_file)?;
        let allowed = "omitted without origin.model.companions";
        need(copies.is_none() || companions.is_some(), "extensions.copied_files", "set", allowed)?;
        let is_adapted = self.model.language().is_some_and(|model| model.adapters.is_some());
        let has_base = self.origin.base().is_some();
        let which = "set when LoRA adapters are trained, and omitted otherwise";
        need(is_adapted == has_base, "origin.model.base", has_base, which)?;
        let pages = self.origin.pages().len();
        let is_imported = self.imported_adapters;
        let has_pages = is_adapted && self.origin.parent().is_none();
        need(
            !is_imported || has_pages,
            "extensions.imported_adapters",
            true,
            "omitted without LoRA, and in a successor",
        )?;
        match self.origin.parent() {
            None if self.origin.is_seed() || (is_adapted && !is_imported) => {
                need(pages == 0, "origin.model.pages", pages, "empty when LoRA adapters are trained")
            }
            None => need(
                (1..=origin::MAX_PAGES).contains(&pages),
                "origin.imported",
                pages,
                "1 to 131072 page roots",
            ),
            Some(parent) => {
                let lengths = self.layout().fragments.into_iter().map(|fragment| fragment.len);
                let expected = page_count(self.arrays(), lengths);
                let found = format!("a list of {pages} roots");
                let all = "a list of all the model's pages (at most 131072)";
                // The parent's gradient estimates, however many there were, are needed only for its
                // digest.
                let whole = match self.method.estimates() {
                    None => expected == pages as u64,
                    Some(_) => expected <= pages as u64 && (pages as u64).is_multiple_of(expected),
                };
                need(whole && pages <= origin::MAX_PAGES, "origin.session.pages", found, all)?;
                check_parent(parent, self.stop_at)
            }
        }
    }
}

fn check_parent(parent: &Parent, stop_at: Option<u64>) -> Result<(), ManifestError> {
    need(parent.height > 0, "origin.session.height", parent.height, "the height of a certified block")?;
    let parts = "the hash of its control page and its pages";
    need(parent.adds_up(), "origin.session.digest", parent.digest, parts)?;
    let position = parent.position <= MAX_COUNT;
    need(position, "origin.session.position", parent.position, "at most 2^60")?;
    need(parent.tokens <= MAX_COUNT, "origin.session.tokens", parent.tokens, "at most 2^60")?;
    let continues = stop_at.is_none_or(|stop_at| stop_at > parent.tokens);
    let beyond = "more than the tokens already trained in the session that this one resumes from";
    need(continues, "stop_at", stop_at.unwrap_or_default(), beyond)
}

fn check_training(training: &Training) -> Result<(), ManifestError> {
    let Training { batch, optimizer, learning_rate, warmup, final_share, weight_decay, clip, budget_tokens } =
        training;
    need((1..=1 << 20).contains(batch), "training.batch", batch, "1 to 1048576")?;
    let rate = within(0.0, 10.0, *learning_rate) && *learning_rate > 0.0;
    need(rate, "training.learning_rate", learning_rate, "above 0 and at most 10")?;
    if let Optimizer::Muon { learning_rate } = optimizer {
        let rate = within(0.0, 10.0, *learning_rate) && *learning_rate > 0.0;
        need(rate, "training.optimizer.muon.learning_rate", learning_rate, "above 0 and at most 10")?;
    }
    if let Optimizer::FedProx { mu } = optimizer {
        let selected = within(0.0, 1000.0, *mu) && *mu > 0.0;
        need(selected, "training.optimizer.fedprox.mu", mu, "above 0 and at most 1000")?;
    }
    need(within(0.0, 1.0, *warmup), "training.warmup", warmup, "0 to 1")?;
    need(within(0.0, 1.0, *final_share), "training.final_share", final_share, "0 to 1")?;
    need(within(0.0, 10.0, *weight_decay), "training.weight_decay", weight_decay, "0 to 10")?;
    let positive = within(0.0, 1e6, *clip) && *clip > 0.0;
    need(positive, "training.clip", clip, "above 0 and at most 1000000")?;
    let budget = (1..=MAX_COUNT).contains(budget_tokens);
    need(budget, "training.budget_tokens", budget_tokens, "1 to 2^60")
}

fn check_pacing(pacing: Pacing) -> Result<(), ManifestError> {
    let (slot_time, minimum, maximum) = match pacing {
        Pacing::Uniform => return Ok(()),
        Pacing::Decoupled { quorum_percent: percent } => {
            return need((1..=100).contains(&percent), "pacing.quorum_percent", percent, "1 to 100");
        }
        Pacing::Proportional { slot_time, minimum, maximum } => (slot_time, minimum, maximum),
    };
    let time = (Span::millis(1)..=DAY).contains(&slot_time);
    need(time, "pacing.slot_time", format!("{slot_time:?}"), "1ms to 24h")?;
    let steps = 1 <= minimum && minimum <= maximum && maximum <= StreamingDiLoCo::MAX_STEPS;
    let found = format!("{minimum} to {maximum} steps");
    need(steps, "pacing", found, "1 <= minimum <= maximum <= 1048576")
}

fn check_data(data: &Data) -> Result<(), ManifestError> {
    match data {
        Data::Private { max_tokens_per_slot: tokens } => {
            let holds = (1..=MAX_COUNT).contains(tokens);
            need(holds, "data.private.max_tokens_per_slot", tokens, "1 to 2^60")
        }
        Data::Table { schema, rows } => {
            schema.check()?;
            match rows {
                Rows::Shared { files, samples_per_epoch } => check_files(files, *samples_per_epoch),
                Rows::Sheet { name, files, samples_per_epoch } => {
                    let found = format!("{:?}", head(name));
                    need(
                        is_printable(name, 255),
                        "data.table.rows.sheet.name",
                        found,
                        "1 to 255 printable bytes",
                    )?;
                    check_files(files, *samples_per_epoch)
                }
                Rows::Sites(sites) => {
                    let some = (1..=limits::COUNTED).contains(&usize::from(sites.start_with));
                    need(some, "data.table.rows.houses.start_with", sites.start_with, "1 to 256")
                }
            }
        }
        Data::Public { files, samples_per_epoch } => check_files(files, *samples_per_epoch),
        // See `check_external`.
        Data::Indexed { .. } | Data::Sites(_) => Ok(()),
    }
}

fn check_files(files: &[DataFile], samples: u64) -> Result<(), ManifestError> {
    need((1..=1 << 48).contains(&samples), "data.public.samples_per_epoch", samples, "1 to 2^48")?;
    need((1..=512).contains(&files.len()), "data.public.files", files.len(), "1 to 512 files")?;
    files.iter().try_for_each(check_file)?;
    let names: BTreeSet<&str> = files.iter().map(|file| file.name.as_str()).collect();
    let found = "a list with a duplicate file name";
    need(names.len() == files.len(), "data.public.files", found, "a list without duplicate names")
}

pub(super) fn check_file(file: &DataFile) -> Result<(), ManifestError> {
    // The name becomes a file's name in a joiner's folder.
    let name =
        is_printable(&file.name, 255) && !file.name.contains(['/', '\\', ':']) && !file.name.starts_with('.');
    let found = format!("{:?}", head(&file.name));
    need(name, "data.public.files.name", found, "a plain file name of 1 to 255 bytes")?;
    let length = (1..=limits::BLOB).contains(&file.length);
    need(length, "data.public.files.length", file.length, "1 to 2^40 bytes")
}

pub(super) fn need(
    holds: bool,
    field: &'static str,
    found: impl ToString,
    allowed: &'static str,
) -> Result<(), ManifestError> {
    if holds { Ok(()) } else { Err(ManifestError::Field { field, found: found.to_string(), allowed }) }
}

/// NaN is within nothing.
fn within(low: f32, high: f32, value: f32) -> bool {
    low <= value && value <= high
}

pub(super) fn is_printable(text: &str, most: usize) -> bool {
    (1..=most).contains(&text.len()) && !text.chars().any(char::is_control)
}

/// The beginning of a possibly long text, for error messages.
fn head(text: &str) -> String {
    text.chars().take(80).collect()
}
