//! `driftless-measure late-friends`: real processes join a creator that could make updates faster than its link carries them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use driftless::cli::report::Report;
use driftless_presets::presets::Overrides;
use driftless_presets::settings::{self, ExpectedPeers, Requested, Start};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, Manifest, Optimizer};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::MethodName;
use driftless_protocol::planner::plan;
use driftless_tests::hosts::{Direction, Internet};
use driftless_tests::peers::failure::Failure;

use crate::cluster::creation::{self, Settings};
use crate::cluster::{Cluster, Program};

const MODEL: &str = "gpt:tiny";
const PEERS: usize = 4;
/// The bytes per second up and down: 1 and 5 Mbit/s. The model's updates take as long as those of 17M parameters on a home link.
const LINK: [u64; 2] = [125_000, 625_000];
const QUEUE: Duration = Duration::from_millis(100);
/// The time of a step, which leaves CPU time for all peers, and the steps of the whole session.
const STEP: Duration = Duration::from_millis(500);
const STEPS: u64 = 1200;
/// The friends start this long after the creator.
const DELAY: Duration = Duration::from_secs(15);

/// Run a session that three friends on slow links join late, and compare it with its plan. Needs root.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// Keep the peers' folders and output here [default: a temporary folder].
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// Fails unless the planned duration is within 25%, and 80% of the blocks with updates after the first quarter count all peers.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    let temporary = tempfile::tempdir().map_err(Failure::system("a temporary folder"))?;
    let mut cluster = create(args, args.dir.as_deref().unwrap_or(temporary.path()))?;
    let tokens = cluster.session.charter.manifest.training.budget_tokens;
    cluster.start(&[0])?;
    cluster.pass(DELAY)?;
    cluster.start(&cluster.all_but(&[0]))?;
    let mut took =
        DELAY + cluster.until("a quarter of the tokens", |transcript| transcript.tokens >= tokens / 4)?;
    let first = cluster.transcript.highest();
    for quarter in 2..=4 {
        took += cluster.until("another quarter", |transcript| transcript.tokens >= tokens * quarter / 4)?;
    }
    let counts = cluster.events(0)?.into_iter().filter_map(|line| match line.report {
        Report::Block { height, counted: counted @ 1.., .. } if height > first => Some(counted),
        _ => None,
    });
    let counts: Vec<usize> = counts.collect();
    let (full, seconds) =
        (counts.iter().filter(|counted| **counted % PEERS == 0).count(), took.as_secs_f64());
    let steps: Vec<u64> = cluster.transcript.peers.iter().map(|peer| peer.step).collect();
    println!("the peers took {steps:?} steps, and {full} of {} blocks counted all of them", counts.len());
    let planned = planned_seconds(&cluster)?;
    println!("the session took {seconds:.0} s, and its plan {planned:.0} s");
    Ok(5 * full >= 4 * counts.len() && (0.75..=1.25).contains(&(planned / seconds)))
}

/// The planned duration at the speed that the peers have measured for their steps, which is lower on a busy machine.
fn planned_seconds(cluster: &Cluster) -> Result<f64, Failure> {
    let (mut steps, mut seconds) = (0.0, 0.0);
    for peer in cluster.all_peers() {
        for line in cluster.events(peer)? {
            if let Report::Trained { steps_per_second, .. } = line.report {
                (steps, seconds) = (steps + 1.0, seconds + 1.0 / steps_per_second);
            }
        }
    }
    let (manifest, mut peers) = (&cluster.session.charter.manifest, expected_links());
    (peers.count, peers.steps_per_second) = (Some(PEERS as u32), Some(steps / seconds));
    Ok(plan(manifest, &peers.circumstances(manifest)).pace.seconds)
}

fn create(args: &Arguments, path: &Path) -> Result<Cluster, Failure> {
    std::fs::create_dir_all(path).map_err(Failure::system(path.display().to_string()))?;
    let preset = creation::preset(MODEL, &Overrides { method: Some(MethodName::TernLoCo), ..given() })?;
    let usual = Settings::new(
        "late-friends",
        PEERS,
        preset,
        path.join("text.txt"),
        driftless_compute::TINY_SHAKESPEARE,
    )?;
    let settings = Settings { voters: 1, adjust, ..usual };
    let mut cluster =
        Cluster::create(args.program.path()?, &settings, path, Internet::build()?.links(PEERS)?)?;
    cluster.least_step = Some(STEP);
    for link in &cluster.links {
        link.limit(Direction::Up, LINK[0], QUEUE)?;
        link.limit(Direction::Down, LINK[1], QUEUE)?;
    }
    Ok(cluster)
}

fn given() -> Overrides {
    Overrides { batch: Some(1), ..Overrides::default() }
}

fn expected_links() -> ExpectedPeers {
    let mut peers = ExpectedPeers::default();
    [peers.peer_up, peers.peer_down] = LINK.map(|rate| Some(Rate::bytes_per_second(rate)));
    peers
}

/// Gives the manifest the settings that `new` chooses if it knows only the links and the batch size.
fn adjust(manifest: &mut Manifest) {
    let (founder, tokens) =
        (manifest.committee.founding_seats()[0], STEPS * u64::from(manifest.model.context()));
    (manifest.committee, manifest.rules) = (Committee::Elected { founder }, EXTENSIBLE_RULES);
    (manifest.stop_at, manifest.training.budget_tokens) = (Some(tokens), tokens);
    manifest.set_owner(Some(founder));
    let start = Start::Scratch(Manifest::preset(MODEL).expect("a named model").into());
    *manifest =
        settings::decide(manifest.clone(), &Requested::new(start, given(), expected_links())).manifest;
    // Muon's steps would take more CPU time than four peers have on two cores.
    manifest.training.optimizer = Optimizer::AdamW;
}
