//! Writes a session's history as the TOML text of a scenario.

use std::fmt::Write;

use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::Span;
use driftless_protocol::model::Model;

use super::{End, History, Stay, median, time_of};

/// Fields of a manifest that a scenario says in its own way, or that belong to the real session alone: its
/// files, its keys, and digests of what follows from these.
const OMITTED_FIELDS: [&str; 7] =
    ["name", "genesis", "origin", "tokenizer", "committee", "admission", "stop_at"];
/// The step time assumed if no peer measured one.
const UNKNOWN_STEP: Span = Span::millis(100);

/// The whole text.
pub(super) fn write(charter: &Charter, history: &History) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = head(&mut text, charter, history);
    text.push('\n');
    // A simulation is open to all peers.
    let open = Manifest { rules: charter.manifest.needed_rules(), ..charter.manifest.clone() };
    text.push_str(&session_table(&open));
    let usual = median(history.stays.iter().filter_map(Stay::speed).collect());
    for (index, stay) in history.stays.iter().enumerate() {
        let _ = peer(&mut text, index, stay, usual);
    }
    for (index, stay) in history.stays.iter().enumerate() {
        let _ = silences(&mut text, index, stay);
    }
    for (at, change) in &history.changes {
        text += &match field_of(charter, history, *change) {
            Some(field) => format!("\n[[faults]]\nkind = \"change\"\nat = \"{}\"\n{field}\n", moment(*at)),
            None => format!("\n# This change concerns none of the peers: {change}.\n"),
        };
    }
    text
}

/// An owner's change as a scenario has it.
fn field_of(charter: &Charter, history: &History, change: Change) -> Option<String> {
    let peer = |key| history.stays.iter().rposition(|stay| stay.key == key);
    Some(match change {
        Change::End(tokens) => {
            format!("end = {}", tokens.saturating_sub(charter.manifest.origin.progress().tokens).min(1 << 60))
        }
        Change::LearningRate(rate) => {
            format!("learning-rate-factor = {:?}", f64::from(rate) / f64::from(Change::WHOLE_RATE))
        }
        Change::Period(steps) => format!("period = {steps}"),
        Change::Pause | Change::Resume => format!("pause = {}", change == Change::Pause),
        Change::Ban(key) => format!("ban = {}", peer(key)?),
        Change::Unban(key) => format!("unban = {}", peer(key)?),
        Change::Owner(key) => format!("owner = {}", peer(key)?),
        Change::Rollback(rollback) => format!("rollback = {}", rollback.height),
        _ => return None,
    })
}

fn head(text: &mut String, charter: &Charter, history: &History) -> std::fmt::Result {
    let manifest = &charter.manifest;
    // Tokens inherited from a parent session are not part of this run.
    let begun = manifest.origin.progress().tokens;
    let (height, counted) = (history.control.height, history.control.counted_tokens.saturating_sub(begun));
    let quoted = |text: &str| toml::Value::String(text.to_owned()).to_string();
    let session = charter.session.short();
    writeln!(text, "# Written by `driftless-sim record` from session {session}, heights 1 to {height}.")?;
    writeln!(text, "#")?;
    writeln!(
        text,
        "# Blocks have no timestamps. Times are estimated from steps and certified speeds: a slot of"
    )?;
    writeln!(
        text,
        "# stream 0 lasts as long as its slowest counted peer needed for its steps, and nothing else"
    )?;
    writeln!(
        text,
        "# takes time. The chain does not record followers, links or restarts, so they are omitted."
    )?;
    writeln!(
        text,
        "# Peers have different keys from the real ones, and train on the simulator's embedded text."
    )?;
    if matches!(manifest.committee, Committee::Elected { .. }) {
        writeln!(
            text,
            "# The real committee was elected; here the session's creator is the only voter throughout."
        )?;
    }
    let about = format!(
        "Recorded from a real session: {} peers, {height} heights, about {} seconds.",
        history.stays.len(),
        history.now.0 / 1_000_000
    );
    writeln!(text, "name = {}", quoted(&manifest.name))?;
    writeln!(text, "about = {}", quoted(&about))?;
    writeln!(text, "model = {}", quoted(named(&manifest.model).unwrap_or(Model::NAMES[0])))?;
    match manifest.stop_at.map(|stop_at| stop_at.saturating_sub(begun)) {
        Some(tokens) if tokens <= counted => writeln!(text, "tokens = {tokens}")?,
        _ => {
            writeln!(text, "# The session had not finished: this is its progress so far.")?;
            writeln!(text, "tokens = {}", counted.max(1))?;
        }
    }
    if manifest.committee.quorum_rule() == QuorumRule::Majority {
        writeln!(text, "quorum = \"majority\"")?;
    }
    writeln!(text, "# The deadline is the real session's, even if it cuts periods short.")?;
    writeln!(text, "allow-short-periods = true")?;
    let hours = (history.now.0 / 3_600_000_000 + 1) * 4;
    writeln!(text, "limit = \"{hours}h\"")
}

