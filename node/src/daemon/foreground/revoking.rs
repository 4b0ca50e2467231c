//! Answers `revoke` once a block has the revocation, or says that it is still pending.

use std::time::Duration;

use driftless_protocol::{Hash, PeerKey};
use serde_json::{Value, json};

use super::Foreground;
use super::hosted::Hosted;
use crate::daemon::local_socket::Verb;
use crate::daemon::standing::Standing;
use crate::terminal::report::short;

/// How long the answer waits for a block.
const WAIT: Duration = Duration::from_secs(10);

impl Foreground {
    /// Checks and stores a revocation, which closes the invitation that a peer used too. The future submits it and resolves to the answer.
    pub(super) fn revoke(
        &self,
        session: Hash,
        key: PeerKey,
        is_own: bool,
    ) -> Result<impl Future<Output = Value> + Send + use<>, String> {
        let running = self.running(session)?;
        let (control, mut status) = (running.control.clone(), running.status.clone());
        // The owner of an open session has no invitations.
        if self.sessions.get(&session).and_then(Hosted::owner) != Some(self.node.key()) {
            self.node.may_revoke(session, &status.borrow().clone()).map_err(|error| error.to_string())?;
        }
        if key == self.node.key() {
            return Err("you cannot revoke your own key; use `driftless leave` to leave the session".into());
        }
        let admissions = control.admissions().ok_or("the session is not closed")?;
        let (known, used) = (admissions.knows(key), admissions.used_by(key));
        let ways_back = &admissions.ways_back(key) - &used;
        admissions.revoke(key, is_own).map_err(|error| error.to_string())?;
        used.iter()
            .try_for_each(|ticket| admissions.revoke(*ticket, false))
            .map_err(|error| error.to_string())?;
        let keys: Vec<PeerKey> = used.iter().copied().chain([key]).collect();
        let (before, me) = (self.standing(session), self.node.key());
        Ok(async move {
            let in_effect = || keys.iter().all(|key| admissions.is_revoked(*key));
            let in_a_block = async {
                for key in &keys {
                    control.revoke(*key).await;
                }
                while !in_effect() && status.changed().await.is_ok() {}
            };
            let _ = tokio::time::timeout(WAIT, in_a_block).await;
            let after = Standing::running(&control.roster(), me);
            json!({
                "session": short(session),
                "command": Verb::Revoke,
                "key": key,
                "known": known,
                "in_effect": in_effect(),
            "closed_invitations": used,
                "open_invitations": ways_back,
                "warning": before.zip(after).and_then(|(before, after)| before.warning_at_revoke(key, &after)),
            })
        })
    }
}
