//! Explains a run that counted no tokens, by the first stage that its updates did not pass.

use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Time;
use driftless_protocol::session::event::{Event, Waiting};

use crate::peer::Peer;
use crate::world::World;

/// The warning for a run that counted no tokens, or `None` if it counted some.
pub(crate) fn nothing_counted(world: &World) -> Option<String> {
    if world.certified().control.counted_tokens > 0 {
        return None;
    }
    let reason = halted(world)
        .or_else(|| no_quorum(world))
        .or_else(|| undelivered(world))
        .unwrap_or_else(|| unfinished(world));
    let unit = super::counted_unit(&world.charter().manifest);
    Some(format!("no {unit} were counted in {}, because {reason}", seconds(world.now().0)))
}

fn seconds(microseconds: u64) -> String {
    format!("{} s", (microseconds as f64 / 1e3).round() / 1e3)
}

fn is_waiting(peer: &Peer, reason: Waiting) -> bool {
    peer.session().is_some_and(|session| session.status().waiting == reason)
}

fn halted(world: &World) -> Option<String> {
    let mut contributors = world.peers().iter().filter(|peer| peer.setup.options.contribute);
    if contributors.all(|peer| is_waiting(peer, Waiting::Paused)) {
        return Some("all peers were paused; resume them in `[[faults]]`".into());
    }
    let peer = world.peers().iter().position(|peer| is_waiting(peer, Waiting::Stopped))?;
    Some(format!("training diverged on peer {peer}; lower the learning rate"))
}

fn no_quorum(world: &World) -> Option<String> {
    let seats = &world.certified().control.seats;
    let voters: Vec<usize> =
        seats.iter().filter_map(|key| world.index(key)).filter(|peer| world.peers()[*peer].is_up()).collect();
    let connected = |peer: &usize| voters.iter().filter(|other| world.network.joins(*peer, **other)).count();
    let (able, needed) =
        (voters.iter().map(connected).max().unwrap_or(0), world.charter().quorum(seats.len()));
    (able < needed).then(|| {
        format!(
            "{able} of {} voters were online and connected at the end, and a block needs {needed}; check their `start`, \
             their traces and the faults",
            seats.len()
        )
    })
}

/// Describes a round that did not close although an update was announced.
fn undelivered(world: &World) -> Option<String> {
    let announced = |peer: &Peer| -> Option<(Time, u64)> {
        peer.events().iter().find_map(|(at, event)| match event {
            Event::Announced { length, .. } => Some((*at, *length)),
            _ => None,
        })
    };
    let (first, length) = world.peers().iter().filter_map(announced).min()?;
    let length = world.nominal.as_ref().map_or(length, |nominal| nominal.length(length));
    let ready = world.peers().iter().filter_map(announced).count();
    let all = world.peers().iter().filter(|peer| peer.setup.options.contribute).count();
    Some(format!(
        "the first round did not end: {ready} of {all} peers announced an update, the first after {}{}; run for longer, or \
         use faster peers or links",
        seconds(first.0),
        transfer_time(world, length)
    ))
}

/// A clause about an update of `length` bytes on the slowest link, which is empty if all links are unlimited.
fn transfer_time(world: &World, length: u64) -> String {
    let rates = world.peers().iter().flat_map(|peer| [peer.setup.access.up, peer.setup.access.down]);
    rates.flatten().min().map_or_else(String::new, |rate| {
        let time = seconds(length.saturating_mul(1_000_000) / rate.max(1));
        format!(
            ", and an update of {length} bytes takes {time} on the slowest link ({} at the end)",
            Rate::bytes_per_second(rate)
        )
    })
}

/// Describes a run in which no update was announced.
fn unfinished(world: &World) -> String {
    let (charter, manifest) = (world.charter(), &world.charter().manifest);
    let trained = world.peers().iter().filter(|peer| peer.trained().0 > 0);
    let Some(step) = trained.map(|peer| peer.setup.step).min() else {
        return "no peer began to train; run for longer, and check the peers' `start`, the latency and the message loss".into();
    };
    let period = manifest.method.period();
    let round = match manifest.features().timed_rounds {
        Some(rounds) if rounds.time > step.times(period.into()) => {
            format!("a round is planned to take {}", seconds(rounds.time.0))
        }
        _ => format!(
            "a period of {period} steps takes the fastest peer {}",
            seconds(step.times(period.into()).0)
        ),
    };
    let length = charter.lengths.first().map_or(0, |values| manifest.method.usual_bytes(*values));
    let length = world.nominal.as_ref().map_or(length, |nominal| nominal.length(length));
    format!(
        "no peer delivered an update: {round}{}; run for longer, or use a shorter `period` or faster links",
        transfer_time(world, length)
    )
}
