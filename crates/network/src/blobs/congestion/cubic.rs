//! The window that a loss-based flow would have (RFC 9438).

use std::time::Instant;

/// What is left of the window after congestion.
pub(super) const BETA: f64 = 0.7;

/// CUBIC's window as a function of the time since the last loss, in packets.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cubic {
    /// When the last loss was noticed.
    pub since: Instant,
    /// When the window was last used.
    pub used: Instant,
    /// The window before that loss.
    pub peak: f64,
    /// The seconds since the loss in which the window was used.
    seconds: f64,
}

impl Cubic {
    pub(super) fn after_loss(now: Instant, peak: f64) -> Cubic {
        Cubic { since: now, used: now, peak, seconds: 0.0 }
    }

    /// Multiplies the window.
    pub(super) fn scale(&mut self, now: Instant, rtt: f64, factor: f64) {
        *self = Cubic::after_loss(now, factor * self.advance(now, rtt) / BETA);
    }

    /// The window of a sender that fills it. A pause counts for one round trip at most (section 5.8).
    pub(super) fn advance(&mut self, now: Instant, rtt: f64) -> f64 {
        self.seconds += now.saturating_duration_since(self.used).as_secs_f64().min(rtt);
        self.used = self.used.max(now);
        self.window(rtt)
    }

    pub(super) fn window(&self, rtt: f64) -> f64 {
        const C: f64 = 0.4;
        let cubic = C * (self.seconds - (self.peak * (1.0 - BETA) / C).cbrt()).powi(3) + self.peak;
        cubic.max(BETA * self.peak + 3.0 * (1.0 - BETA) / (1.0 + BETA) * self.seconds / rtt)
    }
}
