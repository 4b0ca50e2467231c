//! Fault: disks are full for a while. Their peers report it and send nothing else. The session continues
//! without one peer and waits without two, and the same processes resume when there is space.

use driftless_tests::peers::failure::Failure;

use crate::cluster::transcript::Transcript;
use crate::torture::Stage;
use crate::torture::plan::{Fault, too_many};
use crate::torture::tmpfs::Filler;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    let targets = &fault.targets;
    let mut fillers = Vec::new();
    for peer in targets {
        stage.cluster.transcript.peers[*peer].disk_full = false;
        fillers.push(Filler::new(stage.cluster.dir(*peer))?);
    }
    let mut refused = Ok(());
    let took = stage.cluster.until("the log says that the disk is full", |transcript| {
        // What the peer deletes meanwhile is taken, too.
        let filled = fillers.iter_mut().try_for_each(Filler::fill);
        refused = std::mem::replace(&mut refused, Ok(())).and(filled);
        refused.is_err() || targets.iter().all(|peer| transcript.peers[*peer].disk_full)
    })?;
    refused?;
    targets.iter().try_for_each(|peer| check_status(stage, *peer))?;
    if targets.len() < too_many(stage.cluster.all_peers().len()) {
        stage.expect_others_progress(targets)?;
        stage.cluster.pass(fault.lasts)?;
    } else {
        // The height under way may still be decided with votes that were sent before.
        let before = stage.cluster.transcript.highest();
        stage.cluster.pass(fault.lasts)?;
        stage.at_most_one_more(before, "by peers whose disks are full")?;
    }
    let announcements = |transcript: &Transcript| -> Vec<usize> {
        targets.iter().map(|peer| transcript.peers[*peer].announcements).collect()
    };
    let before = announcements(&stage.cluster.transcript);
    fillers.into_iter().try_for_each(Filler::remove)?;
    stage.expect_all_progress(&format!(
        "the full disk was reported after {:.1} s; all peers continue",
        took.as_secs_f64()
    ))?;
    stage.cluster.until("they announce again", |transcript| {
        announcements(transcript).iter().zip(&before).all(|(now, before)| now > before)
    })?;
    Ok(())
}

/// `driftless status` says what is wrong, once the peer had a moment to notice.
fn check_status(stage: &Stage<'_>, peer: usize) -> Result<(), Failure> {
    let status = stage.cluster.ask(peer, "status")?;
    let disk = status["disk"].as_str().unwrap_or_default();
    match disk.contains("no space left") {
        true => Ok(()),
        false => Failure::broken(format!("the disk of peer {peer} is full, but its status says {status}")),
    }
}
