//! Why a session does not train, in its user's words: what is the matter, since when, whether it mends
//! itself, and what to do. The session knows the obstacle; nothing else decides what is said of it.

mod scene;

use std::time::Duration;

use driftless_protocol::PeerKey;
use serde::{Deserialize, Serialize};

pub(crate) use scene::LET_IN;
pub use scene::Scene;

/// What is the matter, in a word for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Matter {
    /// It looks for the others, and did not for long.
    Connecting,
    /// It still finds out what it missed and what it signed.
    Listening,
    /// Too few voters answer.
    Voters,
    /// Those who vote cannot be reached from here, though the session goes on.
    OutOfReach,
    /// It catches up.
    Behind,
    /// It only follows, as it was told to.
    Follows,
    /// It only follows: its line is slower than the session can wait for.
    SlowLine,
    /// It only follows: nobody who may do so invited it.
    Uninvited,
    /// Its folder runs somewhere else as well.
    Twin,
    /// It was shown out for good.
    ShownOut,
    /// It waits to become a member.
    Admission,
    /// The session begins when more joined.
    Beginning,
    /// It waits to be drawn.
    Draw,
    /// It waits for samples.
    Lease,
    /// It completes what it began, and leaves.
    Leaving,
    /// It waits for the end of the round.
    Round,
    /// Its user paused it.
    Paused,
    /// Training stopped itself.
    Stopped,
    /// Its state is rebuilt.
    Repair,
    /// Its key signs nothing.
    Barred,
}

impl Matter {
    /// After how long a person is told of it without asking; `None`: never, since it is as it should be.
    pub fn patience(self) -> Option<Duration> {
        let seconds = match self {
            Matter::Paused | Matter::Stopped | Matter::Repair | Matter::Barred => 0,
            Matter::Twin | Matter::ShownOut | Matter::Beginning => 0,
            Matter::SlowLine | Matter::Uninvited => 0,
            Matter::Voters | Matter::Behind => 3,
            Matter::Listening | Matter::Admission | Matter::OutOfReach => 15,
            Matter::Draw | Matter::Lease => 60,
            Matter::Connecting | Matter::Leaving | Matter::Round | Matter::Follows => return None,
        };
        Some(Duration::from_secs(seconds))
    }

    /// Whether it is still there while the engine follows what others did.
    pub fn outlasts_work(self) -> bool {
        matches!(self, Matter::Twin | Matter::ShownOut)
    }

    /// Whether this peer takes part as it can, though it does not train.
    pub fn only_follows(self) -> bool {
        matches!(self, Matter::Follows | Matter::SlowLine | Matter::Uninvited)
    }
}

/// A wait in plain words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// What is the matter, for programs.
    pub matter: Matter,
    /// The same for people.
    pub what: String,
    /// Since how many seconds.
    pub seconds: u64,
    /// Whether it goes on by itself, at the latest when those who are missed are back.
    pub mends_itself: bool,
    /// What comes next and what can be done, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
    /// Voters that are missed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<PeerKey>,
}

impl Wait {
    /// What is the matter, and a line for each advice.
    pub fn text(&self) -> String {
        let advice = self.advice.iter().map(|line| format!("\n  - {line}"));
        std::iter::once(self.what.clone()).chain(advice).collect()
    }
}
