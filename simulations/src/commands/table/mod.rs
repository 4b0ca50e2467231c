//! `driftless-sim table`: reproduces tables from papers.

mod bounds;
mod cells;
pub mod chaos;
pub mod digits;
pub mod ef21;
pub mod federated;
pub mod fedhyper;
mod frontier;
pub mod learning;
pub mod methods;
pub mod one_byte;
mod results;
pub mod speedup;
pub mod traffic;
pub mod utilization;

use super::CommandError;

/// Which table.
#[derive(Debug, clap::Subcommand)]
pub enum Table {
    /// The speedup of several peers over one machine, with real training on home links
    #[command(
        after_help = "Example:\n  driftless-sim table worth --data gcide.txt --peers 4,16 --seeds 1\n\nThe speedup is the \
         time that one tuned machine needs to reach the peers' final validation loss, divided by the peers' time. The \
         whole table takes about an hour on one core. --check requires speedups of 3.2, 10 and 18 for 4, 16 and 64 \
         peers, and an estimate within 25%. With --from, it requires 0.9 for one peer. Four peers must reach 2 with lora, \
         2.5 with lora-8b and 1.5 with full-0.6b, and 16 peers 3.5 with lora-8b."
    )]
    #[command(name = "worth")]
    Speedup(speedup::Arguments),
    /// Bandwidth needed for a given compute utilization (Table 4 of the Streaming DiLoCo paper)
    #[command(name = "streaming-diloco-4")]
    #[command(
        after_help = "Example:\n  driftless-sim table streaming-diloco-4 --bits 13.25 --few-bits 3.45\n\nEach cell is \
         the lowest of 50 log-spaced bandwidths from 0.1 to 1000 Gbit/s that reaches the utilization. The \
         last line is {\"table\",\"cells\",\"within_one\",\"within_two\"}: the number of cells, and how \
         many are within one or two grid steps of the paper's value. --check requires two."
    )]
    Utilization(utilization::Arguments),
    /// Total traffic of a training run, compared with data parallelism
    #[command(name = "streaming-diloco-traffic")]
    #[command(after_help = "Example:\n  driftless-sim table streaming-diloco-traffic\n\nThe last line is \
         {\"table\",\"cells\",\"equal\"}: the number of values, and how many match the paper's to its \
         last digit.")]
    Traffic(traffic::Arguments),
    /// Validation loss on real text, compared with an independent reference
    #[command(name = "streaming-diloco-learning")]
    #[command(
        after_help = "Example:\n  driftless-sim table streaming-diloco-learning --rows streaming-4-h15-e3m0 --seeds \
         1\n\nThe last line is {\"table\",\"cells\",\"within_one\",\"within_two\"}: the number of rows \
         that have a reference, and how many have a mean within 0.03 and within 0.06 nats per byte of it. \
         The whole table has 33 runs and takes about an hour and a half on one core. --check requires 0.03, also \
         between 4-bit and f32 updates."
    )]
    Learning(learning::Arguments),
    /// Loss and bytes sent for all methods on one task
    #[command(name = "methods")]
    #[command(
        after_help = "Example:\n  driftless-sim table methods --rows muloco-h15,streaming-h15 --seeds 1\n\nWithout \
             --grid, each row runs at its best known learning rate. The last line is \
             {\"table\",\"cells\",\"reached\"}: the number of rows that have a reference, and how many \
             are at most 0.07 nats per byte above it. The whole table has 72 runs and takes about two hours \
             on one core. --check also requires the printed comparisons between rows, and the losses and \
             bytes that are recorded in the program. Another --model or --data has no bounds."
    )]
    Methods(methods::Arguments),
    /// CO2 and error feedback on handwritten digits
    #[command(name = "digits")]
    #[command(
        after_help = "Example:\n  driftless-sim table digits --periods 12 --seeds 1\n\nThe last line is \
             {\"table\",\"cells\",\"reached\"}: the number of accuracies, and how many are within 0.015 \
             of the independent reference. The whole table has 84 runs of a few seconds each."
    )]
    Digits(digits::Arguments),
    /// One-byte zeroth-order gradients on handwritten digits
    #[command(name = "one-byte")]
    #[command(
        after_help = "Example:\n  driftless-sim table one-byte --rows spsa,fzoo --seeds 1\n\nThe last line is \
             {\"table\",\"cells\",\"reached\"}: the number of rows that have a minimum accuracy, and how \
             many reach it."
    )]
    OneByte(one_byte::Arguments),
    /// EF21 with its original step size and with that of EF21-W
    #[command(name = "ef21")]
    #[command(after_help = "Example:\n  driftless-sim table ef21 --rows 138\n\nThe last line is \
         {\"table\",\"cells\",\"reached\"}: the number of step size ratios and round counts, and how many \
         are within tolerance of the independent reference. The whole table computes 10 million small \
         gradients.")]
    Ef21(ef21::Arguments),
    /// FedCompass compared with FedAvg, FedAsync and FedBuff on clients of different speeds
    #[command(name = "federated")]
    #[command(
        after_help = "Example:\n  driftless-sim table federated --rows dir-normal --seeds 1,2,3,4,5\n\nThe last \
             line is {\"table\",\"cells\",\"reached\"}: the number of time ratios and accuracies that \
             have a bound from the independent reference, and how many meet it. Some do not, because results \
             depend strongly on the seed. --check instead requires the results that are recorded in the program, and \
             needs their --seeds 1,2,3,4,5,6,7,8,9,10."
    )]
    Federated(federated::Arguments),
    /// FedHyper's adaptive learning rates, in synchronous rounds and with FedCompass
    #[command(name = "fedhyper")]
    #[command(
        after_help = "Example:\n  driftless-sim table fedhyper --rows constant,g-cos\n\nThe last line is \
         {\"table\",\"cells\",\"reached\"}: the number of accuracies, and how many are within tolerance \
         of the independent reference."
    )]
    Fedhyper(fedhyper::Arguments),
    /// Goodput of sessions whose peers keep failing, compared with synchronous training
    #[command(name = "chaos")]
    #[command(
        after_help = "Example:\n  driftless-sim table chaos --peers 8,64 --minutes 15\n\nThe last line is \
             {\"table\",\"cells\",\"reached\",\"goal\"}: the number of rows with 15 minutes between \
             failures (MTBF), and how many of them count at least 91% of the tokens of a run without \
             failures. --check also requires 97% with 60 minutes, and 75% with 5."
    )]
    Chaos(chaos::Arguments),
}

/// Computes the table and prints it. With `check`, a result that misses its bound is an error.
///
/// # Errors
/// A row is unknown, an argument is out of range, or a run failed.
pub fn run(table: &Table, check: bool) -> Result<(), CommandError> {
    let bounds = match table {
        Table::Speedup(arguments) => return speedup::run(arguments, check),
        Table::Utilization(arguments) => utilization::compare(arguments)?,
        Table::Traffic(arguments) => traffic::compare(arguments),
        Table::Learning(arguments) => learning::compare(arguments)?,
        Table::Methods(arguments) => methods::compare(arguments)?,
        Table::Digits(arguments) => digits::compare(arguments)?,
        Table::OneByte(arguments) => one_byte::compare(arguments)?,
        Table::Ef21(arguments) => ef21::compare(arguments)?,
        Table::Federated(arguments) => federated::compare(arguments)?,
        Table::Fedhyper(arguments) => fedhyper::compare(arguments)?,
        Table::Chaos(arguments) => chaos::compare(arguments)?,
    };
    if check { bounds.check() } else { Ok(()) }
}
