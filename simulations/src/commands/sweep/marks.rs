//! The faults of a run, as marks on the time axis.

use driftless_protocol::basics::time::Time;
use driftless_protocol::session::event::Command;

use crate::faults::Fault;
use crate::scenario::Plan;

/// When a fault begins and ends. Both are equal if it has no end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark {
    pub from: Time,
    pub until: Time,
    pub kind: &'static str,
}

/// The marks of a plan, in order and without repetitions.
pub(super) fn marks(plan: &Plan) -> Vec<Mark> {
    let faults = &plan.setup.faults;
    let mark = |(index, (from, fault)): (usize, &(Time, Fault))| {
        let (kind, until) = match fault {
            Fault::Crash { down, .. } => ("offline", *from + down.unwrap_or_default()),
            Fault::Slow { lasting, .. } => ("slowdown", *from + *lasting),
            Fault::Full { lasting, .. } => ("full disk", *from + *lasting),
            Fault::Flip { .. } => ("bit flip", *from),
            Fault::Loss(_) => ("change in message loss", *from),
            Fault::Partition(_) => {
                let healed = faults[index..].iter().find(|(_, fault)| *fault == Fault::Heal);
                ("partition", healed.map_or(*from, |(at, _)| *at))
            }
            _ => return None,
        };
        Some(Mark { from: *from, until, kind })
    };
    let commands = plan.commands.iter().filter_map(|command| match command.command {
        Command::Leave => Some(Mark { from: command.at, until: command.at, kind: "departure" }),
        Command::Pause => Some(Mark { from: command.at, until: command.at, kind: "pause" }),
        _ => None,
    });
    let mut marks: Vec<Mark> = faults.iter().enumerate().filter_map(mark).chain(commands).collect();
    marks.sort_unstable();
    marks.dedup();
    marks
}
