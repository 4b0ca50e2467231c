//! Acts as the users of a session after a mishap: each does what the messages and the guide say.

use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::{Command, Event};

use super::draw::Draw;
use crate::faults::Fault;
use crate::world::{Violation, World};

/// How often users look at their peers.
const LOOK_EVERY: Span = Span::seconds(10);
/// After this long without a block or a reset, the owner resets the voters.
const PATIENCE: Span = Span::seconds(35);

/// Returns whether, before the `end`, every running peer is counted again after the last fault.
pub(super) fn recover(world: &mut World, draw: &Draw, end: Time) -> Result<bool, Violation> {
    let over_at = |(at, fault): &(Time, Fault)| match fault {
        Fault::Crash { down: Some(down), .. } | Fault::Restore { down, .. } => *at + *down,
        _ => *at,
    };
    let mut since = draw.setup.faults.iter().map(over_at).max().unwrap_or_default() + LOOK_EVERY;
    while world.now() < end {
        world.run_until(world.now() + LOOK_EVERY, |_| false)?;
        for peer in 0..world.peers().len() {
            if remedy(world, peer)? {
                since = since.max(world.now());
            }
        }
        let recent = world.decided().iter().filter(|block| block.at > since).flat_map(|block| &block.closed);
        let counted: Vec<usize> = recent.flat_map(|(_, peers)| peers.iter().copied()).collect();
        if !counted.is_empty()
            && (0..world.peers().len()).all(|peer| counted.contains(&peer) || !world.peers()[peer].is_up())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether the peer's user had to act.
fn remedy(world: &mut World, peer: usize) -> Result<bool, Violation> {
    let (now, key) = (world.now(), world.peers()[peer].key);
    let Some(session) = world.peers()[peer].session() else { return Ok(false) };
    let (status, is_owner) = (session.status(), world.charter().owner(&session.state().control) == Some(key));
    let reset = world.peers()[peer].events().iter().rfind(|(_, event)| matches!(event, Event::Reset { .. }));
    let waits_since = world.decided().last().map(|last| last.at).max(reset.map(|(at, _)| *at));
    let is_stalled = waits_since.is_some_and(|since| now.since(since) > PATIENCE);
    match status.halted {
        Some(advice) if advice.contains("restore the backup again") => {
            world.fault(Fault::Restore { peer, down: Span::seconds(1) })?
        }
        Some(advice) if advice.contains("join again") => world.join_again(peer),
        _ if status.barred.is_some() => world.command(now, peer, Command::VoteAgain),
        _ if is_owner && is_stalled => world.command(now, peer, Command::Reset),
        _ => return Ok(false),
    }
    Ok(true)
}
