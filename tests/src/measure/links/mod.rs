//! `driftless-measure links`: transfers and sessions on links with delay, loss, outages and other users.

mod household;
mod relay;
mod session;
mod transfers;

use std::time::Duration;

use clap::{Parser, ValueEnum};
use driftless_tests::hosts::Conditions;
use driftless_tests::peers::failure::Failure;

use transfers::{Download, Outage};

/// Measure transfers and a session on links with delay, loss, outages and other traffic, beside TCP.
///
/// The exit code is 1 if a case misses its goal.
#[derive(Debug, Parser)]
#[command(after_help = "Example (as root):\n  driftless-measure links loss ping --runs 3")]
pub struct Arguments {
    /// The cases [default: all].
    #[arg(value_enum)]
    cases: Vec<Case>,
    /// How often each case runs.
    #[arg(long, default_value_t = 1)]
    runs: u32,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Case {
    /// A download at 10 Mbit/s and 300 ms.
    Clean,
    /// The same at 150 ms with 0.5% loss.
    Loss,
    /// The same at 300 ms with 2% loss.
    HeavyLoss,
    /// The same at 150 ms with 5% and with 10% loss, which has no goal.
    ExtremeLoss,
    /// The same at 40 ms, with packets reordered by 2 ms.
    Reordering,
    /// A model's pages at 30 Mbit/s and 300 ms.
    Model,
    /// A download at 300 ms with only the first port open.
    Tunnel,
    /// A download at 400 ms with --up and --down.
    Capped,
    /// Downloads through a relay with a cap of 10 Mbit/s, at 2 to 200 ms.
    Relay,
    /// The household's ping while a node uploads to one peer, at 5 Mbit/s with a queue of 1 s.
    Ping,
    /// The same with 16 peers.
    SixteenPeers,
    /// An upload beside one of TCP, with queues of 100 ms and 1 s.
    BesideTcp,
    /// An upload beside one of TCP, with queues of 5 to 30 ms.
    ShortQueues,
    /// Two nodes that upload behind one router.
    TwoNodes,
    /// 15 s without a connection during a download.
    Outage,
    /// The same for 10 minutes, after which the router has another address.
    LongOutage,
    /// Eight peers on long links with loss and outages, against clean links, the planner and the simulator.
    Session,
}

/// A line of the report, and whether it meets its goal.
type Outcome = (String, bool);

impl Case {
    fn run(self) -> Result<Vec<Outcome>, Failure> {
        let lossy = |rtt_ms, loss| Download::over(Conditions { loss, ..Conditions::clean(10.0, rtt_ms) });
        let long = Download::over(Conditions::clean(10.0, 300));
        let outcomes = match self {
            Case::Clean => vec![long.against("cubic", 0.9)],
            Case::Loss => vec![lossy(150, 0.005).against("bbr", 0.8)],
            Case::HeavyLoss => vec![lossy(300, 0.02).against("bbr", 0.6)],
            Case::ExtremeLoss => [0.05, 0.1].map(|loss| lossy(150, loss).against("bbr", 0.0)).into(),
            Case::Reordering => {
                let link = Conditions { jitter_ms: 2, ..Conditions::clean(10.0, 40) };
                vec![Download::over(link).against("cubic", 0.8)]
            }
            Case::Model => {
                let link = Conditions { queue_ms: 300, ..Conditions::clean(30.0, 300) };
                vec![Download { has_pages: true, ..Download::over(link) }.against("cubic", 0.85)]
            }
            Case::Tunnel => vec![Download { has_data_port: false, ..long }.against("cubic", 0.8)],
            Case::Capped => vec![transfers::capped()],
            Case::Relay => [(2, 1), (60, 1), (200, 1), (60, 3)]
                .map(|(rtt_ms, joiners)| relay::capped(rtt_ms, joiners))
                .into(),
            Case::Ping => vec![household::ping(1)],
            Case::SixteenPeers => vec![household::ping(16)],
            Case::BesideTcp => {
                [(10.0, 100), (5.0, 1000)].map(|(up, queue)| household::beside_tcp(up, queue, 0.5)).into()
            }
            Case::ShortQueues => [(5.0, 15), (10.0, 5), (8.0, 30)]
                .map(|(up, queue)| household::beside_tcp(up, queue, 0.4))
                .into(),
            Case::TwoNodes => vec![household::two_nodes()],
            Case::Outage => vec![Outage { length: Duration::from_secs(15), moves: false }.run()],
            Case::LongOutage => vec![Outage { length: Duration::from_secs(600), moves: true }.run()],
            Case::Session => return session::run(),
        };
        outcomes.into_iter().collect()
    }
}

pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let cases = if arguments.cases.is_empty() { Case::value_variants() } else { &arguments.cases };
    let mut passed = true;
    for case in cases.iter().flat_map(|case| (0..arguments.runs).map(move |_| case)) {
        for (line, is_met) in case.run()? {
            println!("{case:?}: {line}{}", if is_met { "" } else { ": MISSED" });
            passed &= is_met;
        }
    }
    Ok(passed)
}
