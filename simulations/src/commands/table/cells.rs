//! Runs the cells of a training table, which are independent of each other, on several threads.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::commands::CommandError;
use crate::table::Progress;

/// Options shared by all tables that train a model.
#[derive(Debug, clap::Args)]
pub struct Choice {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Random seeds; every cell is run once with each
    #[arg(long, value_delimiter = ',', default_value = "1,2,3")]
    pub seeds: Vec<u64>,
    /// Names of the rows to run [default: all]
    #[arg(long, value_delimiter = ',')]
    pub rows: Vec<String>,
    /// Number of runs in parallel
    #[arg(long, default_value_t = 2)]
    pub threads: usize,
}

impl Choice {
    /// # Errors
    /// There are no seeds or no threads.
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        match self.seeds.is_empty() || self.threads == 0 {
            true => {
                Err(CommandError::Usage("--seeds must not be empty, and --threads must be at least 1".into()))
            }
            false => Ok(()),
        }
    }
}

/// The interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The rows of these names; all if none is given.
///
/// # Errors
/// An unknown name.
pub(super) fn rows<R>(
    all: &'static [R],
    name: impl Fn(&R) -> &'static str,
    names: &[String],
) -> Result<Vec<&'static R>, CommandError> {
    if names.is_empty() {
        return Ok(all.iter().collect());
    }
    let unknown = |wanted: &String| {
        let known: Vec<&str> = all.iter().map(&name).collect();
        CommandError::Usage(format!("unknown row {wanted:?}: use one of {}", known.join(", ")))
    };
    let named = |wanted: &String| all.iter().find(|row| name(row) == wanted).ok_or_else(|| unknown(wanted));
    names.iter().map(named).collect()
}

/// Runs every cell with every seed, and returns the results ordered by cell and seed. The calling thread
/// reports progress.
///
/// # Errors
/// The first run that failed.
pub(super) fn run_all<C: Copy + Sync, O: Send>(
    cells: &[C],
    choice: &Choice,
    progress: &Progress,
    run: impl Fn(C, u64) -> Result<O, String> + Sync,
) -> Result<Vec<(C, Vec<O>)>, CommandError> {
    choice.check()?;
    let runs: Vec<(C, u64)> =
        cells.iter().flat_map(|cell| choice.seeds.iter().map(|seed| (*cell, *seed))).collect();
    let next = Mutex::new(runs.iter().enumerate());
    let mut done = BTreeMap::new();
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::sync_channel(runs.len());
        for _ in 0..choice.threads.min(runs.len()) {
            let (sender, next, run) = (sender.clone(), &next, &run);
            scope.spawn(move || {
                loop {
                    let next = next.lock().unwrap_or_else(PoisonError::into_inner).next();
                    let Some((at, &(cell, seed))) = next else { break };
                    let found = run(cell, seed).map_err(|error| format!("seed {seed} of {error}"));
                    if sender.send((at, found)).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        loop {
            match results.recv_timeout(PROGRESS_INTERVAL) {
                Ok((at, Ok(outcome))) => drop(done.insert(at, outcome)),
                // Dropping the receiver ends the other threads after their present run.
                Ok((_, Err(error))) => return Err(CommandError::Failed(error)),
                Err(mpsc::RecvTimeoutError::Timeout) => eprintln!("{}", progress.line()),
                Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    })?;
    let mut done = done.into_values();
    Ok(cells.iter().map(|cell| (*cell, done.by_ref().take(choice.seeds.len()).collect())).collect())
}

pub(super) fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len() as f64;
    values.sum::<f64>() / count
}

/// Formats a cell's results for all seeds, side by side.
pub(super) fn each(values: &[f64]) -> String {
    values.iter().map(|value| format!("{value:.3}")).collect::<Vec<_>>().join(" / ")
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    /// The order of results must not depend on the order in which the runs finish.
    #[test]
    fn results_keep_their_order_though_the_first_run_ends_late() {
        let choice = Choice { json: false, seeds: vec![2, 1], rows: Vec::new(), threads: 2 };
        let first_and_last = Barrier::new(2);
        let found = run_all(&[10, 20], &choice, &Progress::of(4, "runs"), |cell, seed| {
            if matches!((cell, seed), (10, 2) | (20, 1)) {
                first_and_last.wait();
            }
            Ok(cell + seed)
        });
        assert_eq!(found.unwrap(), [(10, vec![12, 11]), (20, vec![22, 21])]);
    }
}
