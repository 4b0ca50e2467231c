//! `driftless verify`: checks that the run stored in a folder is the one that its voters signed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Height;
use serde_json::json;

use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::verification::with_progress;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::offline;
use driftless_runtime::offline::verify::{ParentSession, Verified, verify};
use driftless_runtime::store::{Folder, SessionFolder};

/// Verify a run from the files in its folder: every signature, hash link and digest.
///
/// Verification is offline, trusts no peer, and can run while a node is running. By default it checks
/// certificates, membership changes, signed statements and snapshots, and hashes every byte of the chain, the
/// pages and the contributions. With --replay it also recomputes the model states from the stored
/// contributions, which checks their signatures, their weights and every state digest. The exit code is 1 if
/// a problem is found.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless verify plays --replay\n  driftless verify D --json")]
pub(crate) struct Options {
    /// The session's name or a prefix of its id, or the path of a data folder, a session folder or a `demo
    /// --dir` folder.
    pub session: Option<String>,
    /// Recompute the model states, from the initial state or from the oldest snapshot after which all
    /// contributions are stored.
    #[arg(long)]
    pub replay: bool,
}

/// Verifies one session, or all peers of a demo.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let path = options.session.as_deref();
    let peers = peers_of(path.map_or(dir, Path::new))?;
    let folders = match peers.is_empty() {
        false => peers.iter().map(|peer| offline::find(peer, None)).collect::<Result<Vec<_>, _>>()?,
        true => vec![offline::find(dir, path)?],
    };
    let mut all: Vec<(&SessionFolder, Verified)> = Vec::new();
    let mut problems = 0;
    for folder in &folders {
        match verify_one(folder, options.replay, output) {
            Ok(verified) => {
                problems += verified.problems.len();
                all.push((folder, verified));
            }
            // Continue with the demo's other peers.
            Err(error) if folders.len() > 1 => {
                problems += 1;
                output.object(
                    &json!({"event": "problem", "file": text(folder.path()), "reason": error.to_string()}),
                );
                output.text(&format!("PROBLEM {}: {error}", text(folder.path())));
            }
            Err(error) => return Err(error),
        }
    }
    if let Some((height, one, other)) = contradiction(&all) {
        let (one, other) = (text(one.path()), text(other.path()));
        return Err(CommandError::Failed(format!(
            "{one} and {other} have different blocks at height {height}"
        )));
    }
    if problems > 0 {
        return Err(CommandError::Failed(match problems {
            1 => "verification found a problem".into(),
            several => format!("verification found {several} problems"),
        }));
    }
    if folders.len() > 1 {
        output.text(&format!("all {} folders have the same block at every height", folders.len()));
    }
    Ok(())
}

/// The data folders of a demo's peers; empty if `dir` is not a demo folder.
fn peers_of(dir: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let mut peers = Vec::new();
    for number in 0.. {
        let peer = dir.join(format!("peer-{number}"));
        if !peer.join("sessions").is_dir() {
            break;
        }
        peers.push(Folder::open(peer)?.path().to_owned());
    }
    Ok(peers)
}

fn verify_one(folder: &SessionFolder, replay: bool, output: Output) -> Result<Verified, CommandError> {
    let verified = with_progress(output, |on_progress| verify(folder, replay, on_progress))?;
    for problem in &verified.problems {
        output.object(&json!({
            "event": "problem",
            "file": text(&problem.file),
            "height": problem.height,
            "root": problem.root,
            "reason": problem.reason,
        }));
        output.text(&format!("PROBLEM {problem}"));
    }
    let listed = verified.changes.iter().map(|(height, change)| {
        let mut object = json!(change);
        object["height"] = (*height).into();
        object
    });
    let object = json!({
        "event": "verified",
        "dir": text(folder.path()),
        "session": verified.session,
        "name": verified.name,
        "founded_on": verified.parent.as_ref().map(|parent| json!({
            "session": parent.session,
            "height": parent.height,
            "digest": parent.digest,
            "certified": parent.certified,
        })),
        "voters": verified.voters,
        "first": verified.first,
        "gaps_before": verified.gaps,
        "height": verified.height,
        "digest": verified.digest,
        "unfollowed": verified.unfollowed,
        "replayed_from": verified.replayed_from,
        "contributions": verified.contributions,
        "problems": verified.problems.len(),
        "changes": listed.collect::<Vec<_>>(),
    });
    let changes =
        verified.changes.iter().map(|(height, change)| format!("\n  after height {height}, {change}"));
    output.result(&object, || text_of(folder, &verified) + &changes.collect::<String>());
    Ok(verified)
}

