//! `driftless members`: lists a session's members and their statistics.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_output::{Cell, Page};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::manifest::{Label, Target};
use driftless_protocol::session::credit::Total;
use serde::Serialize;

use super::StateArgument;
use crate::daemon::foreground::count;
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;
use crate::terminal::report::{noise_parts, noise_text};
use driftless_output::table;
use driftless_runtime::offline::site_statistics::{self, SiteStatistics};
use driftless_runtime::offline::verify;
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::privacy::log::Logbook;
use driftless_runtime::store::ChainReader;
use driftless_runtime::store::held_out::{self, Figures};
use driftless_runtime::store::notes::{CLIPPED, Clipped};
use driftless_runtime::store::validation::{self, Metrics, Reports};

/// List the members of a session, past and present, with their names and total tokens. For a federated session, also show each site's steps, waiting time and
/// weight.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Examples:\n  driftless members ward\n  driftless members D/peer-0 --json\n  driftless members ward --page ward.html"
)]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Also write the list to this file as an HTML page.
    #[arg(long, value_name = "FILE")]
    pub page: Option<PathBuf>,
    /// With --json, also list former members.
    #[arg(long)]
    pub former: bool,
}

/// One member.
#[derive(Debug, Serialize)]
struct Row<'a> {
    event: &'static str,
    member: PeerKey,
    #[serde(flatten)]
    totals: Totals<'a>,
    /// The height that admitted it.
    joined: u64,
    /// Whether it votes.
    voter: bool,
    /// Slots in which it was counted; in a federated session updates that it delivered.
    counted: u32,
    /// Statistics of its updates, in a federated session.
    #[serde(rename = "silo", skip_serializing_if = "Option::is_none")]
    site: Option<&'a SiteStatistics>,
    /// The validation metrics that it reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    held_out: Option<&'a Figures>,
    /// Its latest metrics, for a table under rules 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    validation: Option<&'a Metrics>,
    /// The differential privacy that it has declared.
    #[serde(skip_serializing_if = "Option::is_none")]
    noise: Option<DeclaredNoise>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clipped: Option<&'a Clipped>,
}

#[derive(Debug, Serialize)]
struct DeclaredNoise {
    unit: &'static str,
    epsilon: f32,
}

impl Row<'_> {
    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.member.short()];
        match self.site {
            Some(site) => cells.extend(site_statistics::cells(site)),
            None => cells.extend([self.joined.to_string(), self.counted.to_string()]),
        }
        let reported = |metrics: &Figures| match metrics.accuracy {
            Some(share) => format!("{:.1}%", 100.0 * share),
            None => format!("loss {:.3}", metrics.loss),
        };
        let latest = self.validation.map(|metrics| Figures {
            height: metrics.height,
            loss: metrics.loss.into(),
            accuracy: metrics.accuracy.map(f64::from),
        });
        cells.push(latest.as_ref().or(self.held_out).map(reported).unwrap_or_default());
        cells.push(match (self.voter, self.site) {
            (false, _) => String::new(),
            (true, Some(_)) => "coordinates".into(),
            (true, None) => "votes".into(),
        });
        cells.extend(self.totals.cells());
        cells
    }
}

/// What a peer has contributed over all its memberships.
#[derive(Debug, Serialize)]
struct Totals<'a> {
    name: Option<&'a str>,
    total_updates: u64,
    total_tokens: u64,
}

impl Totals<'_> {
    fn of(total: &Total) -> Totals<'_> {
        Totals { name: total.name(), total_updates: total.updates, total_tokens: total.tokens }
    }

    fn cells(&self) -> [String; 2] {
        [count(self.total_tokens), self.name.unwrap_or_default().into()]
    }
}

/// A peer that has left or was removed.
#[derive(Debug, Serialize)]
struct Former<'a> {
    event: &'static str,
    member: PeerKey,
    #[serde(flatten)]
    totals: Totals<'a>,
}

impl Former<'_> {
    fn cells(&self, columns: usize) -> Vec<String> {
        let mut cells = vec![self.member.short()];
        cells.resize(columns - 3, String::new());
        cells.into_iter().chain(["former".into()]).chain(self.totals.cells()).collect()
    }
}

