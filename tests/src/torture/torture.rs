//! Runs the test: creates the session, starts the peers, injects the faults, waits for recovery, stops and
//! checks.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use driftless::store::SessionFolder;
use serde_json::Value;

use crate::args::Arguments;
use crate::checks::{self, Findings, Loss};
use crate::failure::Failure;
use crate::faults;
use crate::founding::{self, Session};
use crate::goodput;
use crate::netns::{self, Network};
use crate::plan::{self, Kind};
use crate::processes::{self, Part, Processes};
use crate::report::Report;
use crate::terms;
use crate::tmpfs;

/// Below the ephemeral ports, and below those that nodes choose by themselves.
const FIRST_PORT: u16 = 18_000;

/// Everything of a run.
pub struct Stage<'a> {
    /// The run's report.
    pub report: &'a mut Report,
    /// The processes.
    pub processes: Processes,
    /// What they run.
    pub session: Session,
    /// The program.
    pub program: PathBuf,
    /// The network, if it can be cut.
    pub network: Option<Network>,
    /// Session folders that were replaced by others; their signed statements are checked too.
    pub set_aside: Vec<SessionFolder>,
}

/// Runs it all.
pub fn run(args: &Arguments, report: &mut Report) -> Result<(), Failure> {
    let program = processes::program(args.program.as_deref())?;
    let mut faults = plan::draw(args);
    let permitted = permissions(args, report);
    let workspace = Workspace::new(args)?;
    let network = network(args, report, permitted);
    let disks = args.full_disks > 0 && permitted;
    faults.retain(|fault| match fault.kind {
        Kind::Cut => network.is_some(),
        Kind::FullDisk => disks,
        _ => true,
    });
    let peers = usize::from(args.peers);
    let small: Vec<PathBuf> = match disks {
        true => (0..peers).map(|peer| workspace.path().join(format!("peer-{peer}"))).collect(),
        false => Vec::new(),
    };
    small.iter().try_for_each(|folder| tmpfs::mount_disk(folder))?;
    let homes = match &network {
        Some(_) => (0..peers).map(netns::home).collect(),
        None => own_addresses(peers),
    };
    let session = founding::found(&terms::wanted(args, workspace.path())?, workspace.path(), &homes)?;
    let part = |peer: usize| Part {
        dir: session.folders[peer].path().to_owned(),
        listen: homes[peer],
        network: network.as_ref().map(|network| network.namespace(peer)),
        records: workspace.path().join(format!("peer-{peer}")),
        keep_history: peer == 0,
    };
    let mut processes = Processes::new(program.clone(), (0..peers).map(part).collect());
    processes.least_step = args.goodput.map(|_| goodput::STEP);
    report.note(&format!("session {} in {}", session.charter.session, workspace.path().display()));
    let mut stage = Stage { report, processes, session, program, network, set_aside: Vec::new() };
    let result = stage.play(args, &faults);
    drop(stage.processes);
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
        let all = self.processes.all_peers();
        all.iter().try_for_each(|peer| self.processes.start(*peer))?;
        self.processes.until("the first blocks", |transcript| transcript.are_at(&all, 3))?;
        args.goodput.into_iter().try_for_each(|minutes| goodput::measure(self, args, minutes))?;
        for fault in faults {
            faults::inject(self, fault)?;
        }
        let goal = self.processes.transcript.highest() + 2;
        let standing = self.standing();
        self.processes.until("all peers continue after the last fault", |transcript| {
            transcript.are_at(&standing, goal)
        })?;
        if self.processes.transcript.tokens < args.tokens {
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
        while self.processes.transcript.tokens < tokens {
            let next = self.processes.transcript.highest() + 1;
            self.processes.until("the session continues", |transcript| transcript.highest() >= next)?;
        }
        Ok(())
    }

    /// Those who can be expected at every height.
    fn standing(&self) -> Vec<usize> {
        let barred = |peer: &usize| self.processes.transcript.peers[*peer].barred.is_some();
        self.processes.all_peers().into_iter().filter(|peer| !barred(peer)).collect()
    }

    /// Waits until the fault's moment, given as a share of the block interval.
    pub fn moment(&mut self, phase: u32) -> Result<(), Failure> {
        let pace = self.processes.pace().min(Duration::from_secs(10));
        self.processes.pass(pace * phase / 1000)
    }

    /// Stops all peers gracefully, at the same height if they are fast enough.
    fn stop(&mut self) -> Result<(), Failure> {
        let all = self.processes.all_peers();
        let standing = self.standing();
        self.processes
            .until("all at one height", |transcript| transcript.are_at(&standing, transcript.highest()))?;
        let statuses = self.processes.end(&all, libc::SIGINT)?;
        for (peer, status) in statuses.iter().enumerate() {
            let ended = self.processes.transcript.peers[peer].ended.as_deref();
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
        let objects = self.ask(0, &["eval"])?;
        let object = objects.first().and_then(Value::as_object);
        let number = |name| object.and_then(|object| object.get(name)).cloned().unwrap_or_default();
        let (Some(loss), Some(height)) = (number("loss").as_f64(), number("height").as_u64()) else {
            return Failure::broken(format!("eval says {objects:?}"));
        };
        Ok(Loss { loss, height, tokens: self.processes.transcript.tokens })
    }

    /// Runs a command of the program on a peer's folder.
    pub fn ask(&self, peer: usize, argv: &[&str]) -> Result<Vec<Value>, Failure> {
        let dir = &self.processes.part(peer).dir;
        let mut command = Command::new(&self.program);
        command.arg("--json").args(argv).arg("--dir").arg(dir).stdin(Stdio::null());
        let said = command.output().map_err(Failure::system(self.program.display().to_string()))?;
        if !said.status.success() {
            let text = String::from_utf8_lossy(&said.stderr);
            return Failure::broken(format!("driftless {} fails at peer {peer}: {text}", argv.join(" ")));
        }
        let text = String::from_utf8_lossy(&said.stdout);
        let objects: Result<Vec<Value>, _> = text.lines().map(serde_json::from_str).collect();
        objects.or_else(|error| Failure::broken(format!("{error}: {text}")))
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

fn network(args: &Arguments, report: &mut Report, permitted: bool) -> Option<Network> {
    if args.cuts == 0 || !permitted {
        return None;
    }
    let network = Network::build(usize::from(args.peers));
    network.inspect_err(|failure| report.skipped(Kind::Cut, &format!("not possible here: {failure}"))).ok()
}

/// Addresses that stay free while a peer is down: their loopback IP address is made of this process's id, which has
/// at most 22 bits, so no other run uses it.
fn own_addresses(count: usize) -> Vec<SocketAddr> {
    let ip = Ipv4Addr::from_bits(Ipv4Addr::new(127, 64, 0, 0).to_bits() + std::process::id());
    (FIRST_PORT..).step_by(2).take(count).map(|port| SocketAddr::from((ip, port))).collect()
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
