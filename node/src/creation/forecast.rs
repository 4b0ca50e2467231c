//! Tells the creator of a session what to expect of it.

use driftless_presets::settings::{Settings, decide, default_tokens};
use driftless_protocol::agreed::manifest::{Data, DataFile, Manifest, Preset};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::planner::{Circumstances, Line, plan};

use super::config::{Overrides, preset_of};
use super::fine_tuning::FineTuning;
use super::request::{Request, for_estimates};
use super::source::Source;
use super::whole_job::{WholeJob, lead};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::engine::shape_of;

/// Below this share of counted compute, `new` warns.
const LOW_SHARE: f64 = 0.7;
/// A speedup is low below this share of their number.
const LOW_SPEEDUP: f64 = 0.4;
/// With more passes over its text, a language model mostly memorizes it.
const MANY_PASSES: f64 = 16.0;
/// A smaller factor than this is not worth a change of plan.
const CLEAR_GAIN: f64 = 1.15;
const ONE_MACHINE: &str = ". One machine is the better choice for this job";

/// What `new` decides with these `overrides` for the request's model, or for the `tuned` one, if its dataset is large enough.
pub(crate) fn settings(
    request: &Request,
    tuned: Option<FineTuning>,
    overrides: Overrides,
) -> Result<Settings, CommandError> {
    let named = |model| Overrides { method: Some(request.method(&model)), ..overrides };
    let Manifest { model, method, mut training, mut data, tokenizer, origin, .. } =
        match (tuned, &request.source) {
            (Some(tuned), _) => tuned.draft(named(preset_of(&tuned.shape.into())?.model))?,
            (None, Source::Untrained(model)) => {
                for_estimates(named(model.preset.model).apply(model.preset.clone())?)
            }
            _ => return Err(CommandError::Usage("only a model can be planned".into())),
        };
    if !request.sites.are_private {
        let file = DataFile { name: "dataset".into(), length: 1, root: Default::default() };
        data = Data::Public { files: vec![file], samples_per_epoch: 1 };
        if tuned.is_none() && model.is_of_texts() && overrides.budget_tokens.is_none() {
            training.budget_tokens = default_tokens(&model, None);
        }
    }
    let stop_at = request.stop_at.or((!request.is_forever).then_some(training.budget_tokens));
    let config = request.config(Preset { model, method, training }, Default::default())?;
    let draft =
        Manifest { tokenizer, origin, stop_at, ..config.draft(data, Default::default(), [0; 32])?.manifest };
    draft.check().map_err(|error| CommandError::Usage(error.to_string()))?;
    let mut requested = request.requested();
    requested.overrides = overrides;
    Ok(for_likely_peers(decide(draft, &requested), request))
}

/// The same session, with the estimates for [`Request::likely_peers`].
pub(super) fn for_likely_peers(mut settings: Settings, request: &Request) -> Settings {
    if request.likely_peers() != request.peers {
        let estimate = settings.estimate(&request.likely_peers());
        (settings.around, settings.speedup) = (estimate.around, settings.speedup.and(Some(estimate.speedup)));
    }
    settings
}

/// Returns a note on the share of the peers' compute that will be counted, and warns if it is low. `around` is that of the
/// [`Settings`], if the session has them.
pub(crate) fn check_share(
    manifest: &Manifest,
    request: &Request,
    around: Option<Circumstances>,
    output: Output,
) -> Option<String> {
    let (peers, is_given) = (request.likely_peers(), request.peers.is_given());
    let is_shared_text = manifest.model.is_of_texts() && !manifest.data.is_private();
    if !(is_given || is_shared_text) || manifest.method.is_asynchronous() {
        return None;
    }
    let (around, contributors) = (around.unwrap_or_else(|| peers.circumstances(manifest)), peers.count());
    let (plan, Line { up, down }) = (plan(manifest, &around), around.lines.contributor);
    let voters = match around.lines.voter {
        same if same == around.lines.contributor => String::new(),
        Line { up, down } => format!(" (voters: {up} and {down})"),
    };
    let share = plan.counted_share(&around.peers);
    let spread = peers
        .spread
        .map_or(String::new(), |factor| format!(" on average (a quarter of them {factor} times as fast)"));
    let note = format!(
        "plan: with {contributors} peers at {up} up, {down} down{voters} and {}{:.2} steps per second{spread}, about {:.0}% of their compute \
         is counted (codec {}, period {}, aggregation {}{}, up to {} contributors per round, {} voters){}",
        if peers.has_speed() { "" } else { "an assumed " },
        around.steps_per_second,
        100.0 * share,
        manifest.method.encoding(),
        request.overrides.period.unwrap_or(plan.steps),
        manifest.combine,
        if manifest.forwarding { ", voters forward the updates" } else { "" },
        manifest.max_contributors,
        around.peers.voters,
        match manifest.features().planned_link {
            Some(_) if peers.peer_up.is_none() =>
                ". Rounds are paced for these links; give others with --peer-up and --peer-down",
            _ => "",
        },
    );
    if share < LOW_SHARE && is_given {
        output.note(&format!(
            "warning: these {contributors} peers would do the work of {:.1}. Faster links (--peer-up, --voter-down), a \
             larger --batch, a longer --period or a smaller model would help",
            share * f64::from(contributors)
        ));
    }
    Some(note)
}

fn fibre() -> Rate {
    Rate::bytes_per_second(125_000_000)
}

/// The expected peers' speedup if the seats go to members with 1 Gbit/s, as they would in this session.
pub(crate) fn speedup_with_fast_voters(settings: &Settings) -> Option<f64> {
    let mut around = settings.around;
    around.lines.voter = Line { up: fibre(), down: fibre() };
    let speedup = settings.under(around).speedup?;
    // A reserve is not counted, and so cannot be elected.
    (settings.manifest.fast_voters && !settings.manifest.features().reserves).then_some(speedup.machines)
}

