//! Supervises a demo's peer processes until the session ends.
//!
//! A peer that dies is restarted on its folder. One that keeps dying quickly ends the demo, which then shows
//! the end of its log.

use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};

use driftless_protocol::agreed::invitation::Invitation;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::child::{Child, Said};
use super::children::ChildSpec;
use super::setup::{self, Stage};
use super::table::Table;
use super::totals::Totals;
use super::{Addresses, Order};
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::report::{Line, Report};
use crate::terminal::signals::Signals;

/// Capacity of the event queue.
const QUEUE: usize = 256;
/// Refresh interval of the table.
const DRAW: Duration = Duration::from_millis(250);
/// An exit within this time of starting, or before any block, counts as a quick death.
const QUICK: Duration = Duration::from_secs(10);
/// Quick deaths in a row that end the demo.
const QUICK_DEATHS: u32 = 3;
/// Time allowed for a graceful shutdown.
const STOP: Duration = Duration::from_secs(20);
/// How long a peer may take to finish after the first one did.
const STRAGGLE: Duration = Duration::from_secs(120);

/// Why the peers are being stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Stopping {
    /// The user interrupted the demo.
    Asked,
    /// A peer keeps failing.
    Failed(String),
    /// Some peers have finished, and the stragglers timed out.
    Straggling,
}

struct Process {
    spec: ChildSpec,
    child: Option<Child>,
    started: Instant,
    addresses: Option<Addresses>,
    /// It is waiting for the other peers' addresses.
    waits: bool,
    /// A block was applied since it was started.
    progressed: bool,
    quick_deaths: u32,
}

/// The peers of a demo.
pub(crate) struct Processes {
    processes: Vec<Process>,
    invitation: Invitation,
    invitation_path: std::path::PathBuf,
    totals: Totals,
    table: Table,
    output: Output,
    signals: Signals,
    begun: Instant,
    events: mpsc::Receiver<(usize, Said)>,
    sender: mpsc::Sender<(usize, Said)>,
    stopping: Option<Stopping>,
    /// When the remaining processes are stopped or killed.
    deadline: Option<tokio::time::Instant>,
}

impl Processes {
    /// Prepares the processes without starting them.
    pub(crate) fn new(stage: Stage, table: Table, output: Output, signals: Signals) -> Processes {
        let process = |spec| Process {
            spec,
            child: None,
            started: Instant::now(),
            addresses: None,
            waits: false,
            progressed: false,
            quick_deaths: 0,
        };
        let (sender, events) = mpsc::channel(QUEUE);
        Processes {
            processes: stage.children.into_iter().map(process).collect(),
            invitation: stage.invitation,
            invitation_path: stage.invitation_path,
            totals: Totals::new(stage.facts),
            table,
            output,
            signals,
            begun: Instant::now(),
            events,
            sender,
            stopping: None,
            deadline: None,
        }
    }

    /// Starts all peers and returns the totals once all have exited. Must run on the main thread.
    pub(crate) async fn run(mut self) -> Result<Totals, CommandError> {
        for index in 0..self.processes.len() {
            self.start(index)?;
        }
        let mut tick = tokio::time::interval(DRAW);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.processes.iter().any(|process| process.child.is_some()) {
            let deadline = self.deadline;
            tokio::select! {
                Some((index, said)) = self.events.recv() => self.take(index, said)?,
                _ = tick.tick() => self.table.draw(&self.totals),
                () = self.signals.next() => self.interrupted()?,
                () = sleep_until(deadline) => self.late(),
            }
        }
        self.table.finish(&self.totals);
        match self.stopping {
            Some(Stopping::Failed(reason)) => Err(CommandError::Failed(reason)),
            Some(Stopping::Asked) => Err(CommandError::Failed(format!(
                "stopped before the session's end, {}",
                self.totals.so_far()
            ))),
            Some(Stopping::Straggling) | None => Ok(self.totals),
        }
    }

    fn start(&mut self, index: usize) -> Result<(), CommandError> {
        let process = &mut self.processes[index];
        let (spec, sender) = (&process.spec, self.sender.clone());
        let hear = move |said| drop(sender.blocking_send((index, said)));
        let started = Child::start(Command::new(&spec.program).args(&spec.arguments), &spec.log(), hear);
        process.started = Instant::now();
        let path = process.spec.program.clone();
        process.child = Some(started.map_err(|source| CommandError::File { path, source })?);
        (process.waits, process.progressed) = (false, false);
        Ok(())
    }

    fn take(&mut self, index: usize, said: Said) -> Result<(), CommandError> {
        match said {
            Said::Line(line) => return self.line(index, *line),
            Said::End => return self.exited(index),
            Said::Garbled(text) => {
                tracing::warn!(peer = index, text, "cannot parse a line of a peer's output")
            }
        }
        Ok(())
    }

