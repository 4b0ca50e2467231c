//! `driftless-measure fast-lines`: real processes on unequal links elect those with the fast ones, lose one of them, and go on.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use driftless::cli::report::Report;
use driftless::founding::terms::Overrides;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, FastRounds, Manifest, Optimizer, TimedRounds};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, EncodedMean, Method, MethodName, TernLoCo};
use driftless_tests::hosts::{Direction, Internet};
use driftless_tests::peers::failure::Failure;

use crate::cluster::creation::{self, Settings};
use crate::cluster::transcript::Transcript;
use crate::cluster::{Cluster, Program};

const SEATS: usize = 4;
/// The bytes per second up and down of a slow link and of a fast one: 1 and 5 Mbit/s, and 50 Mbit/s.
const SLOW: [u64; 2] = [125_000, 625_000];
const FAST: [u64; 2] = [6_250_000; 2];
const QUEUE: Duration = Duration::from_millis(100);

/// Run a session in which four candidates have fast links, and kill one of them once they vote. Needs root.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// Number of peers.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(9..=64))]
    peers: u16,
    /// Keep the peers' folders and output here [default: a temporary folder].
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// Fails unless the fast peers are elected, and all others end with one digest.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    let temporary = tempfile::tempdir().map_err(Failure::system("a temporary folder"))?;
    let mut cluster = create(args, args.dir.as_deref().unwrap_or(temporary.path()))?;
    let all = cluster.all_peers();
    let fast = &all[all.len() - SEATS..];
    cluster.start(&all)?;
    let took =
        cluster.until("the fast peers to be elected", |transcript| voters(transcript, &all) == fast)?;
    println!(
        "the {SEATS} fast peers hold the seats after {:.0} s, at height {}",
        took.as_secs_f64(),
        cluster.transcript.highest()
    );
    run_blocks(&mut cluster, &all, "with fast voters")?;

    cluster.end(&fast[..1], libc::SIGKILL)?;
    let others = cluster.all_but(&fast[..1]);
    let took = cluster
        .until("the killed voter to be replaced", |transcript| voters(transcript, &others).len() == SEATS)?;
    println!("after one was killed, a slow peer had its seat within {:.0} s", took.as_secs_f64());
    let end = run_blocks(&mut cluster, &others, "with one slow voter")?;
    cluster.end(&others, libc::SIGINT)?;
    println!(
        "all {} peers have digest {} at height {end}",
        others.len(),
        cluster.transcript.certificates[&end].short()
    );
    cluster.ask(0, "verify --replay")?;
    println!("verify --replay passes for the creator");
    Ok(true)
}

fn voters(transcript: &Transcript, among: &[usize]) -> Vec<usize> {
    among.iter().copied().filter(|peer| transcript.peers[*peer].is_seated).collect()
}

/// Waits for sixteen blocks on these peers, and prints what the last eight counted. The transcript fails as soon as two peers
/// report different digests. Returns the last height.
fn run_blocks(cluster: &mut Cluster, peers: &[usize], phase: &str) -> Result<u64, Failure> {
    let first = cluster.transcript.highest() + 8;
    cluster.until("eight blocks on all peers", |transcript| transcript.are_at(peers, first))?;
    let took = cluster.until("eight more blocks", |transcript| transcript.are_at(peers, first + 8))?;
    let (mut updates, mut bytes) = (0, 0);
    for line in cluster.events(0)? {
        if let Report::Block { height, counted, counted_bytes, .. } = line.report
            && (first + 1..=first + 8).contains(&height)
        {
            (updates, bytes) = (updates + counted as u64, bytes + counted_bytes);
        }
    }
    println!(
        "{phase}, 8 blocks took {:.1} s and counted {updates} updates of {} kB",
        took.as_secs_f64(),
        bytes / updates.max(1) / 1000
    );
    Ok(first + 8)
}

/// Creates the session, in which the last peers have the fast links.
fn create(args: &Arguments, path: &Path) -> Result<Cluster, Failure> {
    let (peers, program) = (usize::from(args.peers), args.program.path()?);
    std::fs::create_dir_all(path).map_err(Failure::system(path.display().to_string()))?;
    let overrides = Overrides { method: Some(MethodName::TernLoCo), batch: Some(1), ..Overrides::default() };
    let (preset, text) = (creation::preset("gpt:tiny", &overrides)?, driftless_compute::TINY_SHAKESPEARE);
    let settings = Settings {
        voters: 1,
        adjust,
        ..Settings::new("fast-lines", peers, preset, path.join("text.txt"), text)?
    };
    let mut cluster = Cluster::create(program, &settings, path, Internet::build()?.links(peers)?)?;
    cluster.least_step = Some(Duration::from_secs(1));
    for (peer, link) in cluster.links.iter().enumerate() {
        let [up, down] = if peer + SEATS >= peers { FAST } else { SLOW };
        link.limit(Direction::Up, up, QUEUE)?;
        link.limit(Direction::Down, down, QUEUE)?;
    }
    Ok(cluster)
}

/// Gives the manifest the kind of settings that `new` chooses for a crowd, and an optimizer that leaves CPU time for all peers.
fn adjust(manifest: &mut Manifest) {
    let (founder, ternary) =
        (manifest.committee.founding_seats()[0], |bytes| Codec::Ternary(Ternary { bytes }));
    let codec = ternary(200);
    manifest.method = Method::TernLoCo(TernLoCo {
        fragments: 2,
        period: 8,
        eta: 1.0,
        gamma: 0.1,
        beta: 0.9,
        codec,
        overrun: 16,
    });
    manifest.combine = Combine::EncodedMean(EncodedMean { codec: ternary(336), pieces: 4 });
    (manifest.committee, manifest.rules) = (Committee::Elected { founder }, EXTENSIBLE_RULES);
    (manifest.training.optimizer, manifest.max_lag) = (Optimizer::AdamW, manifest.usual_max_lag());
    manifest.slowest_link = SLOW[0] / 2;
    manifest.set_owner(Some(founder));
    let mut extensions = manifest.extensions();
    (extensions.full_work, extensions.fast_voters, extensions.seats) = (true, true, Some(SEATS as u8));
    extensions.timed_rounds = Some(TimedRounds::new(Span::seconds(6), 1));
    extensions.fast_rounds = Some(FastRounds::new(ternary(520), ternary(768), Span::seconds(4)));
    manifest.set_extensions(extensions);
}
