//! Explains why a session is not training: the cause, its duration, whether it resolves itself, and what to
//! do.

mod scene;

use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::Manifest;
use serde::{Deserialize, Serialize};

pub(crate) use scene::LET_IN;
pub use scene::Scene;

/// The cause of a wait, as a machine-readable value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Matter {
    /// This peer has just started connecting to the others.
    Connecting,
    /// It is finding out what it missed and what it signed.
    Listening,
    /// Too few voters answer.
    Voters,
    /// The session is running, but the voters cannot be reached from here.
    OutOfReach,
    /// It is catching up.
    Behind,
    /// It only follows, as requested.
    Follows,
    /// It only follows, because its bandwidth is below the session's minimum.
    SlowLine,
    /// It only follows, because its invitation does not allow training.
    Uninvited,
    /// Its folder runs somewhere else as well.
    Twin,
    /// It was permanently removed from the session.
    ShownOut,
    /// It waits to become a member.
    Admission,
    /// The session starts when more sites have joined.
    Beginning,
    /// It waits to be selected as a contributor.
    Draw,
    /// It waits for samples.
    Lease,
    /// It is finishing the current slot before leaving.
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
    /// The validation loss has stopped improving.
    Converged,
}

impl Matter {
    /// How long this wait may last before it is reported; `None` for normal waits, which never are.
    pub fn patience(self) -> Option<Duration> {
        let seconds = match self {
            Matter::Paused | Matter::Stopped | Matter::Repair | Matter::Barred => 0,
            Matter::Twin | Matter::ShownOut | Matter::Beginning | Matter::Converged => 0,
            Matter::SlowLine | Matter::Uninvited => 0,
            Matter::Voters | Matter::Behind => 3,
            Matter::Listening | Matter::Admission | Matter::OutOfReach => 15,
            Matter::Draw | Matter::Lease => 60,
            Matter::Connecting | Matter::Leaving | Matter::Round | Matter::Follows => return None,
        };
        Some(Duration::from_secs(seconds))
    }

    /// Whether this wait persists while the engine applies other peers' updates.
    pub(crate) fn outlasts_work(self) -> bool {
        matches!(self, Matter::Twin | Matter::ShownOut)
    }

    /// Whether this peer is a follower, so that not training is its normal state.
    pub fn only_follows(self) -> bool {
        matches!(self, Matter::Follows | Matter::SlowLine | Matter::Uninvited)
    }
}

/// The explanation of a wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The cause, for programs.
    pub matter: Matter,
    /// The cause, for people.
    pub what: String,
    /// Its duration so far, in seconds.
    pub seconds: u64,
    /// Whether training resumes automatically, at the latest when the missing peers are back.
    pub mends_itself: bool,
    /// What comes next and what can be done, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
    /// The voters that do not answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<PeerKey>,
}

impl Wait {
    /// The cause, followed by a line for each piece of advice.
    pub fn text(&self) -> String {
        let advice = self.advice.iter().map(|line| format!("\n  - {line}"));
        std::iter::once(self.what.clone()).chain(advice).collect()
    }
}

/// Says that a session needs every one of its `voters`, and how to change that.
pub fn dependence(manifest: &Manifest, voters: usize, is_voter: bool) -> String {
    let who = match (voters, is_voter) {
        (1, true) => "this peer is the only voter, so the session pauses whenever it is offline".into(),
        (1, false) => {
            "there is only one voter, so the session pauses whenever that machine is offline".into()
        }
        _ => format!(
            "all {voters} voters are needed for a quorum, so the session pauses whenever one is offline"
        ),
    };
    let Committee::Elected { .. } = manifest.committee else {
        return format!("{who}. A session with four or more voters (--committee) can spare one");
    };
    let features = manifest.features();
    let invited = if features.closed { "were invited with --role vote, " } else { "" };
    let slots = if features.quick_seats { "a few" } else { "64" };
    let is_owners = voters == 1 && is_voter && manifest.owner.is_some();
    let handover = if is_owners {
        ". Until then the owner can hand the vote to a member with `driftless change --voter KEY`"
    } else {
        ""
    };
    format!(
        "{who}. That ends once three other members {invited}can be reached and have run with --candidate for {slots} rounds{handover}"
    )
}
