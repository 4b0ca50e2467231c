//! Runs a simulation to its end and summarizes the result.

use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::Ending;
use serde_json::{Value, json};

use super::CommandError;
use crate::scenario::Plan;
use crate::world::World;

/// Runs the simulation until the voters have finished, and every other peer that still can. The callback
/// is called periodically with the simulation and the token count at which it ends.
pub(super) fn live(
    world: &mut World,
    plan: &Plan,
    limit: Span,
    told: &mut dyn FnMut(&World, u64),
) -> Result<(), CommandError> {
    let seats: Vec<bool> = plan.setup.peers.iter().map(|peer| peer.seat).collect();
    let ended = |world: &World| {
        let mut voters = world.peers().iter().zip(&seats).filter(|(_, seat)| **seat);
        voters.all(|(peer, _)| peer.ending().is_some()) && world.is_over()
    };
    let tokens = plan.setup.manifest.stop_at.unwrap_or(0).max(1);
    let mut count = 0_u64;
    let done = world.run_until(Time(limit.0), |world| {
        count += 1;
        // The callback may read the wall clock, which is slow.
        if count.is_multiple_of(256) {
            told(world, tokens);
        }
        ended(world)
    });
    let done = done.map_err(|violation| CommandError::Failed(violation.to_string()))?;
    let complete = (0..seats.len())
        .filter(|index| seats[*index])
        .all(|index| matches!(world.peers()[index].ending(), Some(Ending::Complete | Ending::Left)));
    if done && complete {
        return Ok(());
    }
    let seconds = limit.0 / 1_000_000;
    Err(CommandError::Failed(format!("not all peers finished within {seconds} virtual seconds")))
}

/// The result of a run, as JSON.
pub(super) fn summary(seed: u64, world: &World, error: Option<&CommandError>) -> Value {
    let control = &world.certified().control;
    let digest = world.certified().digest();
    let mut losses = world.peers().iter().filter_map(|peer| peer.validation_loss());
    // A peer that left or is switched off may be behind.
    let mut complete = world.peers().iter().filter(|peer| peer.ending() == Some(Ending::Complete));
    let identical = complete.all(|peer| peer.head() == Some((control.height, digest)));
    let traffic = world.peers().iter().map(|peer| peer.traffic());
    let sent: u64 = traffic.map(|traffic| traffic.messages_sent + traffic.blobs_sent).sum();
    let error = error.map(ToString::to_string);
    json!({"event": "summary", "error": error, "seed": seed, "heights": control.height,
        "tokens": control.counted_tokens, "seconds": world.now().0 as f64 / 1e6, "digest": digest.to_string(),
        "replicas_identical": identical, "bytes_sent": sent, "validation_loss": losses.next(),
        "trace": world.trace().to_string(), "events": world.happened()})
}
