//! Makes the commands suggested in messages ready to paste, with shell quoting and the current `--dir`.

use std::path::Path;
use std::sync::OnceLock;

pub(crate) use driftless_runtime::text::quoted;

/// The commands that apply to this data folder. `invite` and a `reset` without a name are meant for the
/// session's creator.
const OWN: [&str; 15] = [
    "set",
    "stop",
    "remove",
    "dashboard",
    "doctor",
    "service",
    "run",
    "status",
    "resume",
    "leave",
    "new",
    "join",
    "members",
    "audit",
    "identity --new",
];

static DIR: OnceLock<String> = OnceLock::new();

pub(crate) fn set_dir(dir: &Path) {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    DIR.get_or_init(|| format!(" --dir {}", quoted(dir.display())));
}

/// ` --dir DIR` if that option was given, otherwise empty.
pub(crate) fn dir_flag() -> &'static str {
    DIR.get().map_or("", String::as_str)
}

/// Adds `--dir` to the commands in backticks. The protocol and the store write these messages without knowing
/// the folder.
pub(crate) fn with_dir(text: &str) -> String {
    let is_own = |piece: &str| {
        let Some(command) = piece.strip_prefix("driftless ") else { return false };
        let resets_by_name = command.strip_prefix("reset ").is_some_and(|rest| !rest.starts_with("--"));
        resets_by_name || OWN.iter().any(|own| command.starts_with(own))
    };
    let pieces = text.split('`').map(|piece| piece.to_owned() + if is_own(piece) { dir_flag() } else { "" });
    pieces.collect::<Vec<_>>().join("`")
}
