//! Runs one session on throttled links for a number of periods.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use driftless::report::Line;
use driftless_presets::presets::Overrides;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::MethodName;
use driftless_tests::hosts::{Direction, Internet, Link, Traffic};
use driftless_tests::peers::failure::Failure;

use super::args::Arguments;
use crate::cluster::Cluster;
use crate::cluster::creation::{self, Settings};

/// Set when the user presses Ctrl-C.
pub static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// What is left of a session.
pub struct Session {
    /// Its manifest.
    pub manifest: Manifest,
    /// The events of each peer.
    pub events: Vec<Vec<Line>>,
    /// The traffic on each peer's link, up and down.
    pub traffic: Vec<[Traffic; 2]>,
}

/// Runs a session of a method in `path` until every peer is through with its periods.
pub fn run(args: &Arguments, name: MethodName, period: Option<u32>, path: &Path) -> Result<Session, Failure> {
    let (peers, program) = (usize::from(args.peers), args.program.path()?);
    let overrides = Overrides {
        method: Some(name),
        period,
        batch: Some(args.batch),
        strict: args.strict,
        ..Overrides::default()
    };
    let (preset, text) = (creation::preset(&args.model, &overrides)?, driftless_compute::TINY_SHAKESPEARE);
    let settings = Settings::new(&format!("throttled-{name}"), peers, preset, path.join("text.txt"), text)?;
    let links = Internet::build()?.links(peers)?;
    let mut cluster = Cluster::create(program, &Settings { seed: args.seed, ..settings }, path, links)?;
    cluster.limit(args.rate, Duration::from_millis(args.buffer))?;
    play(&mut cluster, args.skip + args.slots, Duration::from_secs(args.limit))?;
    let both = |link: &Link| Ok([link.queued(Direction::Up)?, link.queued(Direction::Down)?]);
    let traffic = cluster.links.iter().map(both).collect::<Result<_, Failure>>()?;
    cluster.end(&cluster.all_peers(), libc::SIGINT)?;
    let events = (0..peers).map(|peer| cluster.events(peer)).collect::<Result<_, _>>()?;
    Ok(Session { manifest: cluster.session.charter.manifest.clone(), events, traffic })
}

/// Starts all peers and waits until each has seen `goal` slots of stream 0 close.
fn play(cluster: &mut Cluster, goal: u32, limit: Duration) -> Result<(), Failure> {
    let begun = Instant::now();
    let all = cluster.all_peers();
    cluster.start(&all)?;
    while cluster.transcript.peers.iter().any(|peer| peer.closed < goal) {
        if INTERRUPTED.load(Ordering::Relaxed) {
            cluster.end(&all, libc::SIGINT)?;
            return Err(Failure::setup("interrupted"));
        }
        if begun.elapsed() > limit {
            let closed: Vec<u32> = cluster.transcript.peers.iter().map(|peer| peer.closed).collect();
            return Failure::broken(format!(
                "after {limit:?} {closed:?} of {goal} slots closed for the peers"
            ));
        }
        cluster.pass(Duration::from_millis(500))?;
    }
    Ok(())
}
