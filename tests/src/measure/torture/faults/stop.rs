//! Fault: one process is suspended. The others continue, and it catches up.

use std::time::Instant;

use driftless_tests::peers::failure::Failure;

use crate::torture::Stage;
use crate::torture::plan::Fault;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    let begun = Instant::now();
    fault.targets.iter().try_for_each(|peer| stage.cluster.signal(*peer, libc::SIGSTOP))?;
    let took = stage.expect_others_progress(&fault.targets)?;
    stage.cluster.pass(fault.lasts.saturating_sub(begun.elapsed()))?;
    fault.targets.iter().try_for_each(|peer| stage.cluster.signal(*peer, libc::SIGCONT))?;
    let stood = begun.elapsed().as_secs_f64();
    let how =
        format!("it was stopped for {stood:.1} s; the others continued after {:.1} s", took.as_secs_f64());
    stage.catch_up(&fault.targets, &how)
}
