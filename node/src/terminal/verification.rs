//! Shows the progress of a folder's verification.

use crate::terminal::output::{Output, Progress};
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::offline::verify::Step;

/// Runs a verification while showing its progress.
pub(crate) fn with_progress<T>(output: Output, work: impl FnOnce(&mut dyn FnMut(Step)) -> T) -> T {
    let mut progress = Progress::new(output, None);
    let mut on_progress = |step: Step| match step {
        Step::Block(height) => progress.set(height, None, format!("block {height}")),
        Step::Bytes(done, all) => {
            progress.set(done, Some(all), format!("{} of {} hashed", bytes(done), bytes(all)));
        }
        Step::State(done, all) => {
            progress.set(done, Some(all), format!("{done} of {all} states recomputed"));
        }
    };
    let result = work(&mut on_progress);
    progress.clear();
    result
}
