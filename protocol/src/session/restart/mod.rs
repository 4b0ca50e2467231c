//! Crash recovery, which decides when this peer may sign again: `restore` replays its disk, `listening`
//! and `recall` find out what it signed, and `repair` rebuilds a corrupt state.

pub(super) mod listening;
mod recall;
mod repair;
mod restore;
mod signatures;

use super::context::Context;
use super::contribute::training::Training;
use super::event::Waiting;
use super::machines::catch_up::CatchUp;
use crate::agreed::block::CertifiedBlock;
use crate::agreed::election::Sitting;
use crate::basics::time::Time;
use recall::Recall;
use repair::Repair;
use restore::Restoring;

/// This peer's recovery state.
#[derive(Default)]
pub(super) struct Restart {
    pub restoring: Option<Restoring>,
    pub recall: Recall,
    pub repair: Repair,
    /// Why this peer's chain is halted until the user acts.
    pub halted: Option<String>,
}

impl Restart {
    /// Whether there is a state on which blocks may be applied.
    pub(crate) fn may_apply(&self) -> bool {
        self.halted.is_none() && !self.repair.lacks_state()
    }

    /// What is on the disk comes first, unless it is of no use: a contribution that it needs is gone
    /// everywhere, or it leads to no state.
    pub(crate) fn may_ask(&self, catch_up: &CatchUp) -> bool {
        let useless = catch_up.needs_snapshot() || self.repair.needs_others();
        let replaying = self.restoring.is_some() || self.repair.lacks_state();
        self.halted.is_none() && (!replaying || useless)
    }

    /// Handles a new head.
    pub(super) fn progressed(&mut self, now: Time, cx: &mut Context) {
        self.recall.progressed(now);
        self.compare_with_suspect(cx);
    }

    /// Halts this peer's chain permanently, because continuing could only make things worse.
    pub(crate) fn halt(&mut self, cx: &mut Context, training: &mut Training, reason: String) {
        cx.warn(reason.clone());
        training.stop(Waiting::Stopped);
        self.halted = Some(reason);
    }

    /// Detects a block that shows that other peers continued from a reset below this peer's head.
    pub(crate) fn look_for_branch(
        &mut self,
        cx: &mut Context,
        training: &mut Training,
        certified: &CertifiedBlock,
    ) {
        let block = &certified.block;
        if block.height > cx.height() || block.generation <= cx.state.control.generation {
            return;
        }
        let before = Sitting { since: 0, generation: cx.state.control.generation, seats: Vec::new() };
        if block.reset().is_some() && before.certifies(&cx.charter, certified) {
            let height = cx.height();
            self.halt(
                cx,
                training,
                format!(
                    "the committee was reset at height {}, and other peers continued from \
                 there without the blocks that this peer has up to height {height}. To follow them, move \
                 this session's folder away and join again",
                    block.height - 1
                ),
            );
        }
    }
}
