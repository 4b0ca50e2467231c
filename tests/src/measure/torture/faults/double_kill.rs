//! Fault: enough peers are killed to lose the quorum. The others report that they wait and decide nothing,
//! and the session resumes when the killed peers return.

use driftless_tests::peers::failure::Failure;

use crate::torture::Stage;
use crate::torture::plan::Fault;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    stage.cluster.end(&fault.targets, libc::SIGKILL)?;
    let before = stage.cluster.transcript.highest();
    let others = stage.cluster.all_but(&fault.targets);
    let took = stage.cluster.until("the others say that they have no quorum", |transcript| {
        transcript.report_no_quorum(&others)
    })?;
    stage.expect_no_block(fault.lasts, "without a quorum")?;
    stage.at_most_one_more(before, "without a quorum")?;
    stage.cluster.start(&fault.targets)?;
    stage.expect_all_progress(&format!(
        "the others reported no quorum after {:.1} s; all peers continue",
        took.as_secs_f64()
    ))
}
