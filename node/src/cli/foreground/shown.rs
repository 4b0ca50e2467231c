//! Formats a session's status and decides which waits to report.

use driftless_protocol::session::event::Waiting;

use crate::cli::output::bytes;
use crate::cli::report::{ending_word, reason};
use crate::session::node::SessionStatus;
use crate::session::wait::{Matter, Wait};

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
    pub fn new(follows: bool) -> Waits {
        Waits { reported: None, follows }
    }

    /// The message to print, if any, given the current wait (`None` while training).
    pub fn news(&mut self, wait: Option<&Wait>) -> Option<String> {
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
                format!("training is waiting: {}", wait.text())
            }),
            // A normal state ends the wait that was reported.
            _ => self.reported.take().map(|_| match follows {
                true => "the session has resumed".into(),
                false => "training has resumed".into(),
            }),
        }
    }
}

/// What a session is doing, in a word or a few.
pub(super) fn state_label(status: &SessionStatus) -> String {
    state(status).unwrap_or_else(|wait| match wait.matter {
        matter if matter.only_follows() => "following".into(),
        Matter::Connecting => wait.what.clone(),
        _ => format!("waiting: {}", reason(status.status.waiting, wait)),
    })
}

/// What a session is doing, or what it waits for.
fn state(status: &SessionStatus) -> Result<String, &Wait> {
    let core = &status.status;
    Ok(match (&core.halted, status.ended, &status.wait) {
        (_, Some(ending), _) => ending_word(ending).into(),
        (Some(reason), ..) => format!("halted: {reason}"),
        _ if status.disk.is_some() => "not voting: the disk cannot be written".into(),
        (.., Some(wait)) => return Err(wait),
        _ if core.waiting == Waiting::No => "training".into(),
        // A finished session does not wait for anything.
        _ => "complete, and served to peers that missed its end".into(),
    })
}

/// The progress line.
pub(super) fn summary_of(status: &SessionStatus) -> String {
    let loss = status.loss.map_or(String::new(), |loss| format!("loss {loss:.3}, "));
    format!(
        "{loss}{:.1} steps/s, {:.0} tokens/s, height {}, {} peers, {} sent, {} received, {}",
        status.steps_per_second,
        status.tokens_per_second,
        status.status.height,
        status.connected,
        bytes(status.bytes_sent),
        bytes(status.bytes_received),
        state(status).unwrap_or_else(|wait| wait.what.clone()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(matter: Matter, seconds: u64) -> Wait {
        let what = format!("{matter:?}");
        Wait { matter, what, seconds, mends_itself: true, advice: Vec::new(), missing: Vec::new() }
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
