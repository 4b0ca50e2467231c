//! `driftless audit`: everything that left this site, for the person who is responsible for its data.

mod coverage;
mod record;

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use driftless_output::Page;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Schema;
use serde_json::json;

use super::StateArgument;
use crate::cli::terms::{self, TermsFlags};
use crate::daemon::addresses::{control_address, listen_addresses};
use crate::daemon::settings::Settings;
use crate::error::{CommandError, no_privacy};
use crate::terminal::files;
use crate::terminal::output::Output;
use coverage::Coverage;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::tensor_table;
use driftless_runtime::offline;
use driftless_runtime::offline::verify::charter_of;
use driftless_runtime::privacy::log::{Declared, SentMetrics};
use driftless_runtime::privacy::{Disclosure, Ledger};
use driftless_runtime::store::validation::scores;
use driftless_runtime::store::{Folder, SessionFolder};
use record::{Record, Sent};

/// Show on one page what this site sent in a session, who could receive it, on which terms, and the privacy budget spent.
///
/// With --json, every update and message is listed.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless audit ward\n  driftless audit ward --page ward-audit.html")]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Also write the report to this file as an HTML page.
    #[arg(long, value_name = "FILE")]
    pub page: Option<PathBuf>,
}

fn date(seconds: u64) -> String {
    // The end of the year 9999, beyond which there is no such format.
    let seconds = seconds.min(253_402_300_799);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

/// Prints the report. With `--json` each update is a line, and the last line has everything else.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = offline::find(dir, options.state.session.as_deref())?;
    let charter = charter_of(&folder)?;
    let data = folder.path().parent().and_then(Path::parent).unwrap_or(dir);
    let home = Folder::open(data)?;
    let key = home.identity_or_new()?.key();
    let ledger = Ledger::open(&folder).map_err(no_privacy)?;
    let record = Record::read(&folder, &charter, key, ledger.as_ref())?;
    let is_creator = folder.manifest()?.creator() == key;
    let schema = charter.manifest.data.schema().filter(|_| is_creator);
    let name = &charter.manifest.name;
    let whose = match charter.manifest.data.is_private() {
        true => "stays on this machine",
        false if charter.manifest.model.is_external() => "is not sent; every peer has its own copy",
        false => "is public: every peer that joins receives it",
    };
    let title = format!("Site {} in session {name}. Its training data {whose}.", key.short());
    let all: u64 = record.updates.iter().map(|update| update.bytes).sum();
    let terms = terms::text(
        &folder,
        &folder.manifest()?,
        &TermsFlags::default(),
        ledger.as_ref().map(Ledger::budget),
    )?;
    let mut lines = vec![
        summary(&record, all, &charter, ledger.as_ref()),
        title,
        String::new(),
        terms,
        ports(&home)?,
        String::new(),
    ];
    let coverage =
        Coverage::of(&home, &folder, &charter.manifest, is_creator, ledger.as_ref()).map_err(no_privacy)?;
    let buffers = shared_buffers(&folder, &charter)?;
    let mut disclosures = record.disclosures.clone();
    if schema.is_some() || (is_creator && charter.manifest.model.is_external()) {
        disclosures.insert(Disclosure::Summaries, 1);
    }
    lines.extend(
        (!disclosures.is_empty())
            .then(|| "What may have left this site, with its number of messages:".to_owned()),
    );
    lines.extend(
        disclosures
            .iter()
            .map(|(kind, count)| format!("  {} ({count}): {}", kind.name(), kind.what(&charter.manifest))),
    );
    lines.extend(details(&record, &charter, schema, ledger.as_ref()));
    lines.extend(
        (!buffers.is_empty()).then(|| format!("The session averages these buffers: {}.", buffers.join(", "))),
    );
    lines.extend(coverage.lines());

    record.updates.iter().for_each(|update| output.object(update));
    let ledger = ledger.as_ref();
    let (sampling_rate, steps) = ledger.and_then(Ledger::sampling).unzip();
    let object = json!({
        "event": "audited", "updates": record.updates.len(), "bytes": all, "closed": charter.is_closed(),
        "released": ledger.map(Ledger::released), "epsilon": ledger.map(Ledger::epsilon),
        "inherited": ledger.map(Ledger::inherited), "schema": schema, "metrics": record.metrics,
        "unit": ledger.map(|ledger| ledger.budget().unit), "record_epsilon": ledger.map(Ledger::record_epsilon),
        "sampling_rate": sampling_rate, "steps": steps,
        "members": record.members, "followers": record.followers, "gaps": record.gaps,
        "record": coverage.record, "summaries": coverage.summaries, "not_covered": coverage.not_covered,
        "other_summaries": coverage.other_summaries, "names": record.names, "buffers": buffers,
        "declarations": record.declarations, "gradients": disclosures.get(&Disclosure::Gradients).unwrap_or(&0),
        "disclosures": disclosures,
    });
    output.result(&object, || lines.join("\n"));
    if let Some(path) = &options.page {
        let html = Page::new(format!("{name}: audit"))
            .paragraph(&lines[0])
            .preformatted(lines[1..].join("\n"))
            .render();
        files::write(path, html, &files::session_inputs(&folder))?;
        output.note(&format!("wrote {}", path.display()));
    }
    Ok(())
}

