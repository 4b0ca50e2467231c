//! `driftless history`: lists the contributions and membership changes of each block.

use std::io::{BufWriter, Write};
use std::path::Path;

use clap::Args;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Block, Change, Counted, Evidence, Finding, Item, Merged, Payload};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition::Part;
use driftless_protocol::basics::identity::Signed;
use serde::Serialize;

use super::StateArgument;
use crate::daemon::summary::Summary;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::streams::Stdout;
use driftless_runtime::offline;
use driftless_runtime::offline::verify::{Followed, charter_of, follow};

/// List the contributions counted in each block, with their authors, weights and sizes.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Examples:\n  driftless history plays --details\n  driftless history D/peer-0 --csv > run.csv"
)]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// The first block height to list.
    #[arg(long, value_name = "HEIGHT")]
    pub from: Option<u64>,
    /// The last block height to list.
    #[arg(long, value_name = "HEIGHT")]
    pub to: Option<u64>,
    /// Also print a line for each contribution.
    #[arg(long)]
    pub details: bool,
    /// Print CSV, with a row for each contribution and one for each block that has none.
    #[arg(long, conflicts_with = "details")]
    pub csv: bool,
}

/// One block.
#[derive(Debug, Serialize)]
struct Row {
    event: &'static str,
    height: u64,
    block: String,
    digest: String,
    attempt: u32,
    precommits: usize,
    closed: Vec<Closed>,
    joined: Vec<String>,
    left: Vec<String>,
    convicted: Vec<String>,
    /// Revoked members and invitations.
    revoked: Vec<String>,
    /// Members that were removed for inactivity.
    removed: Vec<String>,
    members: Option<usize>,
    tokens: Option<u64>,
    /// The spot checks for which a member was banned.
    failed_checks: Vec<FailedCheck>,
    /// The validation loss after the block, if this peer's summary has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    validation_loss: Option<f64>,
}

/// A voter's finding against a member.
#[derive(Debug, Serialize)]
struct FailedCheck {
    member: String,
    voter: String,
    stream: u16,
    slot: u32,
    reason: String,
}

/// One slot.
#[derive(Debug, Serialize)]
struct Closed {
    stream: u16,
    slot: u32,
    counted: Vec<Contribution>,
}

/// One contribution.
#[derive(Debug, Serialize)]
struct Contribution {
    /// The member's key, where the members of that height are known here.
    member: Option<String>,
    index: u16,
    steps: u32,
    /// Tokens claimed.
    tokens: u64,
    /// Its counted tokens.
    weight: Option<u64>,
    /// Its weight in the mean, which for a site is its number of rows.
    applied_weight: Option<u64>,
    bytes: u64,
    root: Option<String>,
}

/// Columns of `--csv`.
const COLUMNS: &str =
    "height,block,digest,attempt,precommits,stream,slot,member,steps,tokens,weight,bytes,root";

/// Lists the blocks of a session's folder.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    if options.csv && output.is_json() {
        return Err(CommandError::Usage("--csv and --json cannot be used together".into()));
    }
    let folder = offline::find(dir, options.state.session.as_deref())?;
    let charter = charter_of(&folder)?;
    let mut out = BufWriter::new(Stdout);
    if options.csv {
        let _ = writeln!(out, "{COLUMNS}");
    } else if !output.is_json() {
        let _ = writeln!(out, "{:>7}  {:8}  {:8}  {:>3}  what", "height", "block", "state", "try");
    }
    let range = options.from.unwrap_or(0)..=options.to.unwrap_or(u64::MAX);
    let (mut problems, summary) = (Vec::new(), Summary::read(&folder));
    follow(&folder, &charter, &mut problems, &mut |followed| {
        if !range.contains(&followed.read.block.block.height) {
            return;
        }
        let row = row_of(followed, &charter, &summary);
        // `Stdout` remembers a failure.
        let _ = match (options.csv, output.is_json()) {
            (true, _) => write_csv(&mut out, &row),
            (_, true) => serde_json::to_string(&row).map_or(Ok(()), |text| writeln!(out, "{text}")),
            _ => write_text(&mut out, &row, options.details),
        };
    })?;
    let _ = out.flush();
    match problems.first() {
        None => Ok(()),
        Some(problem) => {
            Err(CommandError::Failed(format!("{problem}; `driftless verify` lists all problems")))
        }
    }
}

