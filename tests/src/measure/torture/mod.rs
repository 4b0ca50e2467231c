//! `driftless-measure torture`: runs a session of real processes, injects faults from one printed seed, and checks
//! invariants.
//!
//! | file | purpose |
//! |---|---|
//! | `args` | command-line options |
//! | `plan` | every fault's kind, time and target, from the seed |
//! | `settings` | the session's configuration |
//! | `faults/` | one file per kind of fault |
//! | `goodput` | goodput with one kill per minute, compared with the simulator's |
//! | `tmpfs` | small disks that can be filled, where they are permitted |
//! | `checks` | checks of the folders after the run |
//! | `report` | text and JSON output; the last line is the summary |

mod args;
mod checks;
mod faults;
mod goodput;
mod plan;
mod report;
mod settings;
mod tmpfs;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use driftless::store::SessionFolder;
use driftless_tests::hosts::{Internet, Link};
use driftless_tests::peers::failure::Failure;

use crate::cluster::Cluster;
pub use args::Arguments;
use checks::{Findings, Loss};
use plan::Kind;
use report::Report;

/// The state of a run.
pub struct Stage<'a> {
    /// The run's report.
    pub report: &'a mut Report,
    /// The peers.
    pub cluster: Cluster,
    /// Session folders that were replaced by others; their signed statements are checked too.
    pub set_aside: Vec<SessionFolder>,
}

/// Returns whether the run ended and every invariant held.
pub fn run(args: &Arguments) -> bool {
    let mut report = Report::new(args);
    run_and_check(args, &mut report).inspect_err(|failure| report.failed(failure)).is_ok()
}

/// Creates the session, starts the peers, injects the faults, waits for recovery, stops and checks.
fn run_and_check(args: &Arguments, report: &mut Report) -> Result<(), Failure> {
    let program = args.program.path()?;
    let mut faults = plan::sample(args);
    let permitted = permissions(args, report);
    let workspace = Workspace::new(args)?;
    let links = links(args, report, permitted);
    let disks = args.full_disks > 0 && permitted;
    faults.retain(|fault| match fault.kind {
        Kind::Cut => !links.is_empty(),
        Kind::FullDisk => disks,
        _ => true,
    });
    let peers = usize::from(args.peers);
    let small: Vec<PathBuf> = match disks {
        true => (0..peers).map(|peer| workspace.path().join(format!("peer-{peer}"))).collect(),
        false => Vec::new(),
    };
    small.iter().try_for_each(|folder| tmpfs::mount_disk(folder))?;
    let settings = settings::settings(args, workspace.path())?;
    let mut cluster = Cluster::create(program, &settings, workspace.path(), links)?;
    (cluster.keeps_history, cluster.least_step) = (true, args.goodput.map(|_| goodput::STEP));
    report.note(&format!("session {} in {}", cluster.session.charter.session, workspace.path().display()));
    let mut stage = Stage { report, cluster, set_aside: Vec::new() };
    let result = stage.play(args, &faults);
    drop(stage.cluster);
    match result {
        Ok(findings) => {
            // Else the temporary folder could not be removed.
            small.iter().try_for_each(|folder| tmpfs::unmount_disk(folder))?;
            stage.report.summary(&findings);
            Ok(())
        }
        Err(failure) => {
            stage.report.note(&workspace.keep(disks));
            Err(failure)
        }
    }
}

