//! A process-wide cancellation flag, so that shutting down does not wait minutes for a step of a large model.

use crate::engine::EngineError;
use std::sync::atomic::{AtomicBool, Ordering};

static ENDING: AtomicBool = AtomicBool::new(false);

/// Cancels all current and future CPU passes in this process, which then fail with [`EngineError::Ending`]. Parameters
/// and optimizer state can still be saved, though a step of Muon may have updated only some matrices. This cannot be undone.
pub fn give_up() {
    ENDING.store(true, Ordering::Relaxed);
}

/// Whether passes are cancelled. Matrix products are then skipped, so the rest of a pass is quick.
pub(crate) fn is_near() -> bool {
    ENDING.load(Ordering::Relaxed)
}

/// Fails if passes are cancelled.
pub(crate) fn check() -> Result<(), EngineError> {
    if is_near() { Err(EngineError::Ending) } else { Ok(()) }
}