/// Where the node of this data folder accepts connections.
fn ports(home: &Folder) -> Result<String, CommandError> {
    let settings = Settings::default().or_those_of(home.path())?;
    let has_proxy = settings.proxy.is_some_and(|setting| setting.to_string() != "none");
    let listening = match control_address(home, &listen_addresses(&settings.listen)?)? {
        _ if has_proxy && settings.listen.is_empty() => {
            "none, since all connections go out through a proxy".into()
        }
        Some(address) => format!("TCP and UDP {address}, and one of the next UDP ports for each session"),
        None => "any free ones, as --listen has asked".into(),
    };
    Ok(format!("Ports: {listening}. All connections are encrypted, and authenticated by the peers' keys."))
}

/// The names of a script's buffers that the session averages.
fn shared_buffers(folder: &SessionFolder, charter: &Charter) -> Result<Vec<String>, CommandError> {
    let manifest = &charter.manifest;
    let Some(file) = manifest.origin.companions().filter(|_| manifest.statistics > 0) else {
        return Ok(Vec::new());
    };
    let table = tensor_table::read(&folder.blobs().join(file.root.to_string()), manifest.own_parameters());
    Ok(table.map_err(CommandError::Failed)?.statistics.into_iter().map(|tensor| tensor.name).collect())
}

/// What left besides updates, who could receive it, and what the report cannot show.
fn details(
    record: &Record,
    charter: &Charter,
    schema: Option<&Schema>,
    ledger: Option<&Ledger>,
) -> Vec<String> {
    let has_noise = ledger.is_some_and(|ledger| ledger.budget().schema_cost > 0.0);
    let mut lines = Vec::new();
    let mut section = |title: &str, items: Vec<String>| {
        lines.extend((!items.is_empty()).then(|| title.to_owned()));
        lines.extend(items);
    };
    let noise = if has_noise { "with noisy statistics" } else { "to which it added no noise" };
    section(
        &format!("The schema that this site put into the manifest, {noise}:"),
        Vec::from_iter(schema.map(|schema| {
            format!("  {} columns, and the label {}", schema.columns.len(), schema.label.name)
        })),
    );
    section(
        "The latest validation metrics sent to the other members:",
        Vec::from_iter(
            record.metrics.iter().max_by_key(|sent| sent.content.rows.is_some()).map(metrics_line),
        ),
    );
    section(
        "The latest declaration sent to the other members:",
        Vec::from_iter(record.declarations.last().map(declaration_line)),
    );
    section(
        "Display names sent to the other members:",
        record.names.iter().map(|name| format!("  {name}")).collect(),
    );
    let key = |key: &PeerKey| format!("  {key}");
    section("Members and voters that could download updates:", record.members.iter().map(key).collect());
    section("Followers that could download updates:", record.followers.iter().map(key).collect());
    section("Gaps in this report:", record.gaps.iter().map(|gap| format!("  {}", gap.text)).collect());
    if charter.manifest.model.is_external() {
        lines.push("Any noise that the script has added itself, as with Opacus, is not known here.".into());
    }
    lines
}

fn metrics_line(sent: &Sent<SentMetrics>) -> String {
    let SentMetrics { model_height, rows, loss, accuracy, balanced_accuracy, auc, ref named } = sent.content;
    let loss = loss.map_or("not finite".into(), |loss| format!("{loss:.4}"));
    let narrow = |share: Option<f64>| share.map(|share| share as f32);
    let mut scores = scores(narrow(accuracy), narrow(balanced_accuracy), narrow(auc));
    scores.extend(named.iter().map(|(name, value)| format!(", {} {value:.4}", name.escape_debug())));
    let rows = rows.map_or_else(String::new, |rows| format!(", on {rows} rows"));
    format!(
        "  {} at height {}: loss {loss}{scores}{rows}",
        date(sent.time),
        model_height.unwrap_or(sent.height)
    )
}

fn declaration_line(sent: &Sent<Declared>) -> String {
    let Declared { model_height, epsilon, per_record, converged, .. } = sent.content;
    let unit = if per_record == Some(true) { "record" } else { "site" };
    let noise =
        epsilon.map_or("no noise".into(), |epsilon| format!("a budget of epsilon {epsilon} per {unit}"));
    let verdict =
        if converged { "the validation loss has stopped improving" } else { "training should continue" };
    format!("  {} at height {model_height}: {noise}; {verdict}", date(sent.time))
}

fn summary(record: &Record, all: u64, charter: &Charter, ledger: Option<&Ledger>) -> String {
    let count = record.updates.len();
    let counted = record.updates.iter().filter(|update| update.block.is_some()).count();
    let to = if charter.features.is_public() { "any peer" } else { "members and invited peers" };
    let noise = ledger.map_or("differential privacy was not used".into(), ToString::to_string);
    let mut text = format!(
        "This site sent {count} updates ({}, {counted} counted), which could be downloaded by {to}; {noise}.",
        bytes(all)
    );
    if let Some(ledger) = ledger.filter(|ledger| ledger.sampling().is_none()) {
        text.push_str(&format!(" For one record, that is an epsilon of {:.2}.", ledger.record_epsilon()));
    }
    if let Some(inherited @ 1..) = ledger.map(Ledger::inherited) {
        text.push_str(&format!(
            " The epsilon includes {inherited} updates of the sessions that this one continues."
        ));
    }
    if charter.is_masked() {
        text.push_str(" The updates were masked for secure aggregation.");
    }
    text
}
