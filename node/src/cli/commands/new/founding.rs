//! Builds the manifest and file list of a new session from the options of `new`.

use std::path::Path;

use driftless_compute::huggingface::MappedModel;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::manifest::{
    Admission, Data, DeadlineBounds, Held, Manifest, ManifestError, Pacing, Preset, SignedManifest,
};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::{Method, MethodName};
use driftless_protocol::model::Model;
use driftless_tables::TableError;

use super::from::{self, Beginning, Source};
use super::schema::ColumnFlags;
use super::table::Request;
use super::{NewArguments, PacingName, data};
use crate::cli::invocation::ExtraOptions;
use crate::creation::config::{self, NewSession, Overrides, SessionConfig};
use crate::creation::{step_size, tables, tuning};
use crate::error::CommandError;
use crate::privacy::Budget;
use crate::session::node::SessionFiles;
use crate::store::Folder;
use crate::terminal::output::Output;
use driftless_tables::preparation::load_tokenizer;
use driftless_tables::preparation::sharding;

/// The manifest and the files that the options ask for, and what is left of the privacy budget. Text that has to be converted is written to `scratch`.
pub(super) fn founding(
    options: &NewArguments,
    extra: &ExtraOptions,
    folder: &Folder,
    signer: &Signer,
    scratch: &Path,
    output: Output,
) -> Result<(NewSession, Option<Budget>), CommandError> {
    let mut budget = extra.budget(&options.privacy);
    let request = &mut Request { flags: &extra.table, budget: &mut budget };
    let founding = build(options, extra, request, folder, signer, scratch, output)?;
    super::disclosure::check(options, founding.manifest.manifest(), output)?;
    extra.expected.report(founding.manifest.manifest(), options.peers, output);
    Ok((founding, budget))
}

fn build(
    options: &NewArguments,
    extra: &ExtraOptions,
    request: &mut Request<'_>,
    folder: &Folder,
    signer: &Signer,
    scratch: &Path,
    output: Output,
) -> Result<NewSession, CommandError> {
    let columns = &extra.columns[..];
    if let Some(path) = &options.manifest {
        data::refuse_columns(columns)?;
        return super::manifest_file::create(path, options, request, signer, scratch, output);
    }
    if let Some(method) = options.method.filter(|method| method.is_for_silos() && !options.table.private) {
        return Err(CommandError::Usage(format!(
            "--method {method} is for federated sessions, in which each site has its own data; add --private"
        )));
    }
    if let Some(path) = &extra.external.tensors {
        return super::external::create(path, options, &extra.external, signer, scratch);
    }
    let imported = match options
        .from
        .as_deref()
        .map(|from| from::source(from, options, extra.base_bits, folder))
        .transpose()?
    {
        Some(Source::Session(parent)) => {
            refuse_epochs(options)?;
            if (ColumnFlags { sheet: None, ..extra.table.clone() }) != ColumnFlags::default() {
                return Err(CommandError::Usage(
                    "the session given with --from determines the columns".into(),
                ));
            }
            let data = data::for_successor(&parent, &options.data, columns, scratch, output)?;
            return from::create(&parent, &NewArguments { data, ..options.clone() }, signer, output);
        }
        Some(Source::Model(imported)) if options.model.is_none() => Some(*imported),
        Some(Source::Model(_)) => {
            let reason =
                "--model cannot be used here, because the folder given with --from determines the model";
            return Err(CommandError::Usage(reason.into()));
        }
        None => None,
    };
    let is_text = imported.is_some() || !columns.is_empty();
    if !is_text && tables::are_described(&options.data, options.model.as_deref()) {
        match super::table::create(options, request, signer, output) {
            Err(CommandError::Table(error @ TableError::TooWide { .. })) if options.model.is_none() => {
                return Err(CommandError::Usage(format!(
                    "{error}. To train on it without a schema, give a model with all its sizes, such as \
                     --model mlp:INPUTS-HIDDEN-CLASSES"
                )));
            }
            // A model with all its sizes reads the table without a schema.
            Err(CommandError::Table(TableError::TooWide { .. })) => {}
            done => return done,
        }
    }
    super::table::refuse_options(options, &extra.table)?;
    without_schema(imported, options, extra, signer, scratch, output)
}

