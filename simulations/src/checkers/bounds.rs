//! Checks that every map and queue of a session stays within its bound, and that its engine has one
//! command at a time.
//!
//! The parts of a session report their sizes and bounds (`Session::holdings`). They are checked after
//! every block, and after every [`EVERY`]th input to a peer, before its outputs are drained.

use driftless_protocol::basics::holdings::Holding;
use driftless_protocol::session::Session;

/// The bounds are checked after one in this many inputs.
pub(crate) const EVERY: u32 = 16;

/// Checks all of a session's collections.
///
/// # Errors
/// A collection exceeds its bound.
pub(crate) fn observe(session: &Session) -> Result<(), String> {
    let mut first = Ok(());
    session.holdings(&mut |holding| {
        if first.is_ok() {
            first = within(holding);
        }
    });
    first
}

fn within(Holding { name, length, bound }: Holding) -> Result<(), String> {
    if length <= bound { Ok(()) } else { Err(format!("{name}: {length} entries, but the bound is {bound}")) }
}

/// Checks a new engine command while `under_way` are in progress.
///
/// # Errors
/// The previous command has not finished.
pub(crate) fn ordered(under_way: u32) -> Result<(), String> {
    if under_way == 0 {
        Ok(())
    } else {
        Err(format!("a command was sent to an engine that already has {under_way} in progress"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_bound_and_a_second_command_are_detected() {
        let held = |length| Holding { name: "votes of a seat", length, bound: 3 };
        assert_eq!(within(held(3)), Ok(()));
        assert_eq!(within(held(4)), Err("votes of a seat: 4 entries, but the bound is 3".into()));
        assert_eq!(ordered(0), Ok(()));
        assert!(ordered(1).is_err());
    }
}
