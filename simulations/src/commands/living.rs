//! Runs a simulation to its end, validates its model at intervals, and summarizes the result.

use driftless_protocol::basics::time::Time;
use driftless_protocol::session::event::Ending;
use serde::Serialize;
use serde_json::{Value, json};

use super::CommandError;
use crate::peer::Peer;
use crate::scenario::Timing;
use crate::world::{Validation, Validator, World};

/// What ended a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum End {
    Tokens,
    Duration,
    Limit,
    Violation,
    /// A script, a compressor or an outer step failed.
    OwnCode,
    /// The voters left, or finished the session before it reached its tokens.
    Stopped,
}

/// Runs the simulation until its duration is over, or until the voters and every other peer that still can
/// have finished. Returns the summary, also after a failure. `on_progress` is called periodically.
pub(super) fn simulate(
    world: &mut World,
    timing: &Timing,
    on_progress: &mut dyn FnMut(&World),
) -> (Value, Result<(), CommandError>) {
    let (mut validator, mut curve) = (Validator::new(timing.windows), Vec::new());
    let mut end = if timing.ends_normally { End::Duration } else { End::Limit };
    let mut error = None;
    for stop in timing.validations() {
        match advance(world, stop, on_progress) {
            Ok(false) => {}
            Ok(true) => end = End::Tokens,
            Err(violation) => (end, error) = (End::Violation, Some(violation)),
        }
        // A script validates when it chooses.
        match (!world.own.has_script()).then(|| validator.validate(world)).transpose() {
            Ok(validation) => curve.extend(validation),
            Err(failure) => error = error.or(Some(format!("cannot compute the validation loss: {failure}"))),
        }
        if end == End::Tokens || error.is_some() {
            break;
        }
    }
    let mut error = error.or_else(|| unfinished(world, timing, end));
    let failure = if error.is_none() { world.finish_scripts().err() } else { world.own.failure.take() };
    if failure.is_some() {
        (end, error) = (End::OwnCode, failure);
    }
    curve.extend(world.script_curve());
    let mut summary = summary(world, timing, end, &curve, error.as_deref());
    world.add_script_metrics(&mut summary);
    (summary, error.map(CommandError::Failed).map_or(Ok(()), Err))
}

/// Runs until `stop`. Returns whether the session ended before that.
fn advance(world: &mut World, stop: Time, on_progress: &mut dyn FnMut(&World)) -> Result<bool, String> {
    let voters: Vec<usize> =
        (0..world.peers().len()).filter(|peer| world.peers()[*peer].setup.seat).collect();
    let mut count = 0_u64;
    let ended = world.run_until(stop, |world| {
        count += 1;
        // The callback may read the wall clock, which is slow.
        if count.is_multiple_of(256) {
            on_progress(world);
        }
        voters.iter().all(|voter| world.peers()[*voter].ending().is_some()) && world.is_over()
    });
    ended.map_err(|violation| violation.to_string())
}

/// The error of a run that did not end as its scenario asks.
fn unfinished(world: &World, timing: &Timing, end: End) -> Option<String> {
    let is_done = |peer: &Peer| matches!(peer.ending(), Some(Ending::Complete | Ending::Left));
    let are_done = world.peers().iter().filter(|peer| peer.setup.seat).all(is_done);
    (end != End::Duration && !(end == End::Tokens && are_done)).then(|| {
        format!(
            "not all peers finished within {} virtual seconds: raise `limit`, or use `duration` in its place \
             to end the run normally at that time",
            timing.end.0 / 1_000_000
        )
    })
}

/// To three decimals.
fn rounded(factor: f32) -> f64 {
    (f64::from(factor) * 1e3).round() / 1e3
}

/// The result of a run, as JSON.
fn summary(world: &World, timing: &Timing, end: End, curve: &[Validation], error: Option<&str>) -> Value {
    let control = &world.certified().control;
    let digest = world.certified().digest();
    // A peer that has not completed the session may be behind.
    let identical = world.peers().iter().all(|peer| {
        let is_behind = peer.head().is_none_or(|(height, _)| height < control.height);
        peer.head() == Some((control.height, digest)) || is_behind && peer.ending() != Some(Ending::Complete)
    });
    let is_early = match world.charter().features.pooled_epochs {
        Some(_) => control.changed_end().is_some() || !world.charter().is_complete(control),
        None => world.charter().manifest.stop_at.is_none_or(|tokens| control.counted_tokens < tokens),
    };
    let end = if end == End::Tokens && is_early { End::Stopped } else { end };
    let seconds = world.now().0 as f64 / 1e6;
    let last = curve.last().filter(|last| last.seconds >= seconds);
    let reaches =
        |point: &&Validation| point.loss.zip(timing.target).is_some_and(|(loss, target)| loss <= target);
    let reached = curve.iter().find(reaches);
    let warning = crate::report::nothing_counted(world).or_else(|| world.script_warning());
    let warning = warning.filter(|_| !matches!(end, End::Violation | End::OwnCode));
    json!({
        "event": "summary", "error": error, "ended_by": end, "seed": world.seed, "heights": control.height,
        "tokens": control.counted_tokens, "seconds": seconds, "digest": digest.to_string(),
        "replicas_identical": identical, "trace": world.trace().to_string(), "events": world.happened(),
        "bytes_sent": world.bytes_sent(), "roles": world.roles(), "refused_peers": world.topology.refused(),
        "wire_bytes": world.bytes_sent() + world.wire.0,
        "counted_share": world.counted_share(), "steps_per_contribution": world.steps_per_contribution(),
        "loss_source": world.loss_source(), "validation": curve,
        "validation_loss": last.and_then(|last| last.loss),
        "validation_accuracy": last.and_then(|last| last.accuracy),
        "rate_factor": world.rate_factors.last().map(|(_, factor)| rounded(*factor)),
        "warning": warning,
        "target_loss": timing.target,
        "seconds_to_target": reached.map(|point| point.seconds),
        "tokens_to_target": reached.map(|point| point.tokens),
        "bytes_to_target": reached.map(|point| point.bytes_sent),
    })
}
