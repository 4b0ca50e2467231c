//! `driftless invitations`: the invitations of this peer that can still be used.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use driftless_output::table;
use driftless_protocol::agreed::transition::may_invite;
use serde_json::json;

use super::StateArgument;
use super::eval::load;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::session::admissions::{InvitationBook, Issued, open_invitations};
use driftless_runtime::store::Folder;

/// Lists them, oldest first.
pub(crate) fn run(which: &StateArgument, dir: &Path, output: Output) -> Result<(), CommandError> {
    let offline = load(dir, which.session.as_deref(), output)?;
    let data_folder = Folder::open(offline.folder.path().ancestors().nth(2).unwrap_or(dir))?;
    let (book, control) = (InvitationBook::read(&offline.folder)?, &offline.state.control);
    let me = data_folder.identity()?.map(|signer| signer.key());
    let issuer = me.filter(|me| may_invite(&offline.charter, control, me));
    let open = issuer.map(|issuer| open_invitations(&book, control, issuer)).unwrap_or_default();
    let (withdrawn, mut rows) = (book.withdrawn(), Vec::new());
    for Issued { ticket, created, restrictions } in open {
        let pending = withdrawn.contains(&ticket);
        let object = json!({ "event": "invitation", "id": ticket, "role": restrictions.role, "for": restrictions.key, "once": restrictions.once,
            "created": created, "until": restrictions.until, "revocation_pending": pending });
        let admits = match restrictions.key {
            Some(key) => key.short(),
            None => if restrictions.once { "one peer" } else { "anyone" }.into(),
        };
        let role = object["role"].as_str().unwrap_or_default();
        let note = if pending { "revocation pending" } else { "" };
        let (created, until) = (time(created, "unknown"), time(restrictions.until, "never"));
        rows.push([ticket.short(), role.into(), admits, created, until, note.into()]);
        output.object(&object);
    }
    output.text(&match rows.is_empty() {
        true => "this peer has no open invitations".into(),
        false => table(6, ["id", "role", "admits", "created", "expires", ""], rows),
    });
    Ok(())
}

fn time(seconds: Option<u64>, otherwise: &str) -> String {
    // RFC 3339 ends with the year 9999.
    const LATEST: u64 = 253_402_300_799;
    let at = seconds.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds.min(LATEST)));
    at.map_or(otherwise.into(), |at| humantime::format_rfc3339_seconds(at).to_string())
}
