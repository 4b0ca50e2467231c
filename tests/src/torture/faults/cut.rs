//! Fault: the network is partitioned into halves. Neither half decides anything, both report that they wait,
//! and the session resumes when the partition heals.

use crate::failure::Failure;
use crate::plan::Fault;
use crate::torture::Stage;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    let Some(network) = &stage.network else { return Ok(()) };
    network.cut(&fault.targets)?;
    let before = stage.processes.transcript.highest();
    let all = stage.processes.all_peers();
    let took = stage
        .processes
        .until("both halves say that they have no quorum", |transcript| transcript.say_no_quorum(&all))?;
    stage.expect_no_block(fault.lasts, "during a network partition")?;
    stage.at_most_one_more(before, "during a network partition")?;
    if let Some(network) = &stage.network {
        network.heal()?;
    }
    stage.expect_all_progress(&format!(
        "both halves reported no quorum after {:.1} s; all peers continue",
        took.as_secs_f64()
    ))
}
