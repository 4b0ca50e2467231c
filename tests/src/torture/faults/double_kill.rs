//! Fault: enough peers are killed to lose the quorum. The others report that they wait and decide nothing,
//! and the session resumes when the killed peers return.

use crate::failure::Failure;
use crate::plan::Fault;
use crate::torture::Stage;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    stage.processes.end(&fault.targets, libc::SIGKILL)?;
    let before = stage.processes.transcript.highest();
    let others = stage.processes.all_but(&fault.targets);
    let took = stage
        .processes
        .until("the others say that they have no quorum", |transcript| transcript.say_no_quorum(&others))?;
    stage.expect_no_block(fault.lasts, "without a quorum")?;
    stage.at_most_one_more(before, "without a quorum")?;
    fault.targets.iter().try_for_each(|peer| stage.processes.start(*peer))?;
    stage.expect_all_progress(&format!(
        "the others reported no quorum after {:.1} s; all peers continue",
        took.as_secs_f64()
    ))
}
