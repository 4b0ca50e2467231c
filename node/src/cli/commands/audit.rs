//! `driftless audit`: lists the updates that this site sent, for its data protection officer.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_protocol::agreed::block::Payload;
use driftless_protocol::agreed::coordination::seconds;
use driftless_protocol::{Hash, PeerKey};
use serde_json::json;

use super::StateArgument;
use crate::cli::error::CommandError;
use crate::cli::files;
use crate::cli::output::{Output, bytes, columns};
use crate::engine::privacy::Privacy;
use crate::engine::quality_page;
use crate::store::verify::{Followed, charter_of, follow};
use crate::store::{Folder, offline};

/// List every update that this site sent in a session, and the privacy budget that it has spent.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless audit ward\n  driftless audit ward --page ward-audit.html")]
pub struct AuditArguments {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Also write the report to this file as an HTML page.
    #[arg(long, value_name = "FILE")]
    pub page: Option<PathBuf>,
}

/// An update of this site that appears in a block.
struct Update {
    height: u64,
    /// The certified block.
    block: Hash,
    /// Its sequence number among this site's updates, or its slot.
    number: u32,
    steps: u32,
    bytes: u64,
    root: String,
    /// Seconds since the session began, if a coordinator records times.
    at: Option<f64>,
    /// The members that could download it.
    to: Vec<PeerKey>,
}

impl Update {
    fn cells(&self) -> [String; 6] {
        let Update { height, number, steps, bytes, at, to, .. } = self;
        let at = at.map_or_else(String::new, |at| format!("{at:.0}"));
        [
            height.to_string(),
            number.to_string(),
            steps.to_string(),
            bytes.to_string(),
            at,
            to.len().to_string(),
        ]
    }
}

const HEAD: [&str; 6] = ["height", "update", "steps", "bytes", "seconds", "to"];

/// Lists every update of this folder's key in the chain, and the privacy budget spent.
pub(crate) fn run(options: &AuditArguments, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = offline::find(dir, options.state.session.as_deref())?;
    let charter = charter_of(&folder)?;
    let data = folder.path().parent().and_then(Path::parent).unwrap_or(dir);
    let key = Folder::open(data)?.identity_or_new()?.key();
    let mut updates = Vec::new();
    follow(&folder, &charter, &mut Vec::new(), &mut |followed| updates.extend(own(followed, &key)))?;
    let privacy = Privacy::open(folder.path()).map_err(|error| CommandError::Failed(error.to_string()))?;
    let name = &charter.manifest.name;
    let title = format!(
        "Updates that {} sent to session {name}. Its training data {}.",
        key.short(),
        if charter.manifest.data.is_private() {
            "here"
        } else {
            "is public: every peer that joins receives it"
        }
    );
    let all: u64 = updates.iter().map(|update| update.bytes).sum();
    let (count, closed) = (updates.len(), charter.is_closed());
    let to = if closed { "members and invited peers" } else { "any peer" };
    let noise = privacy.as_ref().map_or("differential privacy was not used".into(), ToString::to_string);
    let masks = match charter.is_masked() {
        true => " Secure aggregation was used: only the sum of each round's updates is revealed.",
        false => "",
    };
    let sum = format!("{count} updates ({}) could be downloaded by {to}; {noise}.{masks}", bytes(all));

    output.text(&title);
    output.text(&columns(HEAD));
    for update in &updates {
        let Update { height, block, number, steps, bytes, root, at, to } = update;
        let object = json!({"event": "update", "height": height, "block": block, "update": number, "steps": steps,
            "bytes": bytes, "root": root, "seconds": at, "to": to});
        output.result(&object, || columns(update.cells()));
    }
    let (released, epsilon) = privacy.as_ref().map(Privacy::used).unzip();
    let object = json!({"event": "audited", "updates": count, "bytes": all, "closed": closed, "released": released,
        "epsilon": epsilon});
    output.result(&object, || sum.clone());
    if let Some(path) = &options.page {
        files::write(path, page(name, &[&title, &sum], &updates), &files::session_inputs(&folder))?;
        output.note(&format!("wrote {}", path.display()));
    }
    Ok(())
}

/// Renders the report as an HTML page, including the members that could download updates.
fn page(name: &str, lines: &[&str], updates: &[Update]) -> String {
    let head: Vec<&str> = HEAD.into_iter().chain(["certified block"]).collect();
    let row = |update: &Update| update.cells().into_iter().chain([update.block.to_string()]).collect();
    let rows: Vec<Vec<String>> = updates.iter().map(row).collect();
    let all: BTreeSet<&PeerKey> = updates.iter().flat_map(|update| &update.to).collect();
    let keys: String = all.iter().map(|key| format!("<li>{key}</li>")).collect();
    let after = format!("<h2>Members that could download at least one update</h2><ul>{keys}</ul>");
    quality_page::table(name, "updates sent", lines, &head, &rows, &after)
}

fn own(followed: &Followed, key: &PeerKey) -> Vec<Update> {
    let block = &followed.read.block.block;
    let Some(before) = &followed.before else { return Vec::new() };
    let hash = block.hash();
    let to: Vec<PeerKey> = before.members.iter().map(|member| member.key).filter(|one| one != key).collect();
    let size = |payload: &Payload| {
        (payload.bytes(), payload.blob().map(|(root, _)| root.to_string()).unwrap_or_default())
    };
    let arrived = block.arrivals().filter(|arrival| arrival.update.by == *key).map(|arrival| {
        let content = &arrival.update.content;
        let (bytes, root) = size(&content.payload);
        let (number, steps, at) = (content.slot.ordinal, content.work.steps, Some(seconds(arrival.at)));
        Update { height: block.height, block: hash, number, steps, bytes, root, at, to: to.clone() }
    });
    let counted = block.closings().flat_map(|closing| closing.counted.iter().map(|one| (closing.slot, one)));
    let mine = before.index_of(key);
    let counted = counted.filter(|(_, one)| Some(usize::from(one.member)) == mine).map(|(slot, one)| {
        let (bytes, root) = size(&one.payload);
        let (number, steps) = (slot.ordinal, one.work.steps);
        Update { height: block.height, block: hash, number, steps, bytes, root, at: None, to: to.clone() }
    });
    arrived.chain(counted).collect()
}
