//! One file per kind of fault. Each injects the fault, checks the other peers' reaction and waits for
//! recovery.

mod cut;
mod double_kill;
mod full_disk;
mod kill;
mod old_copy;
mod stop;

use std::time::{Duration, Instant};

use driftless_tests::peers::failure::Failure;

use crate::torture::Stage;
use crate::torture::plan::{Fault, Kind};

/// Injects a fault and waits until the session is whole again.
pub fn inject(stage: &mut Stage<'_>, fault: &Fault) -> Result<(), Failure> {
    stage.moment(fault.phase)?;
    stage.report.injected(fault, stage.cluster.transcript.highest());
    match fault.kind {
        Kind::Kill => kill::run(stage, fault),
        Kind::DoubleKill => double_kill::run(stage, fault),
        Kind::Stop => stop::run(stage, fault),
        Kind::FullDisk => full_disk::run(stage, fault),
        Kind::Cut => cut::run(stage, fault),
        Kind::OldCopy => old_copy::run(stage, fault),
    }
}

impl Stage<'_> {
    /// Waits until the unaffected peers decide two blocks. The first may still use votes that the affected
    /// peers sent earlier; the second cannot.
    fn expect_others_progress(&mut self, without: &[usize]) -> Result<Duration, Failure> {
        let others = self.cluster.all_but(without);
        let goal = self.cluster.transcript.highest() + 2;
        self.cluster.until(&format!("the others continue without {without:?}"), |transcript| {
            transcript.are_at(&others, goal)
        })
    }

    /// Checks that no block is decided for this long.
    fn expect_no_block(&mut self, span: Duration, why: &str) -> Result<(), Failure> {
        let before = self.cluster.transcript.highest();
        self.cluster.pass(span)?;
        match self.cluster.transcript.highest() {
            after if after > before => Failure::broken(format!("height {after} was decided {why}")),
            _ => Ok(()),
        }
    }

    /// After a fault that took the quorum away, at most the height under way was decided.
    fn at_most_one_more(&self, before: u64, why: &str) -> Result<(), Failure> {
        match self.cluster.transcript.highest() {
            after if after > before + 1 => {
                Failure::broken(format!("heights {} to {after} were decided {why}", before + 1))
            }
            _ => Ok(()),
        }
    }

    /// These are at the others' height again, all by themselves.
    fn catch_up(&mut self, peers: &[usize], how: &str) -> Result<(), Failure> {
        let goal = self.cluster.transcript.highest();
        let took = self.cluster.until(&format!("{peers:?} at height {goal} again"), |transcript| {
            transcript.are_at(peers, goal)
        })?;
        self.report.recovered(self.cluster.transcript.highest(), took, how);
        Ok(())
    }

    /// Waits until all peers have applied two new blocks.
    fn expect_all_progress(&mut self, how: &str) -> Result<(), Failure> {
        let all = self.cluster.all_peers();
        let (begun, goal) = (Instant::now(), self.cluster.transcript.highest() + 2);
        self.cluster.until("all peers continue", |transcript| transcript.are_at(&all, goal))?;
        self.report.recovered(self.cluster.transcript.highest(), begun.elapsed(), how);
        Ok(())
    }
}
