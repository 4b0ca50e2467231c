//! Fault: the network is partitioned into halves. Neither half decides anything, both report that they wait,
//! and the session resumes when the partition heals.

use driftless_tests::hosts::Link;
use driftless_tests::peers::failure::Failure;

use crate::torture::Stage;
use crate::torture::plan::Fault;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    across(stage, fault, Link::separate)?;
    let before = stage.cluster.transcript.highest();
    let all = stage.cluster.all_peers();
    let took = stage
        .cluster
        .until("both halves say that they have no quorum", |transcript| transcript.report_no_quorum(&all))?;
    stage.expect_no_block(fault.lasts, "during a network partition")?;
    stage.at_most_one_more(before, "during a network partition")?;
    across(stage, fault, Link::reconnect)?;
    stage.expect_all_progress(&format!(
        "both halves reported no quorum after {:.1} s; all peers continue",
        took.as_secs_f64()
    ))
}

/// Applies `act` to every pair of links that are in different halves.
fn across(
    stage: &Stage<'_>,
    fault: &Fault,
    act: fn(&Link, &Link) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (links, others) = (&stage.cluster.links, stage.cluster.all_but(&fault.targets));
    fault
        .targets
        .iter()
        .try_for_each(|one| others.iter().try_for_each(|other| act(&links[*one], &links[*other])))
}
