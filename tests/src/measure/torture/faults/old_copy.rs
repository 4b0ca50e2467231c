//! Fault: a folder is replaced by an older copy. Its peer must discover that it has signed more since, stop
//! signing, and follow. The newest folder is then restored, which is safe because the copy signed nothing.

use std::path::Path;
use std::process::Command;

use driftless::store::SessionFolder;
use driftless_tests::peers::failure::Failure;

use crate::torture::Stage;
use crate::torture::plan::Fault;

pub(super) fn run(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    let Some(&peer) = fault.targets.first() else { return Ok(()) };
    let folder = stage.cluster.session.folders[peer].clone();
    let session = folder.session(stage.cluster.session.charter.session);
    let beside = |name: &str| folder.path().join(format!("{name}-{}", fault.number));
    let (copy, newest) = (beside("copy"), beside("newest"));
    copy_of(stage, peer, session.path(), &copy)?;

    let all = stage.cluster.all_peers();
    let later = stage.cluster.transcript.highest() + fault.lasts.as_secs();
    stage.cluster.until("some blocks after the copy", |transcript| transcript.are_at(&all, later))?;
    stage.moment(fault.phase)?;
    stage.cluster.end(&[peer], libc::SIGKILL)?;
    rename(session.path(), &newest)?;
    rename(&copy, session.path())?;

    stage.cluster.transcript.may_be_barred = Some(peer);
    let goal = stage.cluster.transcript.highest();
    stage.cluster.start(&[peer])?;
    stage.cluster.until("the copy finds out", |transcript| transcript.peers[peer].barred.is_some())?;
    stage.cluster.until("it follows", |transcript| transcript.are_at(&[peer], goal))?;
    stage.expect_others_progress(&[peer])?;
    let of = &stage.cluster.transcript.peers[peer];
    let reason = of.barred.clone().unwrap_or_default();
    stage.report.barred();
    if of.announcements > 0 {
        return Failure::broken(format!("peer {peer} announced something before it found out: {reason}"));
    }
    stage.cluster.end(&[peer], libc::SIGINT)?;
    let barred = beside("barred");
    rename(session.path(), &barred)?;
    rename(&newest, session.path())?;
    stage.set_aside.push(SessionFolder::at(barred));
    stage.cluster.transcript.may_be_barred = None;
    stage.cluster.start(&[peer])?;
    stage.catch_up(&[peer], &format!("it said: {reason}; its newest folder is back"))
}

/// What a crash at this instant would leave, the writes of the running process included.
fn copy_of(stage: &mut Stage<'_>, peer: usize, from: &Path, to: &Path) -> Result<(), Failure> {
    stage.cluster.signal(peer, libc::SIGSTOP)?;
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    stage.cluster.signal(peer, libc::SIGCONT)?;
    match copied.map_err(Failure::system("cp"))?.success() {
        true => Ok(()),
        false => Err(Failure::setup(format!("{} cannot be copied", from.display()))),
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    std::fs::rename(from, to).map_err(Failure::system(format!("{} to {}", from.display(), to.display())))
}