impl Stage<'_> {
    fn play(&mut self, args: &Arguments, faults: &[plan::Fault]) -> Result<Findings, Failure> {
        let begun = Instant::now();
        let all = self.cluster.all_peers();
        self.cluster.start(&all)?;
        self.cluster.until("the first blocks", |transcript| transcript.are_at(&all, 3))?;
        args.goodput.into_iter().try_for_each(|minutes| goodput::measure(self, args, minutes))?;
        for fault in faults {
            faults::inject(self, fault)?;
        }
        let goal = self.cluster.transcript.highest() + 2;
        let standing = self.standing();
        self.cluster.until("all peers continue after the last fault", |transcript| {
            transcript.are_at(&standing, goal)
        })?;
        if self.cluster.transcript.tokens < args.tokens {
            self.reach(args.tokens)?;
        }
        let seconds = begun.elapsed();
        self.stop()?;
        let mut findings = checks::check(self)?;
        findings.seconds = seconds.as_secs_f64().round();
        findings.loss = Some(self.evaluate()?);
        Ok(findings)
    }

    /// Trains until this many tokens are counted. The timeout applies to each block.
    pub fn reach(&mut self, tokens: u64) -> Result<(), Failure> {
        while self.cluster.transcript.tokens < tokens {
            let next = self.cluster.transcript.highest() + 1;
            self.cluster.until("the session continues", |transcript| transcript.highest() >= next)?;
        }
        Ok(())
    }

    /// Those who can be expected at every height.
    fn standing(&self) -> Vec<usize> {
        let barred = |peer: &usize| self.cluster.transcript.peers[*peer].barred.is_some();
        self.cluster.all_peers().into_iter().filter(|peer| !barred(peer)).collect()
    }

    /// Waits until the fault's moment, given as a share of the block interval.
    pub fn moment(&mut self, phase: u32) -> Result<(), Failure> {
        let pace = self.cluster.pace().min(Duration::from_secs(10));
        self.cluster.pass(pace * phase / 1000)
    }

    /// Stops all peers gracefully, at the same height if they are fast enough.
    fn stop(&mut self) -> Result<(), Failure> {
        let all = self.cluster.all_peers();
        let standing = self.standing();
        self.cluster
            .until("all at one height", |transcript| transcript.are_at(&standing, transcript.highest()))?;
        let statuses = self.cluster.end(&all, libc::SIGINT)?;
        for (peer, status) in statuses.iter().enumerate() {
            let ended = self.cluster.transcript.peers[peer].ended.as_deref();
            if status.code() != Some(0) || ended != Some("stopped") {
                return Failure::broken(format!(
                    "peer {peer} did not shut down cleanly: {status}, the session ended as {ended:?}"
                ));
            }
        }
        Ok(())
    }

    /// Evaluates the model in the first peer's folder.
    fn evaluate(&self) -> Result<Loss, Failure> {
        let result = self.cluster.ask(0, "eval")?;
        let (Some(loss), Some(height)) = (result["loss"].as_f64(), result["height"].as_u64()) else {
            return Failure::broken(format!("eval reports {result}"));
        };
        Ok(Loss { loss, height, tokens: self.cluster.transcript.tokens })
    }
}

/// Whether mounts and networks of our own are permitted; says so if not.
fn permissions(args: &Arguments, report: &mut Report) -> bool {
    let needed: Vec<Kind> =
        [Kind::FullDisk, Kind::Cut].into_iter().filter(|kind| kind.asked(args) > 0).collect();
    if needed.is_empty() {
        return false;
    }
    match tmpfs::own_namespaces() {
        Ok(()) => true,
        Err(failure) => {
            needed.iter().for_each(|kind| report.skipped(*kind, &format!("not permitted here: {failure}")));
            false
        }
    }
}

/// A host for each peer, if the network is to be partitioned and that is possible.
fn links(args: &Arguments, report: &mut Report, permitted: bool) -> Vec<Link> {
    if args.cuts == 0 || !permitted {
        return Vec::new();
    }
    let links = Internet::build().and_then(|internet| internet.links(args.peers.into()));
    links
        .inspect_err(|failure| report.skipped(Kind::Cut, &format!("not possible here: {failure}")))
        .unwrap_or_default()
}

/// Where the run keeps its files.
enum Workspace {
    Kept(PathBuf),
    Temporary(tempfile::TempDir),
}

impl Workspace {
    fn new(args: &Arguments) -> Result<Workspace, Failure> {
        match &args.dir {
            Some(dir) => {
                std::fs::create_dir_all(dir).map_err(Failure::system(dir.display().to_string()))?;
                dir.canonicalize().map(Workspace::Kept).map_err(Failure::system(dir.display().to_string()))
            }
            None => {
                let made = tempfile::Builder::new().prefix("driftless-torture-").tempdir();
                made.map(Workspace::Temporary).map_err(Failure::system("a temporary folder"))
            }
        }
    }

    fn path(&self) -> &Path {
        match self {
            Workspace::Kept(path) => path,
            Workspace::Temporary(folder) => folder.path(),
        }
    }

    /// Keeps the files of a run that went wrong, also those in memory; says where.
    fn keep(self, in_memory: bool) -> String {
        let path = match self {
            Workspace::Kept(path) => path,
            Workspace::Temporary(folder) => folder.keep(),
        };
        if in_memory {
            let copy = path.join("copy");
            let copied = std::fs::create_dir_all(&copy).and_then(|()| {
                let folders = std::fs::read_dir(&path)?.flatten().map(|entry| entry.path());
                let peers = folders.filter(|path| path.is_dir() && *path != copy);
                Command::new("cp").arg("-r").args(peers).arg(&copy).status()
            });
            if let Err(error) = copied {
                return format!("the folders could not be kept: {error}");
            }
            return format!("the folders are kept in {}", copy.display());
        }
        format!("the folders are kept in {}", path.display())
    }
}
