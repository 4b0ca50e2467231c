//! A session of a language model, pretrained or not, or of a tabular model that is given with all its sizes.

use std::path::PathBuf;

use driftless_datasets::preparation::{load_tokenizer, sharding};
use driftless_presets::settings::{self, default_tokens};
use driftless_protocol::agreed::manifest::{Data, Held, Manifest, Preset};

use super::pretrained::{Pretrained, Weights, add_copies};
use super::texts::{self, TextOptions, Texts};
use crate::creation::config::{self, Overrides, SessionConfig, TermsError};
use crate::creation::draft::Draft;
use crate::creation::hub::Name;
use crate::creation::outlook::Outlook;
use crate::creation::request::{Creator, Request, for_estimates};
use crate::creation::{forecast, step_size, tuning};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_protocol::planner;
use driftless_runtime::engine::memory;
use driftless_runtime::session::node::SessionFiles;

/// A session without an end does most of its training after its schedule, at this share of the peak learning rate.
pub(super) const LASTING_RATE: f32 = 0.25;

/// A model that is trained from scratch.
pub(crate) struct Untrained {
    pub preset: Preset,
    pub text: TextOptions,
}

impl Untrained {
    /// The model with a name such as `gpt:tiny` or `mlp:64-32-10`.
    pub(crate) fn named(name: &str, text: TextOptions) -> Result<Untrained, TermsError> {
        Ok(Untrained { preset: Manifest::preset(name)?, text })
    }
}

/// A model with its default hyperparameters, and what it brings along.
struct Start<'a> {
    preset: Preset,
    columns: &'a [String],
    tokenizer: Option<PathBuf>,
    parameters: Option<Vec<f32>>,
    files: SessionFiles,
    /// The dataset of a pretrained model, which is prepared first because the context length depends on it.
    prepared: Option<Texts>,
}

pub(in crate::creation) fn untrained(
    model: &Untrained,
    request: &Request,
    seed: [u8; 32],
    creator: Creator<'_>,
) -> Result<Draft, CommandError> {
    check_memory(&model.preset, request, creator.will_run)?;
    let start = Start {
        preset: model.preset.clone(),
        columns: &model.text.columns,
        tokenizer: model.text.tokenizer.clone(),
        parameters: None,
        files: SessionFiles::default(),
        prepared: None,
    };
    draft(start, request, seed, creator)
}

/// Refuses a model before its initial parameters are allocated, if it cannot be trained here, or only held unless it `will_run`.
fn check_memory(preset: &Preset, request: &Request, will_run: bool) -> Result<(), CommandError> {
    let needs = planner::memory(&for_estimates(preset.clone()), request.peers.count(), 1);
    // The initial parameters exist twice while their pages are made.
    let least = 8 * preset.model.parameters();
    match memory::total().filter(|total| least > *total) {
        None => Ok(()),
        Some(total) => Err(CommandError::Failed(format!(
            "this session does not fit: it needs about {} of memory, but this machine has {}; use a smaller model",
            bytes(if will_run { needs.total().max(least) } else { least }),
            bytes(total)
        ))),
    }
}

pub(in crate::creation) fn pretrained(
    model: &Pretrained,
    request: &Request,
    seed: [u8; 32],
    creator: Creator<'_>,
) -> Result<Draft, CommandError> {
    let mut weights = model.load(request, creator)?;
    let texts = texts::for_model(&mut weights, model, request, creator.scratch)?;
    let mut preset = weights.preset(texts.prepared.summary.has_conversations(), creator.output)?;
    // One long sample lengthens every row, and must not change the number of steps. A site's lengths stay secret.
    if !request.sites.are_private {
        preset.training.batch =
            texts.prepared.summary.rows_for(preset.training.batch, preset.model.context() as usize);
    }
    let Weights { tokenizer, mut parameters, files, .. } = weights;
    if let Some(adapter) = &model.adapter {
        parameters = super::adapter::parameters(adapter, &preset.model, files.base.as_deref())?;
    }
    let start =
        Start { preset, columns: &model.text.columns, tokenizer, parameters, files, prepared: Some(texts) };
    let mut draft = draft(start, request, seed, creator)?;
    draft.manifest.imported_adapters = model.adapter.is_some();
    draft.manifest.hub_model = Name::pinned_model(&model.folder);
    Ok(draft)
}