fn text_of(folder: &SessionFolder, verified: &Verified) -> String {
    let Verified { session, name, first, height, digest, contributions, .. } = verified;
    let states = match verified.replayed_from {
        None => "states not recomputed (use --replay)".to_owned(),
        Some(0) => "all states recomputed from genesis".to_owned(),
        Some(from) => format!(
            "states recomputed from height {from} on, because earlier contributions are not stored here"
        ),
    };
    let gaps = match verified.gaps.as_slice() {
        [] => String::new(),
        gaps => {
            let gaps: Vec<String> = gaps.iter().map(ToString::to_string).collect();
            format!(
                " (blocks are missing before {}, because this peer deleted old ones or caught up from a snapshot)",
                gaps.join(", ")
            )
        }
    };
    let problems = match verified.problems.len() {
        0 => "no problem found".to_owned(),
        several => format!("{several} problem(s)"),
    };
    let unfollowed = match verified.unfollowed {
        0 => String::new(),
        blocks => format!(
            "; for {blocks} blocks only hash links and certificates were checked, because the preceding \
             state is not stored here"
        ),
    };
    let voters: Vec<String> = verified.voters.iter().map(|key| key.short()).collect();
    format!(
        "{}\n  session {session}, {name:?}, voters {} (check that the id matches your invitation)\n{}  \
         heights {first} to {height}{gaps}, {contributions} contributions, {} of files; \
         {states}{unfollowed}\n  digest {digest}: {problems}",
        text(folder.path()),
        voters.join(" "),
        verified.parent.as_ref().map(text_of_parent).unwrap_or_default(),
        bytes(verified.bytes)
    )
}

fn text_of_parent(parent: &ParentSession) -> String {
    let ParentSession { session, height, digest, certified } = parent;
    let known = match certified {
        true => "certified in that session, according to its local folder",
        false => "not checked, because that session's certificate is not available here",
    };
    format!("  created from session {session} height {height} digest {digest}: {known}\n")
}

/// A path as text, with invalid UTF-8 replaced.
fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Finds a fork: a height at which two folders have different blocks.
fn contradiction<'a>(
    all: &[(&'a SessionFolder, Verified)],
) -> Option<(Height, &'a SessionFolder, &'a SessionFolder)> {
    let mut seen: BTreeMap<Height, (Hash, &SessionFolder)> = BTreeMap::new();
    for (folder, verified) in all {
        for (height, hash) in &verified.hashes {
            match seen.entry(*height).or_insert((*hash, folder)) {
                (known, other) if known != hash => return Some((*height, other, folder)),
                _ => {}
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fork_between_any_two_folders_is_found() {
        let folders = ["a", "b", "c"].map(|name| SessionFolder::at(Path::new(name)));
        let verified = |hashes: &[(Height, u8)]| Verified {
            hashes: hashes.iter().map(|(height, byte)| (*height, Hash([*byte; 32]))).collect(),
            ..Verified::default()
        };
        let chains = [verified(&[(1, 1)]), verified(&[(1, 1), (2, 2)]), verified(&[(1, 1), (2, 3)])];
        let all: Vec<_> = folders.iter().zip(chains).collect();
        let found = contradiction(&all).map(|(height, one, other)| (height, one.path(), other.path()));
        assert_eq!(found, Some((2, Path::new("b"), Path::new("c"))));
        assert!(contradiction(&all[..2]).is_none());
    }
}
