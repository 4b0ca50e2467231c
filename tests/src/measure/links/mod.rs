//! `driftless-measure links`: transfers on links with delay, loss, outages and other users.

mod household;
mod transfers;

use clap::{Parser, ValueEnum};
use driftless_tests::hosts::Conditions;
use driftless_tests::peers::failure::Failure;

/// Measure transfers on links with delay, loss, outages and other traffic, beside TCP.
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
}

/// A line of the report, and whether it meets its goal.
type Outcome = (String, bool);

impl Case {
    fn run(self) -> Result<Vec<Outcome>, Failure> {
        let download = |rtt_ms, loss, control, goal| {
            transfers::against_tcp(Conditions { loss, ..Conditions::clean(10.0, rtt_ms) }, control, goal)
        };
        let outcomes = match self {
            Case::Clean => vec![download(300, 0.0, "cubic", 0.9)],
            Case::Loss => vec![download(150, 0.005, "bbr", 0.8)],
            Case::HeavyLoss => vec![download(300, 0.02, "bbr", 0.6)],
            Case::ExtremeLoss => [0.05, 0.1].map(|loss| download(150, loss, "bbr", 0.0)).into(),
            Case::Ping => vec![household::ping(1)],
            Case::SixteenPeers => vec![household::ping(16)],
            Case::BesideTcp => {
                [(10.0, 100), (5.0, 1000)].map(|(up, queue)| household::beside_tcp(up, queue, 0.5)).into()
            }
            Case::ShortQueues => [(5.0, 15), (10.0, 5), (8.0, 30)]
                .map(|(up, queue)| household::beside_tcp(up, queue, 0.4))
                .into(),
            Case::TwoNodes => vec![household::two_nodes()],
            Case::Outage => vec![transfers::outage()],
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
