//! Runs one generated simulation to its end and classifies its failure, if any.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Change;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::{Command, Ending};

use super::draw::Draw;
use crate::checkers::Promise;
use crate::faults::Fault;
use crate::peer::SetupError;
use crate::world::{Violation, World};

/// This long after the last fault, barred peers are allowed to sign again.
const UNBAR_AFTER: Span = Span::seconds(12);
/// The liveness bound on the whole simulation. The longest sessions have 500 heights, over links of less
/// than a kilobyte per second.
const END: Time = Time(Span::seconds(1_200).0);

/// What went wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// An invariant was violated.
    Violation(Promise, String),
    /// Not all voters finished in time; the text describes their status.
    Stuck(String),
    /// Code of the product or of the simulator panicked.
    Panic(String),
}

impl Finding {
    /// Whether another finding is of the same kind.
    #[must_use]
    pub(crate) fn is_like(&self, other: &Finding) -> bool {
        match (self, other) {
            (Finding::Violation(promise, _), Finding::Violation(other, _)) => promise == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// Who found it: a checker, the end that did not come, or a panic.
    #[must_use]
    pub fn by(&self) -> String {
        match self {
            Finding::Violation(promise, _) => promise.to_string(),
            Finding::Stuck(_) => "stuck".into(),
            Finding::Panic(_) => "panic".into(),
        }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Finding::Violation(_, text) => write!(f, "an invariant is violated: {text}"),
            Finding::Stuck(text) => write!(f, "not finished after {} s\n{text}", END.0 / 1_000_000),
            Finding::Panic(text) => write!(f, "panicked: {text}"),
        }
    }
}

/// Runs a simulation to its end.
///
/// # Errors
/// The simulation's failure.
pub fn try_out(draw: &Draw) -> Result<(), Finding> {
    trace(draw).map(drop)
}

/// [`World::trace`] at a simulation's end.
///
/// # Errors
/// The simulation's failure.
pub fn trace(draw: &Draw) -> Result<Hash, Finding> {
    match panic::catch_unwind(AssertUnwindSafe(|| live(draw))) {
        Ok(result) => result,
        Err(cause) => Err(Finding::Panic(LAST.take().unwrap_or_else(|| message(cause.as_ref())))),
    }
}

fn live(draw: &Draw) -> Result<Hash, Finding> {
    let violated = |violation: Violation| Finding::Violation(violation.promise, violation.to_string());
    let impossible = |error: SetupError| Finding::Violation(Promise::Driver, error.to_string());
    let mut world = World::new(draw.setup.clone()).map_err(impossible)?;
    // In every other simulation, an encoding takes up to two steps beside training.
    world.encoding = (draw.setup.seed % 2 == 1).then(|| draw.setup.peers[0].step);
    for command in &draw.commands {
        world.command(command.at, command.peer, command.command);
    }
    if world.charter().features.recovery && draw.setup.manifest.stop_at.is_none() {
        let has_recovered = super::remedies::recover(&mut world, draw, END).map_err(violated)?;
        return if has_recovered { Ok(world.trace()) } else { Err(Finding::Stuck(standing(&world))) };
    }
    world.run_until(draw.faults_end() + UNBAR_AFTER, |_| false).map_err(violated)?;
    for peer in 0..draw.setup.peers.len() {
        world.command(world.now(), peer, Command::VoteAgain);
    }
    // A session that waits for a banned member needs the unban, which an owner that has restarted has forgotten.
    for (_, fault) in &draw.setup.faults {
        if matches!(fault, Fault::Change(Change::Unban(_))) && world.certified().control.counted_tokens == 0 {
            world.fault(fault.clone()).map_err(violated)?;
        }
    }
    let voters = |world: &World| -> Vec<usize> {
        let seats = &world.certified().control.seats;
        (0..world.peers().len()).filter(|peer| seats.contains(&world.peers()[*peer].key)).collect()
    };
    let over = |world: &World| {
        let mut voters = voters(world).into_iter();
        voters.all(|voter| world.peers()[voter].ending().is_some()) && (!draw.everybody || world.is_over())
    };
    let is_paused = |world: &World| world.certified().control.is_paused();
    while world.run_until(END, |world| over(world) || is_paused(world)).map_err(violated)? && !over(&world) {
        // A simulated owner that restarts forgets what it has asked for, so its user asks again.
        world.fault(Fault::Change(Change::Resume)).map_err(violated)?;
        if world.now() >= END || world.run_until(world.now() + UNBAR_AFTER, over).map_err(violated)? {
            break;
        }
    }
    // The voters must finish, and so must every peer that was up when the last block came. With message
    // loss, the last messages may be lost too.
    let last = world.decided().last().map_or(Time(0), |last| last.at);
    let left_behind = |peer: usize| {
        let peer = &world.peers()[peer];
        draw.everybody && peer.is_up() && peer.started() < last
    };
    // A peer that came back with an old copy after the end finds no peer to ask, and one that needs a
    // snapshot may find that no more are made. One that computes wrongly halts.
    let late = |peer: usize| {
        draw.is_cut_off(peer)
            || draw.setup.faults.iter().any(|(_, fault)| match fault {
                Fault::Restore { peer: of, .. }
                | Fault::Unreadable { peer: of }
                | Fault::Miscompute { peer: of } => *of == peer,
                _ => false,
            })
    };
    let halts = |peer: usize| {
        let status = world.peers()[peer].session().map(|session| session.status());
        !late(peer) && status.is_some_and(|status| status.halted.is_some())
    };
    let ended = |peer: usize| match world.peers()[peer].ending() {
        // With four seats, there may be no replacement for a voter that left.
        Some(Ending::Left) => draw.setup.elected,
        Some(ending) => ending == Ending::Complete,
        None => late(peer),
    };
    let wrong = |peer: usize| halts(peer) || left_behind(peer);
    let come_to_the_end = voters(&world).into_iter().all(ended) && !(0..world.peers().len()).any(wrong);
    if come_to_the_end { Ok(world.trace()) } else { Err(Finding::Stuck(standing(&world))) }
}

/// The time of the last block, which tells a stall from a slow session, and the status of every peer.
fn standing(world: &World) -> String {
    let line = |(index, peer): (usize, &crate::peer::Peer)| {
        let status = peer.session().map(|session| session.status());
        let stands = match (peer.ending(), status) {
            (Some(ending), _) => format!("{ending:?}"),
            (None, None) => "switched off".into(),
            (None, Some(status)) => {
                let why = status.halted.or(status.barred).map_or(String::new(), |why| format!(" ({why})"));
                format!("height {}, step {}, waiting: {:?}{why}", status.height, status.step, status.waiting)
            }
        };
        format!("  peer {index}: {stands}\n")
    };
    let last =
        world.decided().last().map(|last| format!("  the last block came at {} s\n", last.at.0 / 1_000_000));
    last.into_iter().chain(world.peers().iter().enumerate().map(line)).collect()
}

thread_local! {
    /// The last panic of this thread, with its place.
    static LAST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Keeps panics for [`try_out`] instead of printing them.
pub fn quietly() {
    panic::set_hook(Box::new(|info| {
        let location = info.location().map_or(String::new(), |at| format!(" at {}:{}", at.file(), at.line()));
        LAST.set(Some(format!("{}{location}", message(info.payload()))));
    }));
}

fn message(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".into())
}
