//! Creates a session that continues from a certified state of another session.
//!
//! The new session inherits all arrays bit for bit, the model, method, training and data configuration, the
//! dataset position after the last leased sample, and the token count, so the learning rate schedule
//! continues. Members, leases, voters and heights start afresh under a new session id.
//!
//! Samples that were leased but not counted are skipped until the next epoch. Inner optimizers are local and
//! start afresh, and so do EF21's estimates, because the members differ.

use std::path::PathBuf;

use driftless_compute::shards::Index;
use driftless_presets::settings::derive_extensions;
use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{
    Admission, Data, DataFile, Held, Manifest, ManifestError, Optimizer, Origin, Pacing, Parent, Preset,
    Rows, SignedManifest,
};
use driftless_protocol::agreed::state::State;
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::Combine;
use driftless_protocol::model::Model;

use crate::creation::config::{
    NewSession, Overrides, TermsError, clip_for, list_file, random_seed, refuse_open_median,
};
use driftless_runtime::offline::verify::{Problem, Step, charter_of, credit, verify};
use driftless_runtime::offline::{Offline, OfflineError};
use driftless_runtime::session::node::SessionFiles;
use driftless_runtime::store::{self, SessionFolder};

/// The creator's options for a session that continues from another.
#[derive(Debug, Clone)]
pub(crate) struct SuccessionOptions {
    /// The new session's name.
    pub name: String,
    /// The model, if one was given; it must be the parent's.
    pub model: Option<Model>,
    /// Local copies of the dataset.
    pub data: Vec<PathBuf>,
    /// A local copy of the tokenizer.
    pub tokenizer: Option<PathBuf>,
    /// The aggregation rule, if it differs from the parent's.
    pub combine: Option<Combine>,
    /// The pacing, if it differs from the parent's.
    pub pacing: Option<Pacing>,
    /// Hyperparameters to change.
    pub overrides: Overrides,
    /// Who votes.
    pub committee: Committee,
    /// Who may join.
    pub admission: Admission,
    /// Counted tokens, the other session's included, at which the new one ends.
    pub stop_at: Option<u64>,
}

