//! `driftless-measure crowd`: runs a session with an encoded mean as real processes, each on its own host with a limited link.
//!
//! It compares each role's traffic with the plan, kills a voter in the middle of an exchange, and checks that the others
//! go on, that all peers end with one digest, and that their folders replay.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use driftless::report::{Line, Report};
use driftless_presets::presets::Overrides;
use driftless_protocol::agreed::manifest::DeadlineBounds;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Combine, EncodedMean, MethodName};
use driftless_protocol::planner::{self, ByRole, Circumstances, Peers, Role, plan};
use driftless_protocol::session::WRITES_PER_DAY;
use driftless_tests::hosts::Internet;
use driftless_tests::peers::failure::Failure;

use crate::cluster::creation::{self, Settings};
use crate::cluster::{Cluster, Program};

/// The voter that is killed.
const KILLED: usize = 1;

/// Run a session with an encoded mean on test hosts, and compare its traffic with the plan. Needs root.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// Number of peers.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(5..=200))]
    peers: u32,
    /// Number of peers that vote.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(4..=16))]
    voters: u32,
    /// The model to train.
    #[arg(long, default_value = "gpt:tiny")]
    model: String,
    /// Bandwidth of each peer's link, in each direction.
    #[arg(long, default_value = "8Mbit")]
    rate: Rate,
    /// Number of slots with all peers over which traffic is measured.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    slots: u32,
    /// Maximum relative difference between measured and planned bytes.
    #[arg(long, default_value_t = 0.10)]
    allowed: f64,
    /// Keep the peers' folders and output here [default: a temporary folder].
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// Returns whether the traffic is as planned.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    if args.voters >= args.peers {
        return Err(Failure::setup("--voters must be less than --peers"));
    }
    let temporary = tempfile::tempdir().map_err(Failure::system("a temporary folder"))?;
    let mut cluster = create(args, args.dir.as_deref().unwrap_or(temporary.path()))?;
    let all = cluster.all_peers();
    cluster.start(&all)?;

    // Peers join and find their neighbours first.
    cluster.until("every peer to contribute three times", |transcript| {
        transcript.peers.iter().all(|peer| peer.announcements >= 3)
    })?;
    let first = cluster.transcript.highest();
    for height in first..=first + u64::from(args.slots) {
        cluster.until("the next block on all peers", |transcript| transcript.are_at(&all, height))?;
    }

    let announced = cluster.transcript.peers[KILLED].announcements;
    cluster.until("a voter's next contribution", |transcript| {
        transcript.peers[KILLED].announcements > announced
    })?;
    cluster.end(&[KILLED], libc::SIGKILL)?;
    let (killed_at, others) = (cluster.transcript.highest(), cluster.all_but(&[KILLED]));
    cluster.until("two blocks without that voter", |transcript| transcript.are_at(&others, killed_at + 2))?;
    cluster.start(&[KILLED])?;
    let end = cluster.transcript.highest() + 1;
    // The transcript fails as soon as two peers report different digests for a height.
    cluster.until("all peers to apply another block", |transcript| transcript.are_at(&all, end))?;
    cluster.end(&all, libc::SIGINT)?;
    println!(
        "all {} peers have digest {} at height {end}",
        args.peers,
        cluster.transcript.certificates[&end].short()
    );

    let events = cluster.events(0)?;
    let counted = |height| closed_at(&events, height).map_or(0, |(_, counted)| counted);
    println!(
        "after a voter was killed, the next two slots counted {} and {} contributions",
        counted(killed_at + 1),
        counted(killed_at + 2)
    );
    [0, KILLED, all.len() - 1]
        .into_iter()
        .try_for_each(|peer| cluster.ask(peer, "verify --replay").map(drop))?;
    println!("verify --replay passes for a voter with all contributions, the killed voter and a member");
    compare(args, &cluster, first)
}

/// Creates the session, in which only the first peer keeps its history.
fn create(args: &Arguments, path: &Path) -> Result<Cluster, Failure> {
    let (peers, program) = (args.peers as usize, args.program.path()?);
    std::fs::create_dir_all(path).map_err(Failure::system(path.display().to_string()))?;
    let overrides = Overrides {
        method: Some(MethodName::TernLoCo),
        period: Some(2),
        batch: Some(1),
        ..Overrides::default()
    };
    let mut preset = creation::preset(&args.model, &overrides)?;
    preset.method.set_strict();
    let settings = Settings {
        // The peers share this machine's cores, so none is a straggler by its own fault.
        deadline: DeadlineBounds { minimum: Span::seconds(60), ..DeadlineBounds::default() },
        voters: args.voters as usize,
        combine: Combine::EncodedMean(EncodedMean::default()),
        ..Settings::new("crowd", peers, preset, path.join("text.txt"), driftless_compute::TINY_SHAKESPEARE)?
    };
    let mut cluster = Cluster::create(program, &settings, path, Internet::build()?.links(peers)?)?;
    cluster.keeps_history = true;
    cluster.limit(args.rate, Duration::from_millis(100))?;
    Ok(cluster)
}

/// A peer's report of the block of this height, and the number of contributions that it counts.
fn closed_at(events: &[Line], wanted: u64) -> Option<(&Line, usize)> {
    events.iter().find_map(|line| match &line.report {
        Report::Block { height, counted, .. } if *height == wanted => Some((line, *counted)),
        _ => None,
    })
}

/// Prints the bytes that each role sent and received per slot after height `first`, beside the plan's.
fn compare(args: &Arguments, cluster: &Cluster, first: u64) -> Result<bool, Failure> {
    let manifest = &cluster.session.charter.manifest;
    let around = Circumstances {
        peers: Peers { contributors: args.peers, voters: args.voters, followers: 0 },
        lines: ByRole::new(|_| planner::Line { up: args.rate, down: args.rate }),
        latency: Span::millis(1),
        steps_per_second: 1.0,
        threads: 1,
        tokens: manifest.training.budget_tokens,
        writes_per_day: WRITES_PER_DAY,
    };
    let (plan, mut is_near) = (plan(manifest, &around), true);
    for (role, peers) in [(Role::Voter, 0..args.voters), (Role::Contributor, args.voters..args.peers)] {
        let mut measured = [0.0; 2];
        for peer in peers.clone() {
            let events = cluster.events(peer as usize)?;
            let [Some((from, _)), Some((to, _))] =
                [first, first + u64::from(args.slots)].map(|height| closed_at(&events, height))
            else {
                return Failure::broken(format!("peer {peer} did not report the measured blocks"));
            };
            let per_slot = |bytes: u64| bytes as f64 / f64::from(args.slots) / peers.len() as f64;
            measured[0] += per_slot(to.bytes_sent - from.bytes_sent);
            measured[1] += per_slot(to.bytes_received - from.bytes_received);
        }
        let (sent, received) = plan.total(role);
        for (way, measured, planned) in
            [("sends", measured[0], sent / plan.slots), ("receives", measured[1], received / plan.slots)]
        {
            let difference = measured / planned - 1.0;
            println!(
                "a {} {way} {:.0} kB per slot, planned {:.0} kB ({:+.1}%)",
                role.as_str(),
                measured / 1e3,
                planned / 1e3,
                100.0 * difference
            );
            is_near &= difference.abs() <= args.allowed;
        }
    }
    Ok(is_near)
}