/// The validation metrics of all sites together, and of each.
fn details(rows: &[Row<'_>], pooled: &Reports, label: Option<&Label>) -> Option<String> {
    let line = |name: String, metrics: &Metrics, sites: usize| {
        let scores = metrics.scores(sites);
        let error = match label {
            Some(Label { name, holds: Target::Value(scale) }) => {
                format!(", root mean squared error of {name} {:.4}", metrics.loss.sqrt() * scale.spread)
            }
            _ => String::new(),
        };
        format!(
            "{name} on {} rows: loss {:.4}{scores}{error}, at height {}",
            metrics.rows, metrics.loss, metrics.height
        )
    };
    let mean = Metrics::mean(pooled.values())?;
    let sites =
        rows.iter().filter_map(|row| Some(line(format!("  {}", row.member.short()), row.validation?, 1)));
    Some(
        std::iter::once(line("Validation".into(), &mean, pooled.len()))
            .chain(sites)
            .collect::<Vec<_>>()
            .join("\n"),
    )
}

/// Lists the members.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = offline::find(dir, options.state.session.as_deref())?;
    let Offline { charter, state, folder, .. } = Offline::load(folder)?;
    let federated = charter.manifest.method.is_asynchronous();
    let sites = if federated { site_statistics::read(&folder, &charter)? } else { Default::default() };
    let credit = verify::credit(&folder, &charter)?;
    let none = Total::default();
    let (reported, clipped) = (held_out::all(&folder), CLIPPED.read(&folder));
    let (members, validated) = (&state.control.members, validation::LATEST.read(&folder));
    let total = |key| credit.totals.get(key).unwrap_or(&none);
    let rows = members.iter().map(|member| Row {
        event: "member",
        member: member.key,
        totals: Totals::of(total(&member.key)),
        joined: member.joined,
        voter: state.control.seat_of(&member.key).is_some(),
        counted: member.counted,
        site: sites.get(&member.key),
        held_out: reported.get(&member.key),
        validation: validated.get(&member.key),
        clipped: clipped.get(&member.key),
        noise: state.control.declaration(&member.key).and_then(|declared| declared.noise).map(|noise| {
            let (unit, epsilon) = noise_parts(noise);
            DeclaredNoise { unit, epsilon }
        }),
    });
    let rows: Vec<Row<'_>> = rows.collect();
    let former =
        credit.totals.iter().filter(|(key, total)| total.tokens > 0 && state.control.index_of(key).is_none());
    let former: Vec<_> = former
        .map(|(key, total)| Former { event: "former_member", member: *key, totals: Totals::of(total) })
        .collect();

    let known: &[&str] = if federated { &site_statistics::HEAD } else { &["joined at", "counted"] };
    let head: Vec<&str> = ["member"]
        .iter()
        .chain(known)
        .chain(&["held out", "", charter.manifest.unit(), "name"])
        .copied()
        .collect();
    let cells = || rows.iter().map(Row::cells).chain(former.iter().map(|one| one.cells(head.len())));
    output.text(&table(1, &head, cells()));
    rows.iter().for_each(|row| output.object(row));
    // Programs count the objects of the present members, so these are in the JSON only on request.
    former.iter().filter(|_| options.former).for_each(|one| output.object(one));
    let first = ChainReader::open(&folder, charter.session)?.next().and_then(Result::ok);
    if let Some(first) = first.filter(|first| federated && first.after_gap) {
        output.note(&format!(
            "note: except for the tokens, these figures begin at height {}",
            first.block.block.height
        ));
    }
    let sum = held_out::sum(reported.iter().filter(|(key, _)| state.control.index_of(key).is_some()));
    let sum = details(
        &rows,
        &validation::latest_pooled(&folder),
        charter.manifest.data.schema().map(|schema| &schema.label),
    )
    .or(sum);
    sum.iter().for_each(|sum| output.text(sum));
    for row in &rows {
        row.noise.iter().for_each(|noise| output.text(&noise_text(row.member, noise.unit, noise.epsilon)));
    }
    for (key, Clipped { updates, last_height }) in &clipped {
        output.text(&format!(
            "Clipped as too long: {updates} of the updates of {}, the last at height {last_height}",
            key.short()
        ));
    }
    for key in Logbook::read(&folder)?.iter().flat_map(Logbook::followers) {
        output.text(&format!("Follower: {key}"));
    }
    if let Some(path) = &options.page {
        let cells = cells().map(|cells| cells.into_iter().map(Cell::new));
        let name = &charter.manifest.name;
        let about = format!(
            "Height {}, {} {}. {}",
            state.control.height,
            state.control.counted_tokens,
            charter.manifest.unit(),
            sum.unwrap_or_default()
        );
        let page = Page::new(format!("{name}: members"))
            .paragraph(about)
            .table(head.iter().map(Cell::new), cells)
            .render();
        files::write(path, page, &files::session_inputs(&folder))?;
        output.note(&format!("wrote {}", path.display()));
    }
    Ok(())
}