/// Why a session cannot be created from another.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SuccessionError {
    /// Its state cannot be read.
    #[error(transparent)]
    Offline(#[from] OfflineError),
    /// Its folder is damaged.
    #[error(
        "cannot continue from a damaged folder (`driftless verify` finds {count} problems). The first is: \
         {problem}"
    )]
    Damaged {
        /// The first problem.
        problem: Box<Problem>,
        /// The number of problems.
        count: usize,
    },
    /// It has no block.
    #[error("session {} has no certified block yet, so there is no state to continue from", .0.short())]
    Nothing(Hash),
    /// A different model was given.
    #[error(
        "session {} trains a different model; omit --model to continue with its model, or omit --from to \
         start from scratch",
        .0.short()
    )]
    OtherModel(Hash),
    /// A different dataset was given.
    #[error(
        "session {} trains on a different dataset; omit --data to continue with its dataset. Only `new --from` \
         can change the dataset, and only of a language model's session with rules 6 or later",
        .0.short()
    )]
    OtherData(Hash),
    /// A different tokenizer was given.
    #[error("session {} uses a different tokenizer, or none; omit --tokenizer to continue with its own", .0.short())]
    OtherTokenizer(Hash),
    /// The parent has reached its token limit.
    #[error(
        "session {} has reached its limit of {stop_at} tokens ({tokens} counted); give the new session \
         more with --epochs, or a higher total with --stop-at",
        .session.short()
    )]
    Over {
        /// The session.
        session: Hash,
        /// The tokens that it counted.
        tokens: u64,
        /// Its token limit.
        stop_at: u64,
    },
    /// The new token limit has already been reached.
    #[error(
        "--stop-at {stop_at} must be greater than the {tokens} tokens that session {} has already counted, \
         because the new session continues that count",
        .session.short()
    )]
    TooSoon {
        /// The session.
        session: Hash,
        /// The tokens that it counted.
        tokens: u64,
        /// The given limit.
        stop_at: u64,
    },
    /// A file, or randomness.
    #[error(transparent)]
    SessionConfig(#[from] TermsError),
    /// The new manifest is not valid.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

/// The newest state of a session's folder, after everything in the folder was verified.
pub(crate) fn read_parent(
    folder: &SessionFolder,
    on_progress: &mut dyn FnMut(Step),
) -> Result<Offline, SuccessionError> {
    let verified = verify(folder, false, on_progress)?;
    let count = verified.problems.len();
    if let Some(problem) = verified.problems.into_iter().next() {
        return Err(SuccessionError::Damaged { problem: Box::new(problem), count });
    }
    let parent = Offline::load(folder.clone())?;
    match parent.state.control.height {
        0 => Err(SuccessionError::Nothing(parent.charter.session)),
        _ => Ok(parent),
    }
}

/// The parent's manifest with its owner's changes, and without an owner.
pub(crate) fn as_changed(parent: &Offline) -> Result<Manifest, SuccessionError> {
    let (charter, control) = (&parent.charter, &parent.state.control);
    let mut manifest = Manifest { stop_at: charter.stop_at(control), ..charter.manifest.clone() };
    if let Some(period) = control.changed_periods().next() {
        let preset = Preset {
            model: manifest.model,
            method: manifest.method.clone(),
            training: manifest.training.clone(),
        };
        manifest.method = Overrides { period: Some(period), ..Overrides::default() }.apply(preset)?.method;
        manifest.timed_rounds = None;
    }
    let training = &mut manifest.training;
    training.budget_tokens = charter.moved_end(control).unwrap_or(training.budget_tokens);
    training.learning_rate *= control.rate_factor();
    if let Optimizer::Muon { learning_rate } = &mut training.optimizer {
        *learning_rate *= control.rate_factor();
    }
    if manifest.keeps_minimum {
        manifest.min_members = charter.min_sites(control) as u16;
        if let Data::Table { rows: Rows::Sites(sites), .. } = &mut manifest.data {
            sites.start_with = std::mem::take(&mut manifest.min_members);
        }
    }
    // The end is a number of tokens from here on.
    manifest.pooled_epochs = false;
    manifest.epoch_samples = charter.pooled_epoch(control).or(manifest.epoch_samples);
    manifest.set_owner(None);
    Ok(manifest)
}

/// Lets the totals in a new session's folder begin with the parent's tokens and names. Updates count afresh, like rounds.
pub(crate) fn inherit_credit(parent: &SessionFolder, own: &SessionFolder) -> Result<(), OfflineError> {
    let mut credit = credit(parent, &*charter_of(parent)?)?;
    credit.height = 0;
    credit.totals.retain(|_, total| total.tokens > 0);
    credit.totals.values_mut().for_each(|total| total.updates = 0);
    Ok(store::credit::write(own, credit)?)
}

/// Builds and signs the manifest of a session that continues from `parent`, with the `inherited` settings and dataset.
///
/// With `starts_epoch`, the position moves on to the start of an epoch, so that one epoch covers all of a new dataset.
pub(crate) fn create(
    parent: &Offline,
    inherited: &Manifest,
    options: &SuccessionOptions,
    starts_epoch: bool,
    creator: &Signer,
) -> Result<NewSession, SuccessionError> {
    let session = parent.charter.session;
    if options.model.is_some_and(|model| model != inherited.model) {
        return Err(SuccessionError::OtherModel(session));
    }
    let follows = |combine: Combine| combine.follows().is_some();
    if options.combine.is_some_and(|combine| follows(combine) != follows(inherited.combine)) {
        let reason = "cannot switch FedHyper on or off when continuing from another session";
        return Err(TermsError::Unused { option: "--aggregation", reason }.into());
    }
    let files = files_of(parent, inherited, options)?;
    let mut origin = Parent::of(session, &parent.state, random_seed()?);
    if let (Held::ByAll { samples_per_epoch, .. }, true) = (inherited.data.held(), starts_epoch) {
        origin.position = origin.position.next_multiple_of(samples_per_epoch.max(1));
    }
    let Preset { method, training, .. } = options.overrides.apply(Preset {
        model: inherited.model,
        method: inherited.method.clone(),
        training: inherited.training.clone(),
    })?;
    let clip = inherited.clip.or(clip_for(&options.committee, options.admission, &method));
    // An aggregation's name does not tell the number of pieces that was chosen for it.
    let combine = options.combine.filter(|given| given.to_string() != inherited.combine.to_string());
    let mut manifest = Manifest {
        name: options.name.clone(),
        method,
        training,
        committee: options.committee.clone(),
        admission: options.admission,
        combine: combine.unwrap_or(inherited.combine),
        pacing: options.pacing.unwrap_or(inherited.pacing),
        stop_at: stop_at(session, inherited, options, origin.tokens)?,
        clip,
        ..inherited.clone().with_current_rules()
    };
    let (companions, base) = (inherited.origin.companions().cloned(), inherited.origin.base().cloned());
    manifest.origin = Origin::Session(origin).with_files(companions, base);
    refuse_open_median(&manifest)?;
    // These rounds were planned for the parent's settings.
    if manifest.method != inherited.method || manifest.combine != inherited.combine {
        manifest.fast_rounds = None;
    }
    manifest.timed_rounds.take_if(|_| options.overrides.period.is_some() || options.pacing.is_some());
    // The parent has begun already, but its sites must come again.
    (manifest.min_members, manifest.imported_adapters) =
        (if manifest.keeps_minimum { manifest.min_members } else { 0 }, false);
    derive_extensions(&mut manifest);
    manifest.set_owner(Some(creator.key()));
    super::disclosure::restrict_readers(&mut manifest, true);
    let control = Charter::new(manifest.clone())?.genesis_control();
    let genesis = State { control: control.into(), ..parent.state.clone().without_estimates() }.digest();
    Ok(NewSession { manifest: SignedManifest::seal(Manifest { genesis, ..manifest }, creator)?, files })
}

/// The new session's token limit: the given one, or the parent's.
fn stop_at(
    session: Hash,
    inherited: &Manifest,
    options: &SuccessionOptions,
    tokens: u64,
) -> Result<Option<u64>, SuccessionError> {
    match (options.stop_at, inherited.stop_at) {
        (Some(stop_at), _) if stop_at <= tokens => Err(SuccessionError::TooSoon { session, tokens, stop_at }),
        (None, Some(stop_at)) if stop_at <= tokens => Err(SuccessionError::Over { session, tokens, stop_at }),
        (given, before) => Ok(given.or(before)),
    }
}

/// The parent's files, from its folder or from the given paths.
fn files_of(
    parent: &Offline,
    inherited: &Manifest,
    options: &SuccessionOptions,
) -> Result<SessionFiles, SuccessionError> {
    let session = parent.charter.session;
    let data = match inherited.data.held() {
        _ if options.data.is_empty() => parent.texts()?,
        Held::ByAll { files, .. } if are(files, &options.data)? => options.data.clone(),
        Held::ByAll { .. } => return Err(SuccessionError::OtherData(session)),
        Held::ByEach { .. } => options.data.clone(),
    };
    if data.iter().filter_map(|path| Index::open(path).ok()).any(|index| index.missing().next().is_some()) {
        let reason = "is needed, because this folder has only some of the shards of the session's dataset";
        return Err(TermsError::Unused { option: "--data", reason }.into());
    }
    let tokenizer = match &options.tokenizer {
        None => parent.tokenizer(),
        Some(path) if are(inherited.tokenizer.as_slice(), std::slice::from_ref(path))? => Some(path.clone()),
        Some(_) => return Err(SuccessionError::OtherTokenizer(session)),
    };
    let pages = parent.state.pages().cloned().collect();
    Ok(SessionFiles { data, tokenizer, pages, companions: parent.companions(), base: parent.base() })
}

/// Whether the files at `paths` are those of the list, in its order.
fn are(files: &[DataFile], paths: &[PathBuf]) -> Result<bool, TermsError> {
    let given = paths.iter().map(|path| list_file(path)).collect::<Result<Vec<_>, _>>()?;
    Ok(files.iter().map(|file| file.root).eq(given.iter().map(|file| file.root)))
}

#[cfg(test)]
mod tests;
