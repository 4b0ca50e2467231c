//! Manages the peers' processes: runs `driftless run` on each folder, kills and restarts it, and reads its
//! events.
//!
//! The kernel kills them all when this process ends, however it ends.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use driftless::cli::child::{Child, Said};

use super::failure::Failure;
use super::namespace::Namespace;
use super::transcript::Transcript;

/// Timeout for any expected progress, even when four peers share one slow core.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// Blocks over which the pace is measured.
const PACE: usize = 8;
/// Lines of its error output that are shown when a peer fails.
const LOG_LINES: usize = 20;
/// Lines that wait to be taken.
const LINES: usize = 1 << 16;

/// The `driftless` program that was named, or the one beside this.
pub fn program(named: Option<&Path>) -> Result<PathBuf, Failure> {
    let own = std::env::current_exe().map_err(Failure::system("this program"))?;
    let program = named.map_or_else(|| own.with_file_name("driftless"), Path::to_owned);
    match program.is_file() {
        true => program.canonicalize().map_err(Failure::system(program.display().to_string())),
        false => Err(Failure::setup(format!(
            "{} does not exist; build it (cargo build -p driftless, with --release if this program was) or \
             give its path with --program",
            program.display()
        ))),
    }
}

/// How one peer is run.
pub struct Part {
    /// Its folder.
    pub dir: PathBuf,
    /// Where it listens.
    pub listen: SocketAddr,
    /// Its network namespace, if it has one of its own.
    pub network: Option<Namespace>,
    /// The path prefix of the files for its output and log.
    pub records: PathBuf,
    /// It keeps every contribution, so that all states can be computed again.
    pub keep_history: bool,
}

struct Peer {
    part: Part,
    process: Option<Child>,
    /// Its process is being ended by us.
    ending: bool,
    /// Its output has not been closed yet.
    speaks: bool,
}

/// All peers.
pub struct Processes {
    program: PathBuf,
    peers: Vec<Peer>,
    heard: Receiver<(usize, Said)>,
    sender: SyncSender<(usize, Said)>,
    /// What they said.
    pub transcript: Transcript,
    /// What a step takes at least.
    pub least_step: Option<Duration>,
    /// When the last heights were first heard of.
    pace: VecDeque<Instant>,
}

impl Processes {
    /// Peers that are not started yet.
    pub fn new(program: PathBuf, parts: Vec<Part>) -> Processes {
        let (sender, heard) = sync_channel(LINES);
        let transcript = Transcript::new(parts.len());
        let one = |part| Peer { part, process: None, ending: false, speaks: false };
        let peers = parts.into_iter().map(one).collect();
        Processes { program, peers, heard, sender, transcript, least_step: None, pace: VecDeque::new() }
    }

    /// All peers' numbers.
    pub fn all_peers(&self) -> Vec<usize> {
        (0..self.peers.len()).collect()
    }

    /// All but these.
    pub fn all_but(&self, some: &[usize]) -> Vec<usize> {
        self.all_peers().into_iter().filter(|peer| !some.contains(peer)).collect()
    }

    /// How a peer is run.
    pub fn part(&self, peer: usize) -> &Part {
        &self.peers[peer].part
    }

    /// All events that a peer has reported.
    pub fn said(&self, peer: usize) -> Result<Vec<driftless::cli::report::Line>, Failure> {
        let path = self.part(peer).records.with_extension("said");
        let text = std::fs::read_to_string(&path).map_err(Failure::system(path.display().to_string()))?;
        text.lines().map(|line| serde_json::from_str(line).map_err(Failure::setup)).collect()
    }

    /// The time between two blocks, lately.
    pub fn pace(&self) -> Duration {
        let (Some(first), Some(last)) = (self.pace.front(), self.pace.back()) else {
            return Duration::from_secs(1);
        };
        let intervals = self.pace.len().saturating_sub(1).max(1) as u32;
        last.duration_since(*first) / intervals
    }

    /// Starts a peer on its folder.
    pub fn start(&mut self, peer: usize) -> Result<(), Failure> {
        let one = &mut self.peers[peer];
        let part = &one.part;
        let mut command = Command::new(&self.program);
        command.args(["--json", "--dir"]).arg(&part.dir).arg("run");
        command.args(["--threads", "1", "--listen", &part.listen.to_string()]);
        command.args(self.least_step.map(|step| format!("--least-step={}", step.as_micros())));
        if part.keep_history {
            command.arg("--keep-history");
        }
        if let Some(network) = &part.network {
            network.hold(&mut command);
        }
        let [said, log] = ["said", "log"].map(|name| part.records.with_extension(name));
        let sender = self.sender.clone();
        let child =
            Child::start(&mut command, &log, Some(&said), move |said| drop(sender.send((peer, said))));
        one.process = Some(child.map_err(Failure::system(self.program.display().to_string()))?);
        (one.ending, one.speaks) = (false, true);
        self.transcript.restarted(peer);
        Ok(())
    }