fn row_of(followed: &Followed, charter: &Charter, summary: &Summary) -> Row {
    let certified = &followed.read.block;
    let block = &certified.block;
    let parts = followed.plan.iter().flat_map(|plan| plan.aggregations.iter());
    let parts: Vec<_> = parts.map(|aggregation| (aggregation.slot, &aggregation.parts)).collect();
    let closings = block.closings().map(|closing| {
        let weights = parts.iter().find(|(slot, _)| *slot == closing.slot).map(|(_, parts)| parts.as_slice());
        let counted = closing.counted.iter().enumerate();
        let counted = counted.map(|(index, counted)| {
            contribution(followed, counted, weights.and_then(|parts| parts.get(index)))
        });
        Closed { stream: closing.slot.stream, slot: closing.slot.ordinal, counted: counted.collect() }
    });
    let merged = followed.plan.as_ref().and_then(|plan| merged(block, &plan.control, charter));
    let by = |wanted: fn(&Item) -> Option<PeerKey>| -> Vec<String> {
        block.items.iter().filter_map(wanted).map(|key| key.to_string()).collect()
    };
    let joined = by(|item| match item {
        Item::Join(join) => Some(join.by),
        _ => None,
    });
    let left = by(|item| match item {
        Item::Leave(leave) => Some(leave.by),
        _ => None,
    });
    let revoked = by(|item| match item {
        Item::Convict(Evidence::Revoked(word)) => Some(word.content.key),
        Item::Change(request) if let Change::Ban(key) = request.content.change => Some(key),
        _ => None,
    });
    let (convicted, removed) = departures(followed, &left, &revoked);
    let after = followed.plan.as_ref().map(|plan| &plan.control);
    Row {
        event: "height",
        height: block.height,
        block: followed.read.hash.to_string(),
        digest: block.digest.to_string(),
        attempt: certified.certificate.attempt,
        precommits: certified.certificate.precommits.len(),
        closed: closings.chain(merged).collect(),
        joined,
        left,
        convicted,
        failed_checks: failed_checks(block),
        validation_loss: summary.validation_losses.get(&block.height).copied(),
        revoked,
        removed,
        members: after.map(|control| control.members.len()),
        tokens: after.map(|control| control.counted_tokens),
    }
}

fn failed_checks(block: &Block) -> Vec<FailedCheck> {
    let findings = block.items.iter().flat_map(|item| match item {
        Item::Convict(Evidence::FailedChecks(findings)) => &findings[..],
        _ => &[],
    });
    let check = |finding: &Signed<Finding>| {
        let Finding { member, slot, defect } = finding.content;
        let (member, voter, reason) = (member.to_string(), finding.by.to_string(), defect?.to_string());
        Some(FailedCheck { member, voter, stream: slot.stream, slot: slot.ordinal, reason })
    };
    findings.filter_map(check).collect()
}

/// The updates that a coordinator merged, presented as a slot.
fn merged(block: &Block, after: &ControlPage, charter: &Charter) -> Option<Closed> {
    let per_step = u64::from(charter.manifest.training.batch) * charter.tokens_per_sample();
    let last = after.coordination()?.schedule.version.checked_sub(1)?;
    let one = |merged: &Merged| {
        let (bytes, root) = size(&merged.payload);
        Contribution {
            member: Some(merged.member.to_string()),
            index: after.index_of(&merged.member).unwrap_or_default() as u16,
            steps: merged.steps,
            tokens: u64::from(merged.steps) * per_step,
            weight: None,
            applied_weight: None,
            bytes,
            root,
        }
    };
    let counted: Vec<Contribution> = block.merged().iter().map(one).collect();
    (!counted.is_empty()).then_some(Closed { stream: 0, slot: last as u32, counted })
}

fn size(payload: &Payload) -> (u64, Option<String>) {
    (payload.bytes(), payload.blob().map(|(root, _)| root.to_string()))
}

