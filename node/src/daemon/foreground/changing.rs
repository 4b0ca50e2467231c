//! Answers `change` once blocks have the changes, or says which are still pending.

use std::time::Duration;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::transition::check_change;
use futures::future::join_all;
use serde_json::{Value, json};

use super::Foreground;
use crate::daemon::local_socket::Verb;
use crate::terminal::report::short;

/// How long the answer waits for the blocks.
const WAIT: Duration = Duration::from_secs(20);

impl Foreground {
    /// Checks all changes. The future submits them and resolves to one answer for each.
    pub(super) fn change(
        &self,
        session: Hash,
        changes: Vec<Change>,
        is_confirmed: bool,
    ) -> Result<impl Future<Output = Vec<Value>> + Send + use<>, String> {
        let running = self.running(session)?.control.clone();
        let (charter, control) = running.roster().head.clone().ok_or("the session is still starting")?;
        if charter.is_complete(&control) {
            return Err(
                "the session is complete. `driftless new NAME --from SESSION --stop-at TOKENS` continues it"
                    .into(),
            );
        }
        for change in &changes {
            check_change(&charter, &control, self.node.key(), *change)
                .map_err(|reason| format!("nothing was changed: {reason}"))?;
            let counted = control.counted_tokens;
            if matches!(change, Change::End(end) if *end <= counted) && !is_confirmed {
                return Err(format!(
                    "nothing was changed: {counted} tokens have been counted already, so this would end the session now. \
                     --end is a total; add --yes if you mean it"
                ));
            }
        }
        for change in &changes {
            if let (Change::Unban(key), Some(admissions)) = (change, running.admissions()) {
                admissions.forget_revocation(*key).map_err(|error| error.to_string())?;
            }
        }
        Ok(async move {
            let running = &running;
            let answer = |change: Change| async move {
                let height = tokio::time::timeout(WAIT, running.change(change)).await.ok().flatten();
                let mut object = json!(change);
                object["session"] = short(session).into();
                object["command"] = json!(Verb::Change);
                (object["height"], object["in_effect"]) = (height.into(), height.is_some().into());
                object
            };
            join_all(changes.into_iter().map(answer)).await
        })
    }
}
