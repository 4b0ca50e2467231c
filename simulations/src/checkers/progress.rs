//! Checks liveness: whenever a quorum of voters is up, connected and honest, the next height is decided
//! within a bound.
//!
//! # The bound
//! From the moment a height is decided, the wait is at most the sum of these:
//!
//! 1. *Heartbeat.* A voter enters a height once a slot can close, and at the latest one heartbeat after
//!    its own head, whatever the slots' deadlines are (an empty block closes none). From then on every
//!    proposer has something to propose.
//! 2. *Attempts.* One during which not all voters had entered, one for each seat that the quorum can
//!    spare, and the one that decides. Attempt `a` takes at most 3 + a seconds for the proposal and 1 +
//!    a for each vote.
//! 3. *Blobs.* Every voter downloads all contributions to the open slots over the slowest link or path.
//!    Once that time is measured, the propose timer adds it twice. It is needed twice more: by the
//!    proposer before it proposes, and by the others afterwards.
//! 4. *Retransmission.* Lost statements and beacons are resent after 10 s. A reset adds another 10 s.
//!
//! After a disturbance (a fault, a peer that starts, stops or ends, or a user command), these are added:
//!
//! 5. *Listening.* A restarted peer listens for 20 s if others cannot be asked, and for 30 s if a peer
//!    claims a longer chain without showing it. Its heartbeat runs meanwhile.
//! 6. *Failure detection* of the peers that could be asked.
//! 7. *Catching up.* An unanswered request goes to the next peer after 3 s, to each in turn. A failed
//!    fetch is retried every second.
//! 8. *Return.* A peer that was allowed to sign again with an older folder listens, and skips the
//!    running height for 30 s.
//! 9. *Late attempts.* Failed attempts make the next ones longer, and as many may have failed as fit
//!    into the wait.
//!
//! In the first thousand simulations of the search, the slowest height takes 59% of its bound.
//!
//! The bound does not apply while messages are being lost, or while too few voters can decide. A voter
//! cannot decide if it is off, is Byzantine, computes wrongly, cannot read its disk, is barred or
//! halted, needs other peers to rebuild its state, or cannot reach another voter that can decide.

use driftless_protocol::basics::time::{Span, Time};

/// The parameters of a simulation that determine the bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    /// The manifest's.
    pub heartbeat: Span,
    /// How long a message travels at most.
    pub latency: Span,
    /// The time until peers detect that another is gone.
    pub detection: Span,
    /// Until every voter has what a block counts.
    pub blobs: Span,
    /// Peers that may be asked in turn.
    pub peers: u64,
    /// Whether a peer claims a longer chain than it has.
    pub boasts: bool,
    /// Whether the session's creator may reset the committee.
    pub elected: bool,
}

/// The deadline for the next height.
#[derive(Debug)]
pub(crate) struct Progress {
    terms: Terms,
    decided: Time,
    disturbed: Time,
    /// The number of seats that the quorum can spare.
    spare: usize,
    /// When the next height comes at the latest.
    due: Time,
    /// A folder was replaced by an older copy.
    returns: bool,
    fullest: u64,
}

impl Progress {
    /// A checker for these parameters, with `spare` seats more than the quorum needs.
    pub(crate) fn new(terms: Terms, spare: usize) -> Progress {
        let start = Time(0);
        let mut progress = Progress {
            terms,
            decided: start,
            disturbed: start,
            spare,
            due: start,
            returns: false,
            fullest: 0,
        };
        progress.disturbed(start);
        progress
    }

    /// A height was decided. From now on the quorum can spare `spare` seats.
    pub(crate) fn decided(&mut self, now: Time, spare: usize) {
        let since = self.decided.max(self.disturbed);
        let gap = now.since(since).0.saturating_mul(1000) / self.due.since(since).0.max(1);
        self.fullest = self.fullest.max(gap);
        (self.decided, self.spare) = (now, spare);
        self.set_due();
    }