/// A session of a language model, pretrained or not, or of a model that is given with all its sizes.
fn without_schema(
    imported: Option<MappedModel>,
    options: &NewArguments,
    extra: &ExtraOptions,
    signer: &Signer,
    scratch: &Path,
    output: Output,
) -> Result<NewSession, CommandError> {
    let columns = &extra.columns[..];
    let beginning = options.from.as_deref().zip(imported);
    let mut beginning = beginning
        .map(|(from, model)| from::beginning(from, model, options, extra.base_bits, scratch, output))
        .transpose()?;
    let prepared = beginning
        .as_mut()
        .map(|beginning| data::for_model(beginning, options, columns, scratch))
        .transpose()?;
    let has_conversations = prepared.as_ref().is_some_and(|prepared| prepared.summary.has_conversations());
    let preset = match &beginning {
        Some(beginning) => beginning.preset(has_conversations, output)?,
        None => Manifest::preset(options.model.as_deref().unwrap_or(Model::NAMES[0]))
            .map_err(|error| CommandError::Usage(error.to_string()))?,
    };
    let is_tuned = beginning.is_some();
    let with = |method, period| {
        let requested = Overrides { method: Some(method), period, ..overrides(options) };
        if is_tuned { tuning::apply(requested, preset.clone()) } else { requested.apply(preset.clone()) }
    };
    let (default, voters) = (method(options, &preset.model), committee(&options.committee, signer.key())?);
    let sizing = extra.expected.choose(options, default, &voters, |method| with(method, options.period).ok());
    let mut preset = match sizing {
        Some(sizing) => with(sizing.method, Some(sizing.period))?,
        None => with(default, options.period)?,
    };
    if let (None, Method::Ef21(_)) = (options.gamma, &preset.method)
        && let Some(gamma) = step_size::of_data(&preset, &options.data).map_err(config::TermsError::from)?
    {
        let known = Overrides { gamma: Some(gamma), ..Overrides::default() };
        preset = known.apply(preset)?;
        output.note(&format!(
            "note: EF21 uses step size gamma = {gamma:e}, derived from the smoothness constant of the data"
        ));
    }
    let (tokenizer, parameters, files) = match beginning {
        Some(Beginning { tokenizer, parameters, files, .. }) => (tokenizer, parameters, files),
        None => (options.tokenizer.clone(), None, SessionFiles::default()),
    };
    let mut terms = SessionConfig { tokenizer, parameters, ..terms_of(options, preset, signer)? };
    let has_prompts = prepared.as_ref().is_some_and(|prepared| prepared.summary.has_prompts());
    if terms.preset.model.is_of_texts() {
        terms.data = data::files(prepared, &terms, &options.data, columns, scratch, output)?;
    } else {
        refuse_epochs(options)?;
        data::refuse_columns(columns)?;
    }
    if terms.preset.model.is_of_texts() && !options.table.private && sharding::is_large(&terms.data) {
        terms.data = vec![data::shards(&terms, files.companions.is_some(), scratch, output)?];
    }
    let NewSession { manifest, files } =
        with_data(terms, files, is_tuned, has_prompts, options, signer, output)?;
    let Some(mut sizing) = sizing else { return Ok(NewSession { manifest, files }) };
    // Fine-tuning has shortened the period by now. The genesis state depends on none of the other settings.
    sizing.period = manifest.manifest().method.period();
    let manifest = SignedManifest::seal(sizing.apply(manifest.manifest().clone()), signer)
        .map_err(config::TermsError::from)?;
    Ok(NewSession { manifest, files })
}

/// Counts the samples of the prepared dataset, plans the session's length from them, and signs the manifest.
fn with_data(
    mut terms: SessionConfig,
    files: SessionFiles,
    is_tuned: bool,
    has_prompts: bool,
    options: &NewArguments,
    signer: &Signer,
    output: Output,
) -> Result<NewSession, CommandError> {
    let seed = config::random_seed()?;
    // Validate the dataset now, even if it is private.
    let tokenizer = terms.tokenizer.as_deref();
    let read = |path| load_tokenizer(path, files.companions.is_some(), move |text| output.note(text));
    let tokenizer = tokenizer.map(read).transpose().map_err(config::TermsError::from)?;
    let listed = config::list_data_as(&terms.data, tokenizer.as_ref(), &terms.preset.model, seed);
    let mut data = listed.map_err(|error| data::with_given_name(error, &terms.data, &options.data))?;
    let own = match data.held() {
        Held::ByAll { samples_per_epoch, .. } => samples_per_epoch * u64::from(terms.preset.model.context()),
        Held::ByEach { .. } => 0,
    };
    if options.table.private {
        data = Data::Private { max_tokens_per_slot: config::MOST_TOKENS };
    }
    // The sizes of other sites' datasets are unknown, so assume that they match this one.
    let all = if options.table.private { own * u64::from(options.peers) } else { own };
    let is_open_ended = options.tokens.or(options.stop_at).is_none();
    let epochs = options.epochs.or((has_prompts && is_open_ended).then_some(tuning::INSTRUCTION_EPOCHS));
    plan_epochs(&mut terms, all, &NewArguments { epochs, ..options.clone() }, is_tuned, output);
    Ok(config::create_with_files(&terms, data, files, seed, signer)?)
}

/// The method given with `--method`, or the default for the other options.
pub(crate) fn method(options: &NewArguments, model: &Model) -> MethodName {
    let is_private = options.table.private || options.privacy.terms().is_some();
    driftless_presets::defaults::method_for(model, &overrides(options), options.from.is_some(), is_private)
}

/// Rejects `--epochs`, which needs the size of a new session's dataset.
fn refuse_epochs(options: &NewArguments) -> Result<(), CommandError> {
    match options.epochs {
        None => Ok(()),
        Some(_) => Err(CommandError::Usage(
            "--epochs applies only to a new session on a text dataset or a table; use --stop-at to set the length of \
             this one"
                .into(),
        )),
    }
}

