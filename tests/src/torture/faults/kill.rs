//! Fault: one process is killed. The others continue, and it catches up after a restart.

use crate::failure::Failure;
use crate::plan::Fault;
use crate::torture::Stage;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    stage.processes.end(&fault.targets, libc::SIGKILL)?;
    let took = stage.expect_others_progress(&fault.targets)?;
    fault.targets.iter().try_for_each(|peer| stage.processes.start(*peer))?;
    let how = format!("the others had two blocks after {:.1} s; it is back", took.as_secs_f64());
    stage.catch_up(&fault.targets, &how)
}