fn draft(
    start: Start<'_>,
    request: &Request,
    seed: [u8; 32],
    creator: Creator<'_>,
) -> Result<Draft, CommandError> {
    let Start { preset, columns, tokenizer, parameters, mut files, prepared } = start;
    let (is_tuned, output) = (prepared.is_some(), creator.output);
    let has_prompts = prepared.as_ref().is_some_and(|texts| texts.prepared.summary.has_prompts());
    let requested = Overrides { method: Some(request.method(&preset.model)), ..request.overrides };
    let mut preset = if is_tuned { tuning::apply(requested, preset) } else { requested.apply(preset) }?;
    if request.overrides.gamma.is_none()
        && preset.method.sends_gradients()
        && let Some(gamma) = step_size::of_data(&preset, &request.data).map_err(TermsError::from)?
    {
        preset = with_step_size(preset, gamma, request, output)?;
    }
    let mut config = SessionConfig { tokenizer, ..request.config(preset, creator.signer.key())? };
    let mut held_out = None;
    if config.preset.model.is_of_texts() {
        (config.data, held_out) = texts::files(prepared, &config, columns, request, creator)?;
        if !request.sites.are_private && sharding::is_large(&config.data) {
            config.data = vec![texts::shards(&config, files.companions.is_some(), creator)?];
        }
    }
    let (data, tokens) = list(&config, files.companions.is_some(), request, seed, output)?;
    let is_open_ended = request.overrides.budget_tokens.is_none();
    let is_new_on_shared_text = !is_tuned && config.preset.model.is_of_texts() && !data.is_private();
    if is_new_on_shared_text && is_open_ended {
        config.preset.training.budget_tokens = default_tokens(&config.preset.model, Some(tokens));
    }
    let epochs = request.epochs.or((has_prompts && is_open_ended).then_some(tuning::INSTRUCTION_EPOCHS));
    let mut outlook = Outlook::default();
    if let Some(passes) = epochs.or((is_tuned && is_open_ended).then_some(tuning::EPOCHS)) {
        outlook.details.push(plan_epochs(
            &mut config,
            tokens,
            passes,
            epochs.is_some() && !request.is_forever,
        ));
    }
    let has_default_end = config.stop_at.is_none() && request.ends_by_default();
    if has_default_end {
        config.stop_at = Some(config.preset.training.budget_tokens);
    }
    let model = parameters.map(|parameters| (parameters, files.companions.take()));
    let mut draft = config.draft(data, files, seed)?;
    draft.manifest.check().map_err(TermsError::from)?;
    if is_new_on_shared_text {
        outlook.details.extend(forecast::check_length(&draft.manifest, tokens, output));
    }
    let settings = settings::decide(draft.manifest, &request.requested());
    let useful_peers = request.peers.is_given().then(|| settings.useful_peers()).flatten();
    let settings = forecast::for_likely_peers(settings, request);
    outlook
        .details
        .extend(forecast::speedup(&settings, request, useful_peers).map(|text| format!("plan: {text}")));
    outlook.speedup = forecast::brief_speedup(&settings, request);
    draft.manifest = settings.manifest.clone();
    if let Some((parameters, companions)) = model {
        draft = draft.with_model(&parameters, companions)?;
    }
    draft.manifest.validation = held_out;
    if is_tuned {
        add_copies(&mut draft.manifest, creator.scratch)?;
    }
    if request.sites.are_private {
        let samples = tokens / u64::from(request.peers.count()) / u64::from(draft.manifest.model.context());
        draft.manifest.max_site_weight = Some(request.max_site_weight(samples));
        if epochs.is_some() {
            let expected = tokens / u64::from(draft.manifest.model.context());
            crate::creation::epochs::pool(&mut draft.manifest, expected, request, output);
        }
    }
    if request.is_forever {
        draft.manifest.training.final_share = draft.manifest.training.final_share.max(LASTING_RATE);
    }
    (draft.has_default_end, draft.settings, draft.outlook) = (has_default_end, Some(settings), outlook);
    Ok(draft)
}

/// Gives EF21 the step size that was derived from the data.
pub(super) fn with_step_size(
    preset: Preset,
    gamma: f32,
    request: &Request,
    output: Output,
) -> Result<Preset, CommandError> {
    if request.privacy.is_some() && request.sites.are_private {
        return Err(CommandError::Usage(
            "this method's step size would be computed from this site's rows, which the privacy budget does not cover; give it \
             with --gamma".into(),
        ));
    }
    output.note(&format!(
        "note: EF21 uses step size gamma = {gamma:e}, derived from the smoothness constant of the data"
    ));
    Ok(Overrides { gamma: Some(gamma), ..Overrides::default() }.apply(preset)?)
}

/// The manifest's data section, and the tokens of one epoch. This validates the dataset, even if it is private.
fn list(
    config: &SessionConfig,
    is_pretrained: bool,
    request: &Request,
    seed: [u8; 32],
    output: Output,
) -> Result<(Data, u64), CommandError> {
    let read = |path| load_tokenizer(path, is_pretrained, move |text| output.note(text));
    let tokenizer = config.tokenizer.as_deref().map(read).transpose().map_err(TermsError::from)?;
    let listed = config::list_data_as(&config.data, tokenizer.as_ref(), &config.preset.model, seed);
    let data = listed.map_err(|error| texts::with_given_name(error, &config.data, &request.data))?;
    let own = match data.held() {
        Held::ByAll { samples_per_epoch, .. } => samples_per_epoch * u64::from(config.preset.model.context()),
        Held::ByEach { .. } => 0,
    };
    Ok(match request.sites.are_private {
        // The sizes of other sites' datasets are unknown, so assume that they match this one.
        true => (
            Data::Private { max_tokens_per_slot: config::MOST_TOKENS },
            own * u64::from(request.peers.count()),
        ),
        false => (data, own),
    })
}

/// Makes the learning rate schedule last for `epochs` of `tokens` each, and the session too if it `ends` with it. Returns a note
/// that says so.
fn plan_epochs(config: &mut SessionConfig, tokens: u64, epochs: u32, ends: bool) -> String {
    let all = tokens.saturating_mul(epochs.into());
    config.preset.training.budget_tokens = all;
    config.stop_at = ends.then_some(all);
    let what = if ends { "the session ends" } else { "the learning rate reaches its minimum" };
    format!("note: {what} after {all} tokens ({})", crate::creation::epochs::text(epochs))
}
