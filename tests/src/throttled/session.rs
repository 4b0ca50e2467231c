//! Runs one session on throttled links for a number of periods.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use driftless::cli::report::Line;
use driftless::founding::terms::Overrides;
use driftless_protocol::agreed::manifest::{DeadlineBounds, Manifest};
use driftless_protocol::method::MethodName;
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::founding::{self, Wanted};
use driftless_tests::peers::netns::{self, Carried, Network};

use crate::args::Arguments;
use driftless_tests::peers::processes::{self, Part, Processes};

/// Set when the user presses Ctrl-C.
pub static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// What is left of a session.
pub struct Session {
    /// Its manifest.
    pub manifest: Manifest,
    /// The events of each peer.
    pub said: Vec<Vec<Line>>,
    /// The traffic on each peer's link, up and down.
    pub carried: Vec<[Carried; 2]>,
}

/// Runs a session of a method in `path` until every peer is through with its periods.
pub fn run(args: &Arguments, name: MethodName, period: Option<u32>, path: &Path) -> Result<Session, Failure> {
    let (peers, program) = (usize::from(args.peers), processes::program(args.program.as_deref())?);
    let network = network(args)?;
    let homes: Vec<_> = (0..peers).map(netns::home).collect();
    let wanted = wanted(args, name, period, path)?;
    let session = founding::found(&wanted, path, &homes)?;
    let part = |peer: usize| Part {
        dir: session.folders[peer].path().to_owned(),
        listen: homes[peer],
        network: Some(network.namespace(peer)),
        records: records(path, peer),
        keep_history: false,
    };
    let mut processes = Processes::new(program, (0..peers).map(part).collect());
    let manifest = session.charter.manifest.clone();
    play(&mut processes, args.skip + args.slots, Duration::from_secs(args.limit))?;
    let carried = (0..peers).map(|peer| network.carried(peer)).collect::<Result<_, _>>()?;
    let all = processes.all_peers();
    processes.end(&all, libc::SIGINT)?;
    let said = (0..peers).map(|peer| processes.said(peer)).collect::<Result<_, _>>()?;
    Ok(Session { manifest, said, carried })
}

/// Starts all peers and waits until each has seen `goal` slots of stream 0 close.
fn play(processes: &mut Processes, goal: u32, limit: Duration) -> Result<(), Failure> {
    let begun = Instant::now();
    let all = processes.all_peers();
    all.iter().try_for_each(|peer| processes.start(*peer))?;
    while processes.transcript.peers.iter().any(|peer| peer.closed < goal) {
        if INTERRUPTED.load(Ordering::Relaxed) {
            processes.end(&all, libc::SIGINT)?;
            return Err(Failure::setup("interrupted"));
        }
        if begun.elapsed() > limit {
            let closed: Vec<u32> = processes.transcript.peers.iter().map(|peer| peer.closed).collect();
            return Failure::broken(format!(
                "after {limit:?} {closed:?} of {goal} slots closed for the peers"
            ));
        }
        processes.pass(Duration::from_millis(500))?;
    }
    Ok(())
}

/// Builds a throttled link for each peer.
fn network(args: &Arguments) -> Result<Network, Failure> {
    let needed = |failure: Failure| {
        Failure::setup(format!("a throttled network needs root, and the programs ip and tc: {failure}"))
    };
    let network = Network::build(usize::from(args.peers)).map_err(needed)?;
    if let Some(rate) = args.rate.limit() {
        let buffer = Duration::from_millis(args.buffer);
        (0..usize::from(args.peers))
            .try_for_each(|peer| network.throttle(peer, rate, buffer))
            .map_err(needed)?;
    }
    Ok(network)
}

fn wanted(args: &Arguments, name: MethodName, period: Option<u32>, path: &Path) -> Result<Wanted, Failure> {
    let preset = Manifest::preset(&args.model).map_err(Failure::setup)?;
    let overrides = Overrides {
        method: Some(name),
        period,
        batch: Some(args.batch),
        strict: args.strict,
        ..Overrides::default()
    };
    let text = path.join("text.txt");
    std::fs::write(&text, driftless_compute::TINY_SHAKESPEARE)
        .map_err(Failure::system(text.display().to_string()))?;
    Ok(Wanted {
        seed: args.seed,
        name: format!("throttled-{name}"),
        preset: overrides.apply(preset).map_err(Failure::setup)?,
        text,
        deadline: DeadlineBounds::default(),
        tcp: false,
    })
}

fn records(path: &Path, peer: usize) -> PathBuf {
    path.join(format!("peer-{peer}"))
}
