//! Formats a session's status and decides which waits to report.

use driftless_protocol::session::event::Waiting;

use crate::terminal::report::{ending_word, reason};
use driftless_runtime::session::node::SessionStatus;
use driftless_runtime::session::wait::{Matter, Wait};

/// Filters waits for the terminal. Training waits briefly in every slot, so only waits that last long or need
/// action are reported, together with their end.
#[derive(Debug, Default)]
pub(super) struct Waits {
    reported: Option<Matter>,
    /// Whether the user already knows why this peer only follows.
    follows: bool,
}

impl Waits {
    /// Starts with nothing reported, except possibly why this peer only follows.
    pub(crate) fn new(follows: bool) -> Waits {
        Waits { reported: None, follows }
    }

    /// The message to print, if any, given the current wait (`None` while training).
    pub(crate) fn news(&mut self, wait: Option<&Wait>) -> Option<String> {
        let matter = wait.map(|wait| wait.matter);
        if matter == self.reported && matter.is_some() {
            return None;
        }
        let follows = matter.is_some_and(Matter::only_follows);
        let delay = matter.and_then(Matter::patience).filter(|_| !(follows && self.follows));
        match (wait, delay) {
            (Some(wait), Some(_)) if follows => {
                (self.reported, self.follows) = (None, true);
                Some(wait.text())
            }
            (Some(wait), Some(delay)) => (wait.seconds >= delay.as_secs()).then(|| {
                self.reported = matter;
                match wait.matter {
                    Matter::Converged => wait.text(),
                    // The user has just seen an invitation, and `status` has the advice.
                    Matter::Beginning => format!("training is waiting: {}", wait.what),
                    _ => format!("training is waiting: {}", wait.text()),
                }
            }),
            // A normal state ends the wait that was reported.
            _ => self.reported.take().map(|ended| match follows {
                _ if ended == Matter::Beginning => "training has begun".into(),
                true => "the session has resumed".into(),
                false => "training has resumed".into(),
            }),
        }
    }
}

/// What a session is doing, in a word or a few. Programs match these strings, so they must not change.
pub(super) fn state_label(status: &SessionStatus, stop_at: Option<u64>) -> String {
    state(status, stop_at).unwrap_or_else(|wait| match wait.matter {
        matter if matter.only_follows() => "following".into(),
        Matter::Connecting => wait.what.clone(),
        _ => format!("waiting: {}", reason(status.status.waiting, wait)),
    })
}

/// What a session is doing, or what it waits for.
pub(super) fn state(status: &SessionStatus, stop_at: Option<u64>) -> Result<String, &Wait> {
    let core = &status.status;
    Ok(match (&core.halted, status.ended, &status.wait) {
        (_, Some(ending), _) => ending_word(ending).into(),
        (Some(reason), ..) => format!("halted: {reason}"),
        _ if status.disk.is_some() => "not voting: the disk cannot be written".into(),
        (.., Some(wait)) => return Err(wait),
        _ if stop_at.is_some_and(|stop_at| core.tokens >= stop_at) => {
            "complete, and online for peers that missed its end".into()
        }
        _ if core.waiting == Waiting::No => "training".into(),
        // The driver has not yet worked out what the session waits for.
        _ => "starting".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(matter: Matter, seconds: u64) -> Wait {
        let what = format!("{matter:?}");
        Wait { matter, what, seconds, mends_itself: true, advice: Vec::new(), missing: Vec::new() }
    }

    #[test]
    fn a_session_is_complete_only_once_it_has_all_its_tokens() {
        let hash = driftless_protocol::Hash::of(b"session");
        let core = driftless_protocol::session::Status {
            height: 0,
            head: hash,
            digest: hash,
            tokens: 100,
            members: 1,
            member: false,
            voter: false,
            invites: false,
            seats: Vec::new(),
            all_needed: true,
            step: 0,
            waiting: Waiting::Turn,
            halted: None,
            barred: None,
        };
        let status = SessionStatus {
            session: hash,
            name: "ward".into(),
            status: core,
            loss: None,
            steps_per_second: 0.0,
            tokens_per_second: 0.0,
            bytes_sent: 0,
            bytes_received: 0,
            disk_use: Default::default(),
            connected: 0,
            wait: None,
            warning: None,
            disk: None,
            ended: None,
        };
        assert_eq!([None, Some(101)].map(|stop_at| state_label(&status, stop_at)), ["starting"; 2]);
        let mut staying = status.clone();
        staying.status.waiting = Waiting::No;
        assert_eq!(
            [status, staying].map(|status| state_label(&status, Some(100))),
            ["complete, and online for peers that missed its end"; 2]
        );
    }

    #[test]
    fn a_long_wait_is_reported_once_and_so_is_its_end() {
        let mut waits = Waits::default();
        let mut news = |matter, seconds| waits.news(Some(&wait(matter, seconds)));
        assert_eq!(news(Matter::Connecting, 9), None);
        assert_eq!(news(Matter::Round, 500), None, "every slot ends with it");
        assert_eq!(news(Matter::Voters, 1), None, "a connection may be restored immediately");
        assert_eq!(news(Matter::Voters, 4).unwrap(), "training is waiting: Voters");
        assert_eq!(news(Matter::Voters, 5), None);
        assert_eq!(news(Matter::Behind, 3).unwrap(), "training is waiting: Behind");
        assert_eq!(waits.news(None).unwrap(), "training has resumed");
        assert_eq!(waits.news(None), None);
    }

    #[test]
    fn a_follower_reports_that_the_session_has_resumed() {
        let mut waits = Waits::default();
        assert!(waits.news(Some(&wait(Matter::Voters, 4))).is_some());
        assert_eq!(waits.news(Some(&wait(Matter::Follows, 0))).unwrap(), "the session has resumed");
        assert_eq!(waits.news(Some(&wait(Matter::Follows, 900))), None);
        assert_eq!(
            waits.news(Some(&wait(Matter::SlowLine, 0))).unwrap(),
            "SlowLine",
            "the user may not know yet"
        );
        assert_eq!(waits.news(Some(&wait(Matter::SlowLine, 0))), None);
        assert_eq!(
            Waits::new(true).news(Some(&wait(Matter::Uninvited, 0))),
            None,
            "this was already reported"
        );
    }
}