    /// A fault began or ended.
    pub(crate) fn disturbed(&mut self, now: Time) {
        self.disturbed = now;
        self.set_due();
    }

    /// A peer comes back with an older copy of its folder.
    pub(crate) fn returns(&mut self) {
        self.returns = true;
        self.set_due();
    }

    /// When the next height comes at the latest.
    pub(crate) fn due(&self) -> Time {
        self.due
    }

    /// The longest wait for a height, in thousandths of the bound that held for it.
    pub(crate) fn fullest(&self) -> u64 {
        self.fullest
    }

    /// Describes an overdue height, given that `able` of the `seats` can decide.
    pub(crate) fn late(&self, now: Time, able: usize, seats: usize) -> String {
        let seconds = now.since(self.decided).0 as f64 / 1e6;
        let disturbed = now.since(self.disturbed).0 as f64 / 1e6;
        format!(
            "no new block for {seconds:.1} s, although {able} of {seats} voters can decide and the last \
             fault was {disturbed:.1} s ago"
        )
    }

    fn set_due(&mut self) {
        let steady = self.steady();
        self.due = (self.decided + steady).max(self.disturbed + steady + self.recovery());
    }

    fn steady(&self) -> Span {
        let Terms { heartbeat, latency, blobs, elected, .. } = self.terms;
        let last_call = if elected { Span::seconds(10) } else { Span::ZERO };
        heartbeat
            + attempts(0, self.spare)
            + blobs.times(4)
            + Span::seconds(10)
            + last_call
            + latency.times(16)
    }

    fn recovery(&self) -> Span {
        let Terms { heartbeat, detection, peers, boasts, .. } = self.terms;
        let listening = Span::seconds(if boasts { 30 } else { 20 });
        let asking = Span::seconds(3).times(peers);
        let returning = if self.returns { listening + Span::seconds(30) } else { Span::ZERO };
        // A listening peer's heartbeat is already running.
        let waited = Span(listening.0.saturating_sub(heartbeat.0)) + detection + asking + returning;
        let mut passed = 0;
        while attempts(0, passed) < waited {
            passed += 1;
        }
        waited + Span(attempts(passed as u64, self.spare).0 - attempts(0, self.spare).0)
    }
}

/// The duration of `spare` + 2 attempts, starting with attempt `first`.
fn attempts(first: u64, spare: usize) -> Span {
    let one = |attempt: u64| Span::seconds(3 + attempt) + Span::seconds(1 + attempt).times(2);
    (first..first + spare as u64 + 2).map(one).fold(Span::ZERO, |sum, span| sum + span)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: Terms = Terms {
        heartbeat: Span::seconds(20),
        latency: Span::millis(100),
        detection: Span::ZERO,
        blobs: Span::seconds(1),
        peers: 4,
        boasts: false,
        elected: false,
    };

    fn at(seconds: u64) -> Time {
        Time(Span::seconds(seconds).0)
    }

    #[test]
    fn without_faults_the_bound_is_the_heartbeat_and_three_attempts() {
        let mut progress = Progress::new(TERMS, 1);
        progress.decided(at(100), 1);
        // 20 + (5 + 8 + 11) + 4 + 10 + 1.6.
        assert_eq!(progress.due(), at(159) + Span::millis(600));
        progress.decided(at(110), 0);
        assert_eq!(progress.due(), at(158) + Span::millis(600));
    }

    #[test]
    fn a_disturbance_gives_more_time_and_an_older_folder_even_more() {
        let mut progress = Progress::new(TERMS, 1);
        progress.decided(at(100), 1);
        let quiet = progress.due();
        progress.disturbed(at(100));
        let disturbed = progress.due();
        assert!(disturbed >= quiet + Span::seconds(12));
        progress.returns();
        assert!(progress.due() > disturbed + Span::seconds(50));
        assert!(progress.late(at(300), 3, 4).contains("3 of 4 voters"));
    }
}
