//! Runs the session whose traffic is measured.

use std::path::Path;
use std::time::{Duration, Instant};

use driftless::store::Folder;
use driftless_compute::Example;
use driftless_protocol::agreed::manifest::{DeadlineBounds, Manifest};
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Method, MethodName};
use driftless_tests::hosts::{Direction, Internet, Link};
use driftless_tests::peers::failure::Failure;

use super::args::Arguments;
use crate::cluster::Cluster;
use crate::cluster::creation::Settings;

const MODEL: &str = "mlp:64-32-10";

/// What was counted.
#[derive(Debug, Clone, Copy)]
pub struct Measured {
    /// Batches that were counted.
    pub batches: u32,
    /// Samples that were certified in them.
    pub samples: u64,
    /// Mean bytes sent and received per sample at a peer other than the batch's sequencer.
    pub follows: f64,
    /// The same at the sequencer.
    pub orders: f64,
    /// Mean bytes per second and peer while training is paused.
    pub idle: f64,
    /// Steps per second, including certification.
    pub steps_per_second: f64,
}

/// Runs it in `path`.
pub fn run(args: &Arguments, path: &Path) -> Result<Measured, Failure> {
    let (peers, program) = (usize::from(args.peers), args.program.path()?);
    let mut cluster =
        Cluster::create(program, &settings(args, path)?, path, Internet::build()?.links(peers)?)?;
    let all = cluster.all_peers();
    let measured = batches(args, &mut cluster)?;
    // Pause each peer as its user would.
    all.iter().try_for_each(|peer| cluster.ask(*peer, "pause").map(drop))?;
    cluster.pass(Duration::from_secs(3))?;
    let before = ip_bytes(&cluster)?;
    cluster.pass(Duration::from_secs(args.idle))?;
    let after = ip_bytes(&cluster)?;
    let idle = before.iter().zip(&after).map(|(before, after)| after - before).sum::<u64>() as f64;
    cluster.end(&all, libc::SIGINT)?;
    Ok(Measured { idle: idle / peers as f64 / args.idle.max(1) as f64, ..measured })
}

/// The bytes of IP packets that each peer has sent and received so far.
fn ip_bytes(cluster: &Cluster) -> Result<Vec<u64>, Failure> {
    /// Two addresses and a type.
    const ETHERNET: u64 = 14;
    let one_way =
        |link: &Link, way| link.traffic(way).map(|traffic| traffic.bytes - ETHERNET * traffic.packets);
    cluster
        .links
        .iter()
        .map(|link| Ok(one_way(link, Direction::Up)? + one_way(link, Direction::Down)?))
        .collect()
}

/// Starts the peers, and counts from certificate to certificate.
fn batches(args: &Arguments, cluster: &mut Cluster) -> Result<Measured, Failure> {
    let key = |folder: &Folder| folder.identity_or_new().map(|signer| signer.key()).map_err(Failure::setup);
    let keys: Vec<PeerKey> = cluster.session.folders.iter().map(key).collect::<Result<_, _>>()?;
    let seats = cluster.session.charter.founding_seats();
    cluster.start(&cluster.all_peers())?;
    let begun = Instant::now();
    let per_step = u64::from(args.batch);
    let (mut heights, mut follows, mut orders) = (0u32, (0.0, 0.0), (0.0, 0.0));
    let (mut samples, mut steps, mut wall) = (0u64, 0.0, Duration::ZERO);
    let mut last: Option<(Vec<u64>, u64, Instant)> = None;
    let mut seen = cluster.transcript.highest();
    while heights < args.skip + args.batches {
        if begun.elapsed() > Duration::from_secs(args.limit) {
            return Failure::broken(format!("timed out after {heights} batches and {} s", args.limit));
        }
        cluster.pass(Duration::from_millis(20))?;
        let height = cluster.transcript.highest();
        if height == seen {
            continue;
        }
        seen = height;
        heights += 1;
        let (bytes, tokens, now) = (ip_bytes(cluster)?, cluster.transcript.tokens, Instant::now());
        if let Some((before, counted, since)) = last.filter(|_| heights > args.skip) {
            // With named voters and no faults, every height closes the next slot.
            let ordinal = height as usize - 1;
            let orderer = seats[ordinal % seats.len()];
            let certified = (tokens - counted) / per_step * u64::from(args.samples);
            samples += certified;
            steps += (tokens - counted) as f64 / per_step as f64 / f64::from(args.peers);
            wall += now - since;
            for (peer, (before, after)) in before.iter().zip(&bytes).enumerate() {
                let sum = if keys[peer] == orderer { &mut orders } else { &mut follows };
                *sum = (sum.0 + (after - before) as f64, sum.1 + certified as f64);
            }
        }
        last = Some((bytes, tokens, now));
    }
    let steps_per_second = steps / wall.as_secs_f64();
    let batches = args.batches;
    let (follows, orders) = (follows.0 / follows.1, orders.0 / orders.1);
    Ok(Measured { batches, samples, follows, orders, idle: 0.0, steps_per_second })
}

fn settings(args: &Arguments, path: &Path) -> Result<Settings, Failure> {
    let mut preset = Manifest::preset(MODEL).map_err(Failure::setup)?.with_method(MethodName::Spsa);
    if let Method::OneByte(method) = &mut preset.method {
        (method.samples, method.batch_steps) = (args.samples, args.batch_steps);
    }
    preset.training.batch = args.batch;
    preset.training.budget_tokens = 1 << 30;
    let shape = driftless::engine::shape_of(&preset.model);
    let example =
        Example::of(&shape).ok_or_else(|| Failure::setup("there is no built-in dataset for this model"))?;
    let settings = Settings::new("bytes", args.peers.into(), preset, path.join(example.name), example.bytes)?;
    // Long deadlines: all peers announce, so none is waited for, and none expires during the pause.
    let deadline = DeadlineBounds { minimum: Span::seconds(120), maximum: Span::seconds(240) };
    Ok(Settings { seed: args.seed, deadline, ..settings })
}