/// Sets the length of the learning rate schedule, and with `--epochs` of the session, from the dataset's
/// size.
fn plan_epochs(
    terms: &mut SessionConfig,
    tokens: u64,
    options: &NewArguments,
    is_tuned: bool,
    output: Output,
) {
    let planned = options.tokens.or(options.stop_at);
    let usual = Some(tuning::EPOCHS).filter(|_| is_tuned && planned.is_none());
    if let Some(epochs) = options.epochs.or(usual) {
        let all = tokens.saturating_mul(epochs.into());
        terms.preset.training.budget_tokens = all;
        terms.stop_at = options.epochs.map(|_| all);
        let end = if options.epochs.is_some() { "ends" } else { "reaches its minimum" };
        let what = if options.epochs.is_some() { "the session" } else { "the learning rate" };
        let passes = if epochs == 1 { "1 epoch".into() } else { format!("{epochs} epochs") };
        output.note(&format!("note: {what} {end} after {all} tokens ({passes})"));
    }
    if is_tuned && options.period.is_none() {
        tuning::set_period(terms, terms.preset.training.budget_tokens, options.peers);
    }
}

/// The configuration that applies to every kind of session.
pub(super) fn terms_of(
    options: &NewArguments,
    preset: Preset,
    signer: &Signer,
) -> Result<SessionConfig, CommandError> {
    let committee = match (&preset.method, options.committee.as_str()) {
        // `elected` is only the default; FedCompass needs a sole voter as its coordinator.
        (Method::FedCompass(_), "elected") => Committee::Steward { key: signer.key() },
        (_, text) => committee(text, signer.key())?,
    };
    Ok(SessionConfig {
        name: options.name.clone(),
        preset,
        data: options.data.clone(),
        tokenizer: None,
        parameters: None,
        committee,
        admission: admission(options, signer),
        combine: options.combine.unwrap_or_default(),
        stop_at: options.stop_at,
        deadline: config::deadline_for(options.method, DeadlineBounds::default()),
        pacing: pacing(options).unwrap_or(Pacing::Uniform),
    })
}

/// The value of `--pacing`, if given.
pub(super) fn pacing(options: &NewArguments) -> Option<Pacing> {
    options.pacing.map(|name| match name {
        PacingName::Uniform => Pacing::Uniform,
        PacingName::Decoupled => Pacing::DECOUPLED,
    })
}

/// The hyperparameters given on the command line.
pub(crate) fn overrides(options: &NewArguments) -> Overrides {
    Overrides {
        method: options.method,
        period: options.period,
        codec: options.codec,
        learning_rate: options.learning_rate,
        batch: options.batch,
        budget_tokens: options.tokens.or(options.stop_at),
        gamma: options.gamma,
        members: Some(options.peers),
        proximal: options.proximal,
        combine: options.combine,
        ..Overrides::default()
    }
}

/// Admission by this key's invitations, unless the session is open.
pub(super) fn admission(options: &NewArguments, signer: &Signer) -> Admission {
    match options.open {
        true => Admission::Open,
        false => Admission::Invitation { issuer: signer.key() },
    }
}

/// Parses `sole-voter` (or its alias `steward`), `named:KEY,...` or `elected`.
pub(super) fn committee(text: &str, own: PeerKey) -> Result<Committee, CommandError> {
    match text.split_once(':') {
        None if matches!(text, "sole-voter" | "steward") => Ok(Committee::Steward { key: own }),
        None if text == "elected" => Ok(Committee::Elected { founder: own }),
        Some(("named", list)) => {
            let key = |text: &str| {
                PeerKey::from_hex(text.trim()).ok_or_else(|| {
                    CommandError::Usage(format!(
                        "--committee: {text:?} is not a key; expected the 64 hex digits that `driftless \
                         identity` prints"
                    ))
                })
            };
            let mut keys = list.split(',').map(key).collect::<Result<Vec<_>, _>>()?;
            keys.sort_unstable();
            keys.dedup();
            let committee = Committee::Named { keys, quorum: QuorumRule::TwoThirds };
            committee.check().map_err(|error| CommandError::Usage(ManifestError::from(error).to_string()))?;
            Ok(committee)
        }
        _ => Err(CommandError::Usage(format!(
            "--committee must be elected, sole-voter or named:KEY,KEY,..., not {text:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committees_are_parsed_or_rejected_with_a_message() {
        let own = Signer::from_seed([1; 32]).key();
        for name in ["sole-voter", "steward"] {
            assert_eq!(committee(name, own).unwrap(), Committee::Steward { key: own });
        }
        assert_eq!(committee("elected", own).unwrap(), Committee::Elected { founder: own });
        let other = Signer::from_seed([2; 32]).key();
        let Committee::Named { keys, .. } = committee(&format!("named:{own},{other}"), own).unwrap() else {
            panic!("a named committee")
        };
        assert!(keys.len() == 2 && keys[0] < keys[1]);
        assert!(committee("named:abc", own).unwrap_err().to_string().contains("64 hex digits"));
        assert!(committee("chaos", own).is_err());
    }
}
