//! How a session depends on this peer and on its other voters, for the warnings of `status`, `stop`, `leave` and `revoke`.

use std::sync::Arc;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::control::Control;

use driftless_runtime::session::driver::Roster;

pub(crate) struct Standing {
    charter: Arc<Charter>,
    control: Control,
    me: PeerKey,
    /// The voters that have left, were removed or are offline.
    pub missing: Vec<PeerKey>,
}

impl Standing {
    /// By a stored state, which does not show who is online.
    pub(crate) fn of(charter: Arc<Charter>, control: Control, me: PeerKey) -> Standing {
        let missing =
            control.seats.iter().copied().filter(|voter| control.seat_of(voter).is_none()).collect();
        Standing { charter, control, me, missing }
    }

    pub(crate) fn running(roster: &Roster, me: PeerKey) -> Option<Standing> {
        let (charter, control) = roster.head.clone()?;
        let is_missing = |voter: &PeerKey| {
            control.seat_of(voter).is_none() || *voter != me && !roster.connected.contains(voter)
        };
        let missing = control.seats.iter().copied().filter(is_missing).collect();
        Some(Standing { charter, control, me, missing })
    }

    fn quorum(&self) -> usize {
        self.charter.quorum(self.control.seats.len())
    }

    /// Those that have neither left nor been removed.
    pub(crate) fn remaining_voters(&self) -> usize {
        self.control.seats.iter().filter_map(|voter| self.control.seat_of(voter)).count()
    }

    fn present_voters(&self) -> usize {
        self.control.seats.len() - self.missing.len()
    }

    fn is_voter(&self) -> bool {
        self.control.seat_of(&self.me).is_some()
    }

    fn is_owner(&self) -> bool {
        self.charter.owner(&self.control) == Some(self.me)
    }

    /// The number of other members, if there are some and the session is not complete.
    fn others(&self) -> Option<usize> {
        let others = self.control.members.iter().filter(|member| member.key != self.me).count();
        (others > 0 && !self.charter.is_complete(&self.control)).then_some(others)
    }

    /// Names the missing voters.
    pub(crate) fn voters_warning(&self) -> Option<String> {
        let keys: Vec<String> = self.missing.iter().map(|key| key.short()).collect();
        let (present, all, quorum) = (self.present_voters(), self.control.seats.len(), self.quorum());
        (!keys.is_empty() && !self.charter.is_complete(&self.control)).then(|| {
            format!(
                "{present} of {all} voters are connected, and a quorum needs {quorum}; missing: {}",
                keys.join(", ")
            )
        })
    }

    /// Why the session could never go on if this peer left.
    pub(crate) fn harm_of_leaving(&self) -> Option<String> {
        let others = self.others()?;
        if self.is_voter() && self.remaining_voters() == self.quorum() {
            return Some(format!(
                "there is no quorum without this peer's vote, so leaving also ends the session for its {others} other members"
            ));
        }
        (self.is_owner() && self.control.is_paused()).then(|| {
            format!("the session is paused, and none of its {others} other members can resume it unless `driftless change --owner KEY` hands it over first")
        })
    }

    /// What the other members lose while this peer is away.
    pub(crate) fn warning_at_stop(&self) -> Option<String> {
        self.others()?;
        if self.is_voter() && self.present_voters() == self.quorum() {
            let voters = self.voters_warning().map(|voters| format!(" ({voters})")).unwrap_or_default();
            return Some(format!(
                "there is no quorum without this peer, so the other members cannot train{voters}"
            ));
        }
        (self.is_owner() && self.control.is_paused())
            .then(|| "the session is paused, and only this peer can resume it".into())
    }

    pub(crate) fn warning_at_leave(&self) -> Option<String> {
        let owner = "this peer stays the owner, so nobody else can change the session or reset its voters. Keep its `identity` file";
        self.warning_at_stop().or(self.others().filter(|_| self.is_owner()).map(|_| owner.into()))
    }

    /// What else the removal of `key` has done, which led from this standing to the one `after`.
    pub(crate) fn warning_at_revoke(&self, key: PeerKey, after: &Standing) -> Option<String> {
        let (present, quorum) = (after.present_voters(), after.quorum());
        let voter = (self.control.seat_of(&key).is_some() && present <= quorum)
            .then(|| format!("that was a voter, and the session can spare no other: a quorum needs {quorum}, with {present} connected"));
        let owner = self.charter.owners(&self.control).any(|owner| owner == key).then(|| {
            let who = if self.charter.features.recovery { "peers that are not members now" } else { "members that were offline" };
            format!("that was a former owner, whose invitations end with it, so {who} need a new one from `driftless invite`")
        });
        voter.into_iter().chain(owner).reduce(|one, other| format!("{one}; and {other}"))
    }
}

/// Why `finish` and `leave` ask for `--yes`.
pub(crate) fn needs_yes(harm: &str) -> String {
    format!("{harm}. Use --yes to leave anyway, or stop with Ctrl-C and resume later with `driftless run`")
}
