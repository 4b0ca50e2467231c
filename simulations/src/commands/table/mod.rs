//! `driftless-sim table`: reproduces tables from papers.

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
#[allow(unreachable_pub)]
mod results;
pub mod traffic;
pub mod utilization;

use super::CommandError;

/// Which table.
#[derive(Debug, clap::Subcommand)]
pub enum Table {
    /// Bandwidth needed for a given compute utilization (Table 4 of the Streaming DiLoCo paper)
    #[command(name = "streaming-diloco-4")]
    #[command(
        after_help = "Example:\n  driftless-sim table streaming-diloco-4 --bits 13.25 --few-bits 3.45\n\nEach cell is \
         the lowest of 50 log-spaced bandwidths from 0.1 to 1000 Gbit/s that reaches the utilization. The \
         last line is {\"table\",\"cells\",\"within_one\",\"within_two\"}: the number of cells, and how \
         many are within one or two grid steps of the paper's value."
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
         The whole table has 33 runs and takes about an hour and a half on one core."
    )]
    Learning(learning::Arguments),
    /// Loss and bytes sent for all methods on one task
    #[command(name = "methods")]
    #[command(
        after_help = "Example:\n  driftless-sim table methods --rows muloco-h15,streaming-h15 --seeds 1\n\nWithout \
             --grid, each row runs at its best known learning rate. The last line is \
             {\"table\",\"cells\",\"reached\"}: the number of rows that have a reference, and how many \
             are at most 0.07 nats per byte above it. The whole table has 60 runs and takes about an hour \
             and a half on one core."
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
             have a bound, and how many meet it."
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
             failures."
    )]
    Chaos(chaos::Arguments),
}

/// Computes the table and prints it.
///
/// # Errors
/// A row is unknown, an argument is out of range, or a run failed.
pub fn run(table: &Table) -> Result<(), CommandError> {
    match table {
        Table::Utilization(arguments) => utilization::run(arguments),
        Table::Traffic(arguments) => {
            traffic::run(arguments);
            Ok(())
        }
        Table::Learning(arguments) => learning::run(arguments),
        Table::Methods(arguments) => methods::run(arguments),
        Table::Digits(arguments) => digits::run(arguments),
        Table::OneByte(arguments) => one_byte::run(arguments),
        Table::Ef21(arguments) => ef21::run(arguments),
        Table::Federated(arguments) => federated::run(arguments),
        Table::Fedhyper(arguments) => fedhyper::run(arguments),
        Table::Chaos(arguments) => chaos::run(arguments),
    }
}