fn named(model: &Model) -> Option<&'static str> {
    Model::NAMES.into_iter().find(|name| Model::named(name).as_ref() == Ok(model))
}

/// The manifest's configuration as the `[session]` table of a scenario.
fn session_table(manifest: &Manifest) -> String {
    // A manifest that was signed is one that can be written.
    let text = manifest.to_toml().unwrap_or_default();
    let mut table: toml::Table = toml::from_str(&text).unwrap_or_default();
    OMITTED_FIELDS.iter().for_each(|field| drop(table.remove(*field)));
    if named(&manifest.model).is_some() {
        table.remove("model");
    }
    if !manifest.data.is_private() {
        table.remove("data");
    }
    let session = toml::Table::from_iter([("session".to_owned(), toml::Value::Table(table))]);
    toml::to_string(&session).unwrap_or_default()
}

fn peer(text: &mut String, index: usize, stay: &Stay, usual: Option<u32>) -> std::fmt::Result {
    writeln!(text, "\n[[peers]]")?;
    let key = stay.key.to_string();
    let key = key.get(..8).unwrap_or(&key);
    match (stay.speeds.iter().min(), stay.speeds.iter().max()) {
        (Some(least), Some(most)) => {
            let [least, most] = [least, most].map(|speed| f64::from(*speed) / 1000.0);
            let count = stay.speeds.len();
            writeln!(
                text,
                "# Peer {index} was {key}: {least:.2} to {most:.2} steps per second in {count} slots."
            )?;
        }
        _ => writeln!(text, "# Peer {index} was {key}: its speed was never certified.")?,
    }
    writeln!(text, "role = \"{}\"", if stay.votes { "voter" } else { "contributor" })?;
    let step = stay.speed().or(usual).and_then(|speed| time_of(1, speed)).unwrap_or(UNKNOWN_STEP);
    writeln!(text, "step = \"{}us\"", step.0.max(1))?;
    let (height, start) = stay.joined;
    if height > 0 {
        writeln!(text, "# It joined at height {height}.")?;
        writeln!(text, "start = \"{}\"", moment(start))?;
    }
    match stay.end {
        Some((height, at, End::Left)) => {
            writeln!(text, "# It left at height {height}.")?;
            writeln!(text, "leave = \"{}\"", moment(at))
        }
        Some((height, at, End::Convicted)) => {
            writeln!(
                text,
                "# It signed conflicting messages and was banned at height {height}; here it leaves."
            )?;
            writeln!(text, "leave = \"{}\"", moment(at))
        }
        // The simulator would wait forever for a voter that never comes back.
        Some((height, _, End::Silent)) if stay.votes => {
            writeln!(text, "# It fell silent and was a member until height {height}; here it leaves.")?;
            writeln!(text, "leave = \"{}\"", moment(stay.counted))
        }
        Some((_, _, End::Silent | End::Revoked)) | None => Ok(()),
    }
}

/// Silences of a peer as power cuts.
fn silences(text: &mut String, index: usize, stay: &Stay) -> std::fmt::Result {
    for (from, until) in &stay.silences {
        writeln!(text, "\n# It was silent until it joined again.\n[[faults]]\nkind = \"power-cut\"")?;
        writeln!(text, "at = \"{}\"\npeers = [{index}]", moment(*from))?;
        writeln!(text, "down = \"{}\"", moment(Span(until.0.saturating_sub(from.0).max(1000))))?;
    }
    match stay.end {
        Some((height, _, End::Silent)) if !stay.votes => {
            writeln!(text, "\n# It fell silent and was a member until height {height}.")?;
            writeln!(text, "[[faults]]\nkind = \"power-cut\"")?;
            writeln!(text, "at = \"{}\"\npeers = [{index}]", moment(stay.counted))
        }
        _ => Ok(()),
    }
}

/// An estimated moment: more than milliseconds would say too much.
fn moment(span: Span) -> String {
    format!("{}ms", span.0 / 1000)
}
