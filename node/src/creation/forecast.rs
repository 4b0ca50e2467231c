//! Tells the creator of a session what to expect of it.

use driftless_presets::settings::{ExpectedPeers, Settings, default_tokens};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::planner::{Circumstances, Line, plan};

use crate::terminal::output::Output;

/// Below this share of counted compute, `new` warns.
const LOW_SHARE: f64 = 0.7;
/// Peers are worth little below this share of their number.
const LOW_WORTH: f64 = 0.4;
/// With more passes over its text, a language model mostly memorizes it.
const MANY_PASSES: f64 = 16.0;

/// Says what share of the expected peers' compute will be counted, and warns if it is low. `around` is that of the [`Settings`], if
/// the session has them.
pub(crate) fn report_share(
    manifest: &Manifest,
    peers: &ExpectedPeers,
    around: Option<Circumstances>,
    output: Output,
) {
    let is_shared_text = manifest.model.is_of_texts() && !manifest.data.is_private();
    if !(peers.is_given() || is_shared_text) || manifest.method.is_asynchronous() {
        return;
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
    output.note(&format!(
        "plan: with {contributors} peers at {up} up, {down} down{voters} and {}{:.2} steps per second{spread}, about {:.0}% of their compute \
         is counted (codec {}, period {}, aggregation {}{}, up to {} contributors per slot, {} voters)",
        if peers.has_speed() { "" } else { "an assumed " },
        around.steps_per_second,
        100.0 * share,
        manifest.method.encoding(),
        manifest.method.period(),
        manifest.combine,
        if manifest.features().forwarding { ", voters forward the updates" } else { "" },
        manifest.max_contributors,
        around.peers.voters,
    ));
    if share < LOW_SHARE && peers.is_given() {
        output.note(&format!(
            "warning: these {contributors} peers would do the work of {:.1}. Faster links (--peer-up, --voter-down), a \
             larger --batch, a longer --period or a smaller model would help; `driftless plan` compares the methods",
            share * f64::from(contributors)
        ));
    }
}

fn fibre() -> Rate {
    Rate::bytes_per_second(125_000_000)
}

/// What the expected peers are worth if the seats go to members with 1 Gbit/s, as they would in this session.
pub(crate) fn worth_with_fast_voters(settings: &Settings) -> Option<f64> {
    let worth = settings.worth_with_voters_on(Line { up: fibre(), down: fibre() })?;
    // A reserve is not counted, and so cannot be elected.
    let features = settings.manifest.features();
    (features.fast_voters && !features.reserves).then_some(worth.machines)
}

/// Says what the expected peers are worth, if that can be estimated, and what to change if it is little.
pub(crate) fn worth(settings: &Settings, useful_peers: Option<u32>) -> Option<String> {
    let (Settings { manifest, around, .. }, worth) = (settings, settings.worth?);
    let basis = match worth.is_extrapolated {
        true => "extrapolated from sessions with a smaller model, fewer peers or more rounds",
        false => "estimated from measurements of this size",
    };
    let (peers, batch) = (around.peers.contributors, manifest.training.batch);
    let mut text = format!(
        "{peers} peers reach a loss about {:.1} times as soon as one tuned machine ({basis}), at {:.0} tokens per second each, in \
         {:.0} rounds of {} steps with batch size {batch}",
        worth.machines,
        around.steps_per_second * f64::from(batch) * f64::from(manifest.model.context()),
        worth.rounds,
        manifest.method.period(),
    );
    if u32::from(manifest.max_contributors) < peers {
        text += &format!(
            ". More than {} contributors would add nothing, so the other peers wait for a free place",
            manifest.max_contributors
        );
    }
    if let Some(fast) = worth_with_fast_voters(settings).filter(|fast| *fast > 1.1 * worth.machines) {
        text += &format!(
            ". If {} candidates have lines of {}, they are elected and raise that factor to {fast:.1}",
            around.peers.voters,
            fibre()
        );
    }
    text.extend(
        useful_peers
            .map(|peers| format!(". A budget of {} tokens can use about {peers} peers", around.tokens)),
    );
    if peers > 1 && worth.machines < LOW_WORTH * f64::from(peers) {
        text += ". That is little for so many peers, because they exchange too rarely for a run of this length. More data and \
                 --tokens, or faster links, would give them more rounds";
    }
    Some(text)
}

/// Says how a run from scratch relates to its model and to its dataset of `epoch` tokens.
pub(super) fn length(manifest: &Manifest, epoch: u64) -> String {
    let (tokens, parameters) =
        (manifest.stop_at.unwrap_or(manifest.training.budget_tokens), manifest.model.parameters());
    let (passes, wanted) = (tokens as f64 / epoch as f64, default_tokens(&manifest.model, None));
    let (kind, advice) = match passes {
        MANY_PASSES.. => {
            ("warning", ". The model will memorize its text: give it more data, or fewer --tokens")
        }
        ..0.5 if tokens >= wanted => {
            ("note", ". A larger --model could use more of the data, and --epochs 1 uses all of it")
        }
        _ if 10 * default_tokens(&manifest.model, Some(epoch)) < wanted => {
            ("note", ". This model could use far more data")
        }
        _ => ("note", ""),
    };
    format!(
        "{kind}: the run has {tokens} tokens, which is {:.2} for each of the model's {parameters} parameters, and {passes:.3} passes \
         over the dataset{advice}",
        tokens as f64 / parameters as f64
    )
}
