//! `driftless-bootstrap`: a publicly reachable node through which peers find each other.
//!
//! It relays messages for peers behind NAT and tests whether peers are dialable. Optionally it lists the open
//! sessions of connected peers (`directory`) and serves their files to joining peers (`mirror`), and carries
//! data between peers that cannot connect directly. It stores only its key and a cache.

#![allow(unreachable_pub, reason = "a program has no public API")]

mod arguments;
mod contacts;
mod directory;
mod identity;
mod mirror;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use driftless_network::control::{Control, ControlConfig, ControlError, ControlEvent, Limits, ReplyHandle};
use driftless_network::directory::DIRECTORY;
use driftless_network::relay::DataRelay;
use driftless_network::spool::Spool;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use tokio::sync::mpsc;

use arguments::Arguments;
use contacts::Contacts;
use directory::Directory;
use mirror::{Mirror, MirrorError};

/// Interval between refreshes of the session directory.
const LOOK: Duration = Duration::from_secs(10);
/// How many bytes of the log wait for a reader before the oldest lines are dropped.
const LOG_BACKLOG: usize = 1 << 20;
/// How long the process waits at its end for a reader to take the rest of the log.
const LAST_OUTPUT: Duration = Duration::from_secs(3);

/// A fatal error of the bootstrap node.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Identity(#[from] identity::IdentityError),
    #[error(transparent)]
    Mirror(#[from] MirrorError),
    #[error("cannot install signal handlers: {0}")]
    Signals(std::io::Error),
}

#[tokio::main]
async fn main() -> ExitCode {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| "warn,libp2p_autonat=error".into());
    let notice = |lines| format!("{lines} lines of the log were dropped because they were not read in time");
    let log = match Spool::start(std::io::stderr(), LOG_BACKLOG, notice) {
        Ok(log) => log,
        Err(error) => {
            eprintln!("error: cannot start a thread for the log: {error}");
            return ExitCode::FAILURE;
        }
    };
    let writer = log.clone();
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(move || writer.clone()).init();
    let code = match run(Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log.push(format!("error: {error}\n").as_bytes());
            ExitCode::FAILURE
        }
    };
    let _ = tokio::time::timeout(LAST_OUTPUT, log.drained()).await;
    code
}

async fn run(arguments: Arguments) -> Result<(), Error> {
    let folder = arguments.folder();
    let seed = identity::of(&folder)?;
    let config = ControlConfig {
        proxy: None,
        seed,
        listen: arguments.listen(),
        external: arguments.advertise(),
        agent: concat!("driftless-bootstrap/", env!("CARGO_PKG_VERSION")).to_owned(),
        limits: limits(),
    };
    let (control, events) = match arguments.relay {
        Some(cap) => DataRelay::new(cap, arguments.relay_for.clone()).start(config).await?,
        None => Control::start(config).await?,
    };
    control.serve_all();
    let mirror = match arguments.mirror {
        Some(room) => Some(Mirror::open(&folder, seed, &arguments, room, &control)?),
        None => None,
    };
    let lists = arguments.directory || mirror.is_some();
    if arguments.json {
        println!("{{\"event\":\"listening\",\"port\":{}}}", arguments.port);
    } else {
        println!("listening on port {}; peers connect with --bootstrap HOST:{0}", arguments.port);
        match (arguments.relay, arguments.relay_for.is_empty()) {
            (None, _) => {
                println!("relaying messages only; add --relay 20Mbit for peers that cannot connect directly")
            }
            (Some(cap), true) => {
                println!("relaying data ({cap}) for any peer; --relay-for KEY restricts that")
            }
            (Some(cap), false) => println!("relaying data ({cap}) to and from the peers of --relay-for"),
        }
    }
    let service = Service {
        control: control.clone(),
        contacts: Contacts::default(),
        directory: Directory::default(),
        mirror,
    };
    let mut signals = driftless_platform::ShutdownSignals::listen().map_err(Error::Signals)?;
    tokio::select! {
        () = service.run(events, lists) => {}
        () = signals.next() => {}
    }
    control.shutdown().await;
    Ok(())
}

/// Connection limits. Every peer is a non-member here, and non-members get a quarter of each limit.
fn limits() -> Limits {
    Limits {
        established_incoming: 8192,
        established_total: 4096,
        pending_incoming: 1024,
        serving: 256,
        // Keeps a single peer from filling the directory.
        sessions: 16,
        events: 4096,
        reached: 1024,
        ..Limits::default()
    }
}

/// The services offered in addition to relaying.
struct Service {
    control: Control,
    contacts: Contacts,
    directory: Directory,
    mirror: Option<Mirror>,
}

impl Service {
    async fn run(mut self, mut events: mpsc::Receiver<ControlEvent>, lists: bool) {
        let mut look = tokio::time::interval(LOOK);
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    Some(ControlEvent::Request { session, from, bytes, reply }) => {
                        self.answer(session, from, &bytes, reply);
                    }
                    Some(event) => self.contacts.note(event),
                    None => return,
                },
                _ = look.tick(), if lists => {
                    let found = self.control.sessions().await;
                    self.directory.look(&self.control, found);
                    if let Some(mirror) = &mut self.mirror {
                        mirror.look(&self.directory, &self.contacts);
                    }
                }
            }
        }
    }

    /// Answers a request if possible. A peer that gets no answer asks another peer.
    fn answer(&self, session: Hash, from: PeerKey, question: &[u8], reply: ReplyHandle) {
        if session == *DIRECTORY {
            reply.send(self.directory.answer(&self.contacts));
            return;
        }
        let Some(mirror) = &self.mirror else { return };
        let Some(open) = self.directory.open(&session).filter(|_| mirror.has_all(&session)) else { return };
        let answer = match Message::from_bytes(question) {
            Ok(Message::GetManifest) => Message::Manifest(open.manifest.clone()),
            Ok(Message::Hello { .. }) => Message::Hello { data: mirror.addresses(), known: true },
            _ => return,
        };
        tracing::debug!(%session, peer = %from.short(), "answering a request for a mirrored session");
        reply.send(answer.to_bytes());
    }
}