/// States the expected peers' speedup, if that can be estimated, and what to change if it is little.
pub(crate) fn speedup(settings: &Settings, request: &Request, useful_peers: Option<u32>) -> Option<String> {
    let (Settings { manifest, around, .. }, speedup) = (settings, settings.speedup?);
    let basis = match speedup.is_extrapolated {
        true => "extrapolated from sessions with a smaller model, fewer peers or more rounds",
        false => "estimated from measurements of this size",
    };
    let (peers, batch) = (around.peers.contributors, manifest.training.batch);
    let lead = lead(settings, request);
    let machine = if lead > 1.0 { "the fastest of them alone" } else { "one tuned machine" };
    let mut text = format!(
        "{peers} peers reach a loss about {:.1} times as soon as {machine} ({basis}), at {:.0} tokens per second each, in \
         {:.0} rounds of {} steps with batch size {batch}",
        speedup.machines / lead,
        around.steps_per_second * f64::from(batch) * f64::from(manifest.model.context()),
        speedup.rounds,
        settings.plan().steps,
    );
    if u32::from(manifest.max_contributors) < peers {
        text += &format!(
            ". More than {} contributors would add nothing, so the other peers wait for a free place",
            manifest.max_contributors
        );
    }
    if let Some(fast) = speedup_with_fast_voters(settings).filter(|fast| *fast > 1.1 * speedup.machines) {
        text += &format!(
            ". If {} candidates have links of {}, they are elected and raise that factor to {:.1}",
            around.peers.voters,
            fibre(),
            fast / lead
        );
    }
    text.extend(
        useful_peers
            .map(|peers| format!(". A budget of {} tokens can use about {peers} peers", around.tokens)),
    );
    Some(text + &advice(settings, request))
}

/// The figure and the advice of [`speedup`] alone, if several peers are expected.
pub(super) fn brief_speedup(settings: &Settings, request: &Request) -> Option<String> {
    let (peers, speedup) = (settings.around.peers.contributors, settings.speedup?);
    let basis = if speedup.is_extrapolated { " (extrapolated)" } else { "" };
    (peers > 1).then(|| {
        format!(
            "{peers} peers give a speedup of about {:.1}{basis}{}",
            speedup.machines,
            advice(settings, request)
        )
    })
}

/// What would be better than this session, as sentences that each follow a full stop.
fn advice(settings: &Settings, request: &Request) -> String {
    let (peers, mut text) = (settings.around.peers.contributors, String::new());
    if peers > 1 && settings.speedup.is_some_and(|speedup| speedup.machines < LOW_SPEEDUP * f64::from(peers))
    {
        text += ". That is little for so many peers, because they exchange too rarely for a run of this length. More data and \
                 --tokens, or faster links, would give them more rounds";
    }
    if peers > 1 && matches!(request.source, Source::Pretrained(_)) {
        text += &fine_tuning_advice(settings, request).unwrap_or_default();
    } else if peers > 1 && settings.speedup.is_some_and(|speedup| speedup.machines < lead(settings, request))
    {
        text += ONE_MACHINE;
    }
    text
}

/// Says how long the whole job takes, and whether one machine or LoRA would be better.
fn fine_tuning_advice(settings: &Settings, request: &Request) -> Option<String> {
    let job = WholeJob::of(settings, request)?;
    let mut text = format!(". {}", job.text());
    if job.speedup() < CLEAR_GAIN {
        text += ONE_MACHINE;
    }
    let whole = shape_of(&settings.manifest.model).language().filter(|shape| shape.adapters.is_none());
    let adapted = whole.and_then(|shape| {
        let overrides = Overrides { budget_tokens: Some(settings.around.tokens), ..request.overrides };
        let tuned = FineTuning { shape, quantization: None }.with_adapters();
        WholeJob::of(&self::settings(request, Some(tuned), overrides).ok()?, request)
    });
    if let Some(speedup) =
        adapted.map(|other| other.speedup()).filter(|other| *other > CLEAR_GAIN * job.speedup().max(1.0))
    {
        text += &format!(
            ". LoRA suits these links better: with --lora, the speedup is {speedup:.1} over one machine with LoRA"
        );
    }
    Some(text)
}

/// Returns a note on how a run from scratch relates to its model and to its dataset of `epoch` tokens. If the run is too long,
/// it prints a warning instead.
pub(super) fn check_length(manifest: &Manifest, epoch: u64, output: Output) -> Option<String> {
    let (tokens, parameters) =
        (manifest.stop_at.unwrap_or(manifest.training.budget_tokens), manifest.model.parameters());
    let (passes, wanted) = (tokens as f64 / epoch as f64, default_tokens(&manifest.model, None));
    let length = format!(
        "the run has {tokens} tokens, which is {:.2} for each of the model's {parameters} parameters, and {passes:.3} passes \
         over the dataset",
        tokens as f64 / parameters as f64
    );
    let advice = match passes {
        MANY_PASSES.. => {
            output.note(&format!(
                "warning: {length}. The model will memorize its text: give it more data, or fewer --tokens"
            ));
            return None;
        }
        ..0.5 if tokens >= wanted => {
            ". A larger --model could use more of the data, and --epochs 1 uses all of it"
        }
        _ if 10 * default_tokens(&manifest.model, Some(epoch)) < wanted => {
            ". This model could use far more data"
        }
        _ => "",
    };
    Some(format!("note: {length}{advice}"))
}
