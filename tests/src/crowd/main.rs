//! `driftless-crowd`: runs a session with an encoded mean as real processes, each on its own host with a limited link.
//!
//! It compares each role's traffic with the plan, kills a voter in the middle of an exchange, and checks that the others
//! go on, that all peers end with one digest, and that their folders replay.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use driftless::cli::report::{Line, Report};
use driftless::founding::terms::Overrides;
use driftless_protocol::agreed::manifest::{DeadlineBounds, Manifest};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Combine, EncodedMean, MethodName};
use driftless_protocol::planner::{ByRole, Circumstances, Link, Peers, Role, plan};
use driftless_protocol::session::WRITES_PER_DAY;
use driftless_tests::peers::failure::{Failure, exit_code};
use driftless_tests::peers::founding::{self, Wanted};
use driftless_tests::peers::netns::{self, Network};
use driftless_tests::peers::processes::{self, Part, Processes};

/// The voter that is killed.
const KILLED: usize = 1;

/// Run a session with an encoded mean on test hosts, and compare its traffic with the plan. Needs root.
#[derive(Debug, Parser)]
#[command(name = "driftless-crowd")]
struct Arguments {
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
    /// Path of the `driftless` program [default: next to this program].
    #[arg(long)]
    program: Option<PathBuf>,
}

fn main() -> ExitCode {
    exit_code(run(&Arguments::parse()))
}

/// Returns whether the traffic is as planned.
fn run(args: &Arguments) -> Result<bool, Failure> {
    if args.voters >= args.peers {
        return Err(Failure::setup("--voters must be less than --peers"));
    }
    let temporary = tempfile::tempdir().map_err(Failure::system("a temporary folder"))?;
    let (path, program) =
        (args.dir.as_deref().unwrap_or(temporary.path()), processes::program(args.program.as_deref())?);
    let needs_root = |failure: Failure| {
        Failure::setup(format!("a network of test hosts needs root, ip and tc: {failure}"))
    };
    let network = Network::build(args.peers as usize).map_err(needs_root)?;
    let (manifest, mut processes) = start(args, &network, path, &program)?;
    let all = processes.all_peers();

    // Peers join and find their neighbours first.
    processes.until("every peer to contribute three times", |said| {
        said.peers.iter().all(|peer| peer.announcements >= 3)
    })?;
    let first = processes.transcript.highest();
    for height in first..=first + u64::from(args.slots) {
        processes.until("the next block on all peers", |said| said.are_at(&all, height))?;
    }

    let announced = processes.transcript.peers[KILLED].announcements;
    processes.until("a voter's next contribution", |said| said.peers[KILLED].announcements > announced)?;
    processes.end(&[KILLED], libc::SIGKILL)?;
    let (killed_at, others) = (processes.transcript.highest(), processes.all_but(&[KILLED]));
    processes.until("two blocks without that voter", |said| said.are_at(&others, killed_at + 2))?;
    processes.start(KILLED)?;
    let end = processes.transcript.highest() + 1;
    // The transcript fails as soon as two peers report different digests for a height.
    processes.until("all peers to apply another block", |said| said.are_at(&all, end))?;
    processes.end(&all, libc::SIGINT)?;
    println!(
        "all {} peers have digest {} at height {end}",
        args.peers,
        processes.transcript.certificates[&end].short()
    );

    let said = processes.said(0)?;
    let counted = |height| closed_at(&said, height).map_or(0, |(_, counted)| counted);
    println!(
        "after a voter was killed, the next two slots counted {} and {} contributions",
        counted(killed_at + 1),
        counted(killed_at + 2)
    );
    [0, KILLED, all.len() - 1]
        .into_iter()
        .try_for_each(|peer| replay(&program, &processes.part(peer).dir))?;
    println!("verify --replay passes for a voter with all contributions, the killed voter and a member");
    compare(args, &manifest, &processes, first)
}

/// Creates the session and starts its peers. Only the first keeps its history.
fn start(
    args: &Arguments,
    network: &Network,
    path: &Path,
    program: &Path,
) -> Result<(Manifest, Processes), Failure> {
    let peers = 0..args.peers as usize;
    if let Some(rate) = args.rate.limit() {
        peers.clone().try_for_each(|peer| network.throttle(peer, rate, Duration::from_millis(100)))?;
    }
    let text = path.join("text.txt");
    let written = std::fs::create_dir_all(path)
        .and_then(|()| std::fs::write(&text, driftless_compute::TINY_SHAKESPEARE));
    written.map_err(Failure::system(text.display().to_string()))?;
    let overrides = Overrides {
        method: Some(MethodName::TernLoCo),
        period: Some(2),
        batch: Some(1),
        strict: true,
        ..Overrides::default()
    };
    let preset =
        overrides.apply(Manifest::preset(&args.model).map_err(Failure::setup)?).map_err(Failure::setup)?;
    // The peers share this machine's cores, so none is a straggler by its own fault.
    let deadline = DeadlineBounds { minimum: Span::seconds(60), ..DeadlineBounds::default() };
    let wanted = Wanted { seed: 1, name: "crowd".into(), preset, text, deadline, tcp: false };
    let (homes, combine): (Vec<_>, _) =
        (peers.clone().map(netns::home).collect(), Combine::EncodedMean(EncodedMean::default()));
    let session = founding::found_with(&wanted, path, &homes, args.voters as usize, combine)?;
    let part = |peer: usize| Part {
        dir: session.folders[peer].path().to_owned(),
        listen: homes[peer],
        network: Some(network.namespace(peer)),
        records: path.join(format!("peer-{peer}")),
        keep_history: peer == 0,
    };
    let mut processes = Processes::new(program.to_owned(), peers.clone().map(part).collect());
    peers.into_iter().try_for_each(|peer| processes.start(peer))?;
    Ok((session.charter.manifest.clone(), processes))
}

fn replay(program: &Path, dir: &Path) -> Result<(), Failure> {
    let output = Command::new(program).arg("--dir").arg(dir).args(["verify", "--replay"]).output();
    match output.map_err(Failure::system("verify"))? {
        output if output.status.success() => Ok(()),
        output => Failure::broken(format!("{} does not replay: {output:?}", dir.display())),
    }
}

/// A peer's report of the block of this height, and the number of contributions that it counts.
fn closed_at(said: &[Line], wanted: u64) -> Option<(&Line, usize)> {
    said.iter().find_map(|line| match &line.report {
        Report::Block { height, counted, .. } if *height == wanted => Some((line, *counted)),
        _ => None,
    })
}

/// Prints the bytes that each role sent and received per slot after height `first`, beside the plan's.
fn compare(
    args: &Arguments,
    manifest: &Manifest,
    processes: &Processes,
    first: u64,
) -> Result<bool, Failure> {
    let around = Circumstances {
        peers: Peers { contributors: args.peers, voters: args.voters, followers: 0 },
        lines: ByRole::new(|_| Link { up: args.rate, down: args.rate }),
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
            let said = processes.said(peer as usize)?;
            let [Some((from, _)), Some((to, _))] =
                [first, first + u64::from(args.slots)].map(|height| closed_at(&said, height))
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