    /// Sends a signal to a peer's process.
    pub fn signal(&mut self, peer: usize, signal: i32) -> Result<(), Failure> {
        let Some(Child { process }) = &self.peers[peer].process else {
            return Failure::broken(format!("peer {peer} does not run"));
        };
        // SAFETY: a plain system call; the process is not waited for yet, so its id is its own.
        match unsafe { libc::kill(process.id() as libc::pid_t, signal) } {
            0 => Ok(()),
            _ => Err(Failure::system(format!("signal {signal}"))(std::io::Error::last_os_error())),
        }
    }

    /// Sends a terminating signal to each of these peers, then reads their remaining output.
    pub fn end(&mut self, peers: &[usize], signal: i32) -> Result<Vec<ExitStatus>, Failure> {
        for peer in peers {
            self.peers[*peer].ending = true;
            self.signal(*peer, signal)?;
        }
        let end = Instant::now() + TIMEOUT;
        while peers.iter().any(|peer| self.peers[*peer].speaks) {
            if !self.listen(end)? {
                return Failure::broken(format!("peers {peers:?} do not end after signal {signal}"));
            }
        }
        peers.iter().map(|peer| self.reap(*peer)).collect()
    }

    fn reap(&mut self, peer: usize) -> Result<ExitStatus, Failure> {
        let process = self.peers[peer].process.take();
        let Some(mut child) = process else { return Failure::broken(format!("peer {peer} is gone")) };
        child.process.wait().map_err(Failure::system(format!("peer {peer}")))
    }

    /// Listens for so long.
    pub fn pass(&mut self, span: Duration) -> Result<(), Failure> {
        let end = Instant::now() + span;
        while self.listen(end)? {}
        Ok(())
    }

    /// Listens until `wanted` holds; returns how long that took.
    pub fn until(
        &mut self,
        what: &str,
        mut wanted: impl FnMut(&Transcript) -> bool,
    ) -> Result<Duration, Failure> {
        let begun = Instant::now();
        while !wanted(&self.transcript) {
            if !self.listen(begun + TIMEOUT)? {
                return Failure::broken(format!(
                    "timed out after {TIMEOUT:?} waiting for: {what}. {}",
                    self.describe()
                ));
            }
        }
        Ok(begun.elapsed())
    }

    /// Processes the next output before `end`; false if there is none.
    fn listen(&mut self, end: Instant) -> Result<bool, Failure> {
        let Ok((peer, what)) = self.heard.recv_timeout(end.saturating_duration_since(Instant::now())) else {
            return Ok(false);
        };
        match what {
            Said::Line(line) => {
                let before = self.transcript.highest();
                self.transcript.take(peer, &line)?;
                if self.transcript.highest() > before {
                    self.pace.push_back(Instant::now());
                    self.pace.drain(..self.pace.len().saturating_sub(PACE));
                }
            }
            Said::Log(text) => self.transcript.logged(peer, &text)?,
            Said::Garbled(text) => {
                return Failure::broken(format!("peer {peer} wrote an invalid line: {text}"));
            }
            Said::End => {
                self.peers[peer].speaks = false;
                // Its log may explain why, for example with a panic.
                if !self.peers[peer].ending {
                    let status = self.reap(peer)?;
                    let log = self.peers[peer].part.records.with_extension("log");
                    let text = std::fs::read_to_string(&log).unwrap_or_default();
                    let lines: Vec<&str> = text.lines().collect();
                    let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n  ");
                    let log = log.display();
                    return Failure::broken(format!(
                        "peer {peer} ended by itself ({status}); {log} ends:\n  {last}"
                    ));
                }
            }
        }
        Ok(true)
    }

    /// Describes the state of every peer.
    fn describe(&self) -> String {
        let peers = self.transcript.peers.iter().enumerate().map(|(index, peer)| {
            let waits = peer.waits_for.as_deref().map_or(String::new(), |reason| format!(" ({reason})"));
            let runs = if self.peers[index].process.is_some() { "" } else { " (not running)" };
            format!("peer {index} is at height {:?}{waits}{runs}", peer.head)
        });
        peers.collect::<Vec<_>>().join(", ")
    }
}
