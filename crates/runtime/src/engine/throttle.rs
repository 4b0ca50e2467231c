//! Keeps this process within a number of busy cores, by letting its compute threads rest between commands.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use driftless_platform::machine::cpu_time;

/// The limit in cores, as the bits of an `f64`. Zero means none.
static CORES: AtomicU64 = AtomicU64::new(0);
/// A rest notices a new limit after this long.
const POLL: Duration = Duration::from_millis(50);

/// Sets the limit for all sessions.
pub fn limit_cores(cores: Option<f64>) {
    CORES.store(cores.unwrap_or(0.0).to_bits(), Ordering::Relaxed);
}

/// The wall time and the process's CPU time at the start of a burst of work.
pub(super) struct Burst(Instant, Duration);

impl Burst {
    pub(super) fn begin() -> Burst {
        Burst(Instant::now(), cpu_time())
    }

    /// Waits until the burst has lasted long enough for its CPU time, and begins the next. What the process uses during the
    /// rest counts towards that one.
    pub(super) fn rest(&mut self) {
        let now = cpu_time();
        let used = now.saturating_sub(self.1);
        while let Some(rest) = rest(f64::from_bits(CORES.load(Ordering::Relaxed)), used, self.0.elapsed()) {
            std::thread::sleep(rest.min(POLL));
        }
        *self = Burst(Instant::now(), now);
    }
}

fn rest(cores: f64, used: Duration, elapsed: Duration) -> Option<Duration> {
    (cores > 0.0).then(|| used.div_f64(cores).checked_sub(elapsed))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_busy_cores_rest_seven_times_as_long_to_average_half_a_core() {
        let [second, four] = [1, 4].map(Duration::from_secs);
        assert_eq!(rest(0.5, four, second), Some(7 * second));
        assert_eq!([8.0, 0.0].map(|cores| rest(cores, four, second)), [None, None]);
    }
}
