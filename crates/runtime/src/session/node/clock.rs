//! The one way in which a wrong system clock keeps a node from working.
//!
//! Sessions use monotonic time, and peers never compare their clocks. But libp2p's TLS certificates are valid from 1975
//! to 4096, and a machine whose clock was reset to 1970 rejects all of them.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

/// The certificates' validity, in seconds since 1970.
const VALID: Range<u64> = 157_766_400..67_090_118_400;

/// What is wrong with a clock that shows `now`, if it prevents connections.
pub fn problem(now: SystemTime) -> Option<&'static str> {
    let works = now.duration_since(UNIX_EPOCH).is_ok_and(|since| VALID.contains(&since.as_secs()));
    (!works).then_some(
        "this machine's clock is outside the years 1975 to 4095, so it rejects every peer's TLS certificate; set the \
         date and time",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_outside_the_certificates_validity_is_a_problem() {
        let is_wrong = |time| problem(humantime::parse_rfc3339(time).unwrap()).is_some();
        assert!(
            ["1970-01-01T00:00:07Z", "1974-12-31T23:59:59Z", "4096-01-01T00:00:01Z"]
                .into_iter()
                .all(is_wrong)
        );
        assert!(
            !["1975-01-01T00:00:00Z", "2000-01-01T00:00:00Z", "4095-12-31T23:59:59Z"]
                .into_iter()
                .any(is_wrong)
        );
    }
}