/// The members that this block convicted, and those that it removed for inactivity.
fn departures(followed: &Followed, left: &[String], revoked: &[String]) -> (Vec<String>, Vec<String>) {
    let (Some(before), Some(plan)) = (&followed.before, &followed.plan) else { return Default::default() };
    let new = plan.control.convicted.iter().filter(|key| !before.convicted.contains(key));
    let convicted: Vec<String> = new.map(ToString::to_string).filter(|key| !revoked.contains(key)).collect();
    let gone = before.members.iter().map(|member| member.key);
    let gone = gone.filter(|key| plan.control.index_of(key).is_none()).map(|key| key.to_string());
    let removed =
        gone.filter(|key| ![left, &convicted, revoked].iter().any(|known| known.contains(key))).collect();
    (convicted, removed)
}

fn contribution(followed: &Followed, counted: &Counted, part: Option<&Part>) -> Contribution {
    let member =
        followed.before.as_ref().and_then(|control| control.members.get(usize::from(counted.member)));
    let (bytes, root) = size(&counted.payload);
    Contribution {
        member: member.map(|member| member.key.to_string()),
        index: counted.member,
        steps: counted.work.steps,
        tokens: counted.work.tokens,
        weight: part.map(|part| part.tokens),
        applied_weight: part.map(|part| part.weight),
        bytes,
        root,
    }
}

fn write_csv(out: &mut impl Write, row: &Row) -> std::io::Result<()> {
    let Row { height, block, digest, attempt, precommits, closed, .. } = row;
    let head = format!("{height},{block},{digest},{attempt},{precommits}");
    let mut none = true;
    for Closed { stream, slot, counted } in closed {
        for one in counted {
            none = false;
            let weight = one.weight.map_or(String::new(), |weight| weight.to_string());
            let (member, root) = (name(one), one.root.as_deref().unwrap_or_default());
            let (steps, tokens, bytes) = (one.steps, one.tokens, one.bytes);
            writeln!(out, "{head},{stream},{slot},{member},{steps},{tokens},{weight},{bytes},{root}")?;
        }
    }
    if none { writeln!(out, "{head},,,,,,,,") } else { Ok(()) }
}

fn name(contribution: &Contribution) -> String {
    contribution.member.clone().unwrap_or_else(|| format!("#{}", contribution.index))
}

fn write_text(out: &mut impl Write, row: &Row, details: bool) -> std::io::Result<()> {
    let mut what: Vec<String> = row.closed.iter().map(slot_text).collect();
    for (verb, keys) in [
        ("joined", &row.joined),
        ("left", &row.left),
        ("convicted", &row.convicted),
        ("revoked", &row.revoked),
        ("silent", &row.removed),
    ] {
        what.extend(keys.iter().map(|key| format!("{verb} {}", &key[..8])));
    }
    if let Some(last) = row.failed_checks.last() {
        what.push(format!(
            "{} failed {} spot checks: {}",
            &last.member[..8],
            row.failed_checks.len(),
            last.reason
        ));
    }
    what.extend(row.validation_loss.map(|loss| format!("validation loss {loss:.4}")));
    let what = if what.is_empty() { "nothing".into() } else { what.join("; ") };
    let (block, digest) = (&row.block[..8], &row.digest[..8]);
    writeln!(out, "{:>7}  {block}  {digest}  {:>3}  {what}", row.height, row.attempt + 1)?;
    if !details {
        return Ok(());
    }
    for one in row.closed.iter().flat_map(|closed| &closed.counted) {
        let member = name(one);
        let weight = one.applied_weight.map_or("?".into(), |weight| weight.to_string());
        writeln!(
            out,
            "{:28}{}  {} steps, {} tokens, weight {weight}, {} bytes",
            "",
            member.get(..8).unwrap_or(&member),
            one.steps,
            one.tokens,
            one.bytes
        )?;
    }
    Ok(())
}

fn slot_text(closed: &Closed) -> String {
    let (stream, slot, counted) = (closed.stream, closed.slot, closed.counted.len());
    let tokens: u64 = closed.counted.iter().map(|one| one.weight.unwrap_or(one.tokens)).sum();
    let bytes: u64 = closed.counted.iter().map(|one| one.bytes).sum();
    format!("round {slot} of fragment {stream}: {counted} counted, {tokens} tokens, {bytes} bytes")
}
