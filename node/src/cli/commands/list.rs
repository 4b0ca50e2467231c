//! `driftless list`: the sessions in the data folder, whether or not they are running.

use std::path::Path;

use serde::Serialize;

use crate::daemon::saved::has_left;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::store::{Folder, SessionFolder};

#[derive(Serialize)]
struct Listed {
    session: String,
    /// `None` if the manifest is damaged.
    name: Option<String>,
    left: bool,
}

impl Listed {
    fn of(folder: &SessionFolder) -> Listed {
        let name = folder.manifest().ok().map(|signed| signed.manifest().name.clone());
        Listed { session: folder.prefix().unwrap_or_default().into(), name, left: has_left(folder) }
    }

    fn line(&self) -> String {
        let left = if self.left { " (this peer has left it)" } else { "" };
        format!("{}  {}{left}", self.session, self.name.as_deref().unwrap_or("(damaged)"))
    }
}

pub(crate) fn run(dir: &Path, output: Output) -> Result<(), CommandError> {
    let folders = if dir.exists() { Folder::open(dir)?.sessions()? } else { Vec::new() };
    let sessions: Vec<Listed> = folders.iter().map(Listed::of).collect();
    let object =
        serde_json::json!({ "event": "sessions", "dir": dir.to_string_lossy(), "sessions": sessions });
    output.result(&object, || match sessions.as_slice() {
        [] => format!("there is no session in {}", dir.display()),
        all => all.iter().map(Listed::line).collect::<Vec<_>>().join("\n"),
    });
    Ok(())
}
