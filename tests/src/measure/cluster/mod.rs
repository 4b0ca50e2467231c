//! The peers of one session as real processes: creates their folders, runs `driftless run` on each, kills and restarts
//! it, and reads its events.
//!
//! The kernel kills them all when this process ends, however it ends.

pub mod creation;
pub mod transcript;

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use driftless::report::Line;
use driftless_protocol::basics::rate::Rate;
use driftless_tests::hosts::{Direction, Link};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::process::{Lines, Process};
use driftless_tests::peers::program::{self, LONG_TIMEOUT, Outcome, kill};
use serde_json::Value;

use creation::{Session, Settings};
use transcript::Transcript;

/// Timeout for any expected progress, even when four peers share one slow core.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Lines of its error output that are shown when a peer fails.
const LOG_LINES: usize = 20;
/// Lines that wait to be taken.
const LINES: usize = 1 << 16;
/// Where a peer listens.
const PORT: u16 = 4001;

/// The option that chooses the program to measure.
#[derive(Debug, Clone, clap::Args)]
pub struct Program {
    /// Path of the `driftless` program [default: next to this program].
    #[arg(long)]
    program: Option<PathBuf>,
}

impl Program {
    /// Its absolute path.
    pub fn path(&self) -> Result<PathBuf, Failure> {
        let program = self.program.as_deref().unwrap_or_else(|| program::path());
        program.canonicalize().map_err(Failure::system(program.display().to_string()))
    }
}

/// One item of a peer's output.
enum Output {
    Event(String),
    Log(String),
    /// One of its two streams was closed.
    Closed,
}

struct Peer {
    address: SocketAddr,
    process: Option<Process>,
    /// Whether we are ending its process.
    ending: bool,
    /// How many of its output streams are open.
    open_streams: u8,
}

/// All peers of a session.
pub struct Cluster {
    program: PathBuf,
    peers: Vec<Peer>,
    receiver: Receiver<(usize, Output)>,
    sender: SyncSender<(usize, Output)>,
    /// The session and the peers' folders.
    pub session: Session,
    /// Each peer's host.
    pub links: Vec<Link>,
    /// What the peers have reported.
    pub transcript: Transcript,
    /// Whether the first peer keeps every contribution, so that all states can be computed again.
    pub keeps_history: bool,
}

impl Cluster {
    /// Creates the session in `dir`, with one peer on each link. Its peers are not started yet.
    pub fn create(
        program: PathBuf,
        settings: &Settings,
        dir: &Path,
        links: Vec<Link>,
    ) -> Result<Cluster, Failure> {
        let addresses: Vec<_> = links.iter().map(|link| SocketAddr::new(link.addresses()[0], PORT)).collect();
        let session = creation::create(settings, dir, &addresses)?;
        let peer = |address| Peer { address, process: None, ending: false, open_streams: 0 };
        let (sender, receiver) = sync_channel(LINES);
        Ok(Cluster {
            program,
            peers: addresses.into_iter().map(peer).collect(),
            receiver,
            sender,
            session,
            transcript: Transcript::new(links.len()),
            links,
            keeps_history: false,
        })
    }

    /// Limits both directions of every link, with queues of the length `buffer`.
    pub fn limit(&self, rate: Rate, buffer: Duration) -> Result<(), Failure> {
        let Some(rate) = rate.limit() else { return Ok(()) };
        let limit =
            |link: &Link| Direction::BOTH.into_iter().try_for_each(|way| link.limit(way, rate, buffer));
        self.links.iter().try_for_each(limit)
    }

    /// All peers' numbers.
    pub fn all_peers(&self) -> Vec<usize> {
        (0..self.peers.len()).collect()
    }

    /// All but these.
    pub fn all_but(&self, some: &[usize]) -> Vec<usize> {
        self.all_peers().into_iter().filter(|peer| !some.contains(peer)).collect()
    }

    /// A peer's data folder. Its events and its log are in files beside it.
    pub fn dir(&self, peer: usize) -> &Path {
        self.session.folders[peer].path()
    }

    /// All events that a peer has reported.
    pub fn events(&self, peer: usize) -> Result<Vec<Line>, Failure> {
        let path = self.dir(peer).with_extension("said");
        let text = std::fs::read_to_string(&path).map_err(Failure::system(path.display().to_string()))?;
        text.lines().map(|line| serde_json::from_str(line).map_err(Failure::setup)).collect()
    }