    fn running(&mut self) -> impl Iterator<Item = &mut std::process::Child> {
        self.processes.iter_mut().filter_map(|process| Some(&mut process.child.as_mut()?.process))
    }

    fn line(&mut self, index: usize, line: Line) -> Result<(), CommandError> {
        let now = self.begun.elapsed();
        if let Some(height) = self.totals.take(index, &line, now) {
            self.table.block(&self.totals, height, now.as_secs_f64());
        }
        self.output.object(&Line { peer: Some(index), ..line.clone() });
        match line.report {
            Report::Started { key, addresses, .. } => {
                self.processes[index].addresses = Some(Addresses { key, addresses });
                self.processes[index].waits = true;
                self.introduce()?;
            }
            Report::Block { .. } => self.processes[index].progressed = true,
            Report::Warning { text } if !self.output.is_json() => {
                self.table.note(&format!("peer {index}: warning: {text}"));
            }
            Report::Ended { ending } if ending == "complete" && self.deadline.is_none() => {
                self.deadline = Some(tokio::time::Instant::now() + STRAGGLE);
            }
            _ => {}
        }
        Ok(())
    }

    /// Sends all addresses to the waiting peers, once every peer has reported its own.
    fn introduce(&mut self) -> Result<(), CommandError> {
        let known: Option<Vec<Addresses>> =
            self.processes.iter().map(|process| process.addresses.clone()).collect();
        let Some(peers) = known else { return Ok(()) };
        // Interleave the peers' addresses, so that the invitation survives the loss of one peer.
        let most = peers.iter().map(|peer| peer.addresses.len()).max().unwrap_or(0);
        let turns = (0..most).flat_map(|turn| peers.iter().filter_map(move |peer| named(peer, turn)));
        self.invitation.addresses = turns.take(Invitation::MAX_ADDRESSES).collect();
        let text = self.invitation.clone().shortened().to_text()?;
        setup::write(&self.invitation_path, text.as_bytes())?;
        let instruction = serde_json::json!(Order { peers });
        for process in self.processes.iter_mut().filter(|process| process.waits) {
            process.waits = false;
            if let Some(stdin) = process.child.as_mut().and_then(|child| child.process.stdin.as_mut()) {
                // A child that is gone is noticed by its exit.
                let _ = writeln!(stdin, "{instruction}");
            }
        }
        Ok(())
    }

    fn exited(&mut self, index: usize) -> Result<(), CommandError> {
        let process = &mut self.processes[index];
        let Some(mut child) = process.child.take() else { return Ok(()) };
        let status = child.process.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
        let ended = self.totals.peers[index].ended.as_deref();
        if self.stopping.is_some() || matches!(ended, Some("complete" | "left")) {
            return Ok(());
        }
        let quick = process.started.elapsed() < QUICK || !process.progressed;
        process.quick_deaths = if quick { process.quick_deaths + 1 } else { 0 };
        if process.quick_deaths < QUICK_DEATHS {
            self.table.note(&format!("peer {index} exited ({status}); restarting it"));
            self.totals.restarted(index);
            return self.start(index);
        }
        let log = process.spec.log_tail();
        let path = process.spec.log();
        self.stop(Stopping::Failed(format!(
            "peer {index} exited {QUICK_DEATHS} times in a row ({status}). The last lines of {}:\n{log}",
            path.display()
        )));
        Ok(())
    }

    fn interrupted(&mut self) -> Result<(), CommandError> {
        if self.stopping.is_some() {
            self.running().for_each(|child| drop(child.kill()));
            return Err(CommandError::Failed("stopped immediately".into()));
        }
        self.table.note("stopping the peers; press Ctrl-C again to stop immediately");
        self.stop(Stopping::Asked);
        Ok(())
    }

    /// Stops all peers by closing their standard input.
    fn stop(&mut self, why: Stopping) {
        self.stopping = Some(why);
        self.deadline = Some(tokio::time::Instant::now() + STOP);
        self.running().for_each(|child| child.stdin = None);
    }

    /// Handles the deadline: first stop the stragglers, then kill them.
    fn late(&mut self) {
        match &self.stopping {
            None => self.stop(Stopping::Straggling),
            Some(_) => {
                self.deadline = None;
                self.running().for_each(|child| drop(child.kill()));
            }
        }
    }
}

/// A peer's address number `turn`, with its key.
fn named(peer: &Addresses, turn: usize) -> Option<String> {
    let address: libp2p::Multiaddr = peer.addresses.get(turn)?.parse().ok()?;
    Some(address.with_p2p(driftless_network::control::peer_of(&peer.key)?).ok()?.to_string())
}

async fn sleep_until(deadline: Option<tokio::time::Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
