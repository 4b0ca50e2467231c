//! Fault: one process is killed. The others continue, and it catches up after a restart.

use driftless_tests::peers::failure::Failure;

use crate::torture::Stage;
use crate::torture::plan::Fault;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    stage.cluster.end(&fault.targets, libc::SIGKILL)?;
    let took = stage.expect_others_progress(&fault.targets)?;
    stage.cluster.start(&fault.targets)?;
    let how = format!("the others had two blocks after {:.1} s; it is back", took.as_secs_f64());
    stage.catch_up(&fault.targets, &how)
}