    fn command(&self, peer: usize) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["--json", "--dir"]).arg(self.dir(peer)).stdin(Stdio::null());
        command
    }

    /// Runs a command on a peer's folder, and returns its first line of output.
    pub fn ask(&self, peer: usize, words: &str) -> Result<Value, Failure> {
        let outcome = Outcome::within(LONG_TIMEOUT, self.command(peer).args(words.split(' ')));
        match (outcome.code, outcome.stdout.lines().next().map(serde_json::from_str)) {
            (Some(0), Some(Ok(object))) => Ok(object),
            _ => Failure::broken(format!("driftless {words} fails at peer {peer}: {outcome:?}")),
        }
    }

    /// Starts these peers on their folders.
    pub fn start(&mut self, peers: &[usize]) -> Result<(), Failure> {
        for &peer in peers {
            let mut command = self.command(peer);
            command.args(["run", "--threads", "1", "--listen", &self.peers[peer].address.to_string()]);
            command.args((self.keeps_history && peer == 0).then_some("--keep-history"));
            self.links[peer].end.hold(&mut command);
            driftless_platform::shield_child(&mut command);
            let (events, log) =
                (self.reader(peer, "said", Output::Event)?, self.reader(peer, "log", Output::Log)?);
            let process = Process::start(&mut command, events, log);
            let process = Some(process.map_err(Failure::system(self.program.display().to_string()))?);
            self.peers[peer] =
                Peer { address: self.peers[peer].address, process, ending: false, open_streams: 2 };
            self.transcript.restarted(peer);
        }
        Ok(())
    }

    /// Appends the lines of a peer's stream to a file, and passes them on to [`Cluster::listen`].
    fn reader(
        &self,
        peer: usize,
        extension: &str,
        output: fn(String) -> Output,
    ) -> Result<impl FnOnce(Lines) + Send + use<>, Failure> {
        let (path, sender) = (self.dir(peer).with_extension(extension), self.sender.clone());
        let file = File::options().create(true).append(true).open(&path);
        let mut file = file.map_err(Failure::system(path.display().to_string()))?;
        Ok(move |lines: Lines| {
            let lines = lines.inspect(|line| drop(file.write_all(format!("{line}\n").as_bytes())));
            let _ = lines.map(output).chain([Output::Closed]).try_for_each(|item| sender.send((peer, item)));
        })
    }

    /// Sends a signal to a peer's process.
    pub fn signal(&self, peer: usize, signal: i32) -> Result<(), Failure> {
        let Some(Process(child)) = &self.peers[peer].process else {
            return Failure::broken(format!("peer {peer} does not run"));
        };
        kill(child.id(), signal);
        Ok(())
    }

    /// Sends a terminating signal to each of these peers, then reads their remaining output.
    pub fn end(&mut self, peers: &[usize], signal: i32) -> Result<Vec<ExitStatus>, Failure> {
        for peer in peers {
            self.peers[*peer].ending = true;
            self.signal(*peer, signal)?;
        }
        let end = Instant::now() + TIMEOUT;
        while peers.iter().any(|peer| self.peers[*peer].open_streams > 0) {
            if !self.listen(end)? {
                return Failure::broken(format!("peers {peers:?} do not end after signal {signal}"));
            }
        }
        peers.iter().map(|peer| self.reap(*peer)).collect()
    }

    fn reap(&mut self, peer: usize) -> Result<ExitStatus, Failure> {
        let process = self.peers[peer].process.take();
        let Some(mut child) = process else { return Failure::broken(format!("peer {peer} is gone")) };
        child.0.wait().map_err(Failure::system(format!("peer {peer}")))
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
        let Ok((peer, output)) = self.receiver.recv_timeout(end.saturating_duration_since(Instant::now()))
        else {
            return Ok(false);
        };
        match output {
            Output::Event(text) => {
                let invalid =
                    |error| Failure::Broken(format!("peer {peer} wrote an invalid line: {error}: {text}"));
                let line = serde_json::from_str(&text).map_err(invalid)?;
                self.transcript.take(peer, &line)?;
            }
            Output::Log(text) => self.transcript.logged(peer, &text)?,
            Output::Closed => {
                self.peers[peer].open_streams -= 1;
                // Its log may explain why, for example with a panic.
                if self.peers[peer].open_streams == 0 && !self.peers[peer].ending {
                    let status = self.reap(peer)?;
                    let log = self.dir(peer).with_extension("log");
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
