//! Repairs a state that does not lead to the certified digest, because of a flipped bit in memory or a
//! faulty computation.
//!
//! The peer stops and rebuilds the state from its disk as a restart would: the newest snapshot, then the
//! later blocks, with blobs from the disk or from other peers. Comparing the pages shows which were
//! wrong. If the disk cannot help, the peer waits for the others' next snapshot. A block that also fails
//! on the rebuilt state halts the peer.
//!
//! A corrupt page cannot be fetched by its hash, because other peers hold only the pages of snapshots.

use std::fmt::Write;

use super::Restart;
use crate::agreed::block::Height;
use crate::agreed::state::{Array, PAGE_VALUES, Page, State};
use crate::session::context::Context;
use crate::session::contribute::training::Training;
use crate::session::event::{Output, Recovered, Snapshot};
use crate::session::machines::catch_up::CatchUp;

/// Pages that a warning names.
const NAMED: usize = 8;

/// The repair of a state.
#[derive(Debug, Default)]
pub(in crate::session) struct Repair {
    /// The wrong state, kept until it can be compared with the right one.
    suspect: Option<State>,
    stage: Stage,
    /// The block that triggered the last repair. A second repair for it would not help.
    tried: Option<Height>,
}

impl Repair {
    pub(crate) fn is_going_on(&self) -> bool {
        self.stage != Stage::Whole
    }

    /// Whether there is no state on which a block could be applied.
    pub(crate) fn lacks_state(&self) -> bool {
        matches!(self.stage, Stage::Reads | Stage::NeedsOthers)
    }

    pub(crate) fn needs_others(&self) -> bool {
        self.stage == Stage::NeedsOthers
    }
}

/// The progress of a repair. Nothing is signed until it is over.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Nothing is to be repaired.
    #[default]
    Whole,
    /// The disk is read.
    Reads,
    /// Blocks are replayed from it.
    Replays,
    /// Only a snapshot of others helps.
    NeedsOthers,
}

impl Restart {
    /// The state here does not lead to the certified block of `height`. Returns whether the disk is read for it.
    pub(crate) fn begin_repair(
        &mut self,
        cx: &mut Context,
        training: &mut Training,
        height: Height,
        found: &str,
    ) -> bool {
        if self.repair.lacks_state() {
            return false;
        }
        if self.repair.tried == Some(height) {
            self.halt(cx, training, format!("{found}, even after the state was rebuilt"));
            return false;
        }
        cx.warn(format!("{found}: rebuilding the state; this peer signs nothing until that is done"));
        self.repair.tried = Some(height);
        self.repair.suspect = Some(cx.state.clone());
        self.repair.stage = Stage::Reads;
        cx.outputs.push_back(Output::Reload);
        true
    }

    /// Returns what the state is rebuilt from, if the disk can help.
    pub(crate) fn disk_was_read(
        &mut self,
        cx: &mut Context,
        catch_up: &mut CatchUp,
        result: Result<Box<Recovered>, String>,
    ) -> Option<(Snapshot, Box<Recovered>)> {
        if self.repair.stage != Stage::Reads {
            return None;
        }
        match result.map(|mut recovered| (recovered.snapshot.take(), recovered)) {
            Ok((Some(snapshot), recovered)) => {
                self.repair.stage = Stage::Replays;
                return Some((snapshot, recovered));
            }
            Ok((None, _)) => self.ask_others(cx, catch_up, "there is no snapshot on it"),
            Err(error) => self.ask_others(cx, catch_up, &error),
        }
        None
    }

    fn ask_others(&mut self, cx: &mut Context, catch_up: &mut CatchUp, error: &str) {
        cx.warn(format!(
            "the state cannot be rebuilt from this disk ({error}): waiting for a snapshot from other peers"
        ));
        self.repair.stage = Stage::NeedsOthers;
        catch_up.only_snapshots(true);
    }

    /// Reports what was wrong, once the correct state of the same height is available.
    pub(crate) fn compare_with_suspect(&mut self, cx: &mut Context) {
        let height = cx.height();
        if let Some(suspect) = self.repair.suspect.take_if(|suspect| suspect.control.height == height) {
            cx.warn(difference(&suspect, &cx.state));
        }
    }

    /// The state is rebuilt, or another one took its place.
    pub(crate) fn end_repair(&mut self, cx: &mut Context, catch_up: &mut CatchUp) {
        if std::mem::take(&mut self.repair.stage) == Stage::Whole {
            return;
        }
        catch_up.only_snapshots(false);
        if self.repair.suspect.take().is_some() {
            cx.warn(format!("the state was replaced by the state at height {}", cx.height()));
        }
    }
}

/// What was wrong with a state, in words.
fn difference(wrong: &State, right: &State) -> String {
    let height = right.control.height;
    let mut names = Vec::new();
    for (array, (wrong, right)) in wrong.arrays.iter().zip(&right.arrays).enumerate() {
        for (fragment, (wrong, right)) in wrong.iter().zip(right).enumerate() {
            for (page, (wrong, right)) in wrong.pages().iter().zip(right.pages()).enumerate() {
                if !same(wrong, right) {
                    let first = page * PAGE_VALUES;
                    names.push(format!("array {array}, fragment {fragment}, from value {first}"));
                }
            }
        }
    }
    for (key, right) in &right.estimates {
        let wrong = wrong.estimates.get(key).into_iter().flat_map(Array::pages);
        for (page, (wrong, right)) in wrong.zip(right.pages()).enumerate() {
            if !same(wrong, right) {
                let first = page * PAGE_VALUES;
                names.push(format!("the estimate of {}, from value {first}", key.short()));
            }
        }
    }
    let control = wrong.control != right.control;
    if names.is_empty() && !control {
        return format!(
            "the state at height {height} was correct, so a computation went wrong and is being repeated"
        );
    }
    let mut text =
        format!("the state at height {height} has been repaired: {} of its pages were wrong", names.len());
    for name in names.iter().take(NAMED) {
        let _ = write!(text, "; {name}");
    }
    if names.len() > NAMED {
        let _ = write!(text, "; and {} more", names.len() - NAMED);
    }
    if control {
        text.push_str("; and the control page");
    }
    text + ". This machine's memory may be faulty: run a memory test"
}

fn same(a: &Page, b: &Page) -> bool {
    a.hash() == b.hash() && a.bytes() == b.bytes()
}
