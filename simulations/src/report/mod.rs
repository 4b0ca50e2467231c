//! Writes the output folder of a run: its scenario, its events, tables and one page with plots.
//!
//! | file | contents |
//! |---|---|
//! | `scenario.toml` | the scenario as it was read |
//! | `manifest.toml` | the session's manifest |
//! | `summary.json` | seed, end, trace: what `run --json` prints last |
//! | `events.jsonl` | all peers' events, in order of time |
//! | `heights.csv` | every height: when it was decided, what it closed, who was counted |
//! | `validation.csv` | every validation: time, tokens, bytes, loss and the loss's source |
//! | `peers.csv` | every peer: work, bytes, how it ended |
//! | `split-peers.csv`, `split-rows.csv` | which peer had which samples, if the dataset is split |
//! | `final-model/` | the last certified model, which only the commands save |
//! | `script-output/` | what each peer's script has printed |
//! | `report.html` | all of it on one page without external files |

mod charts;
mod events;
pub(crate) mod folder;
mod model;
mod nothing_counted;
pub(crate) mod page;
mod series;
mod split;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use driftless_output::{Inputs, OutputFile, without_formula};
use driftless_protocol::agreed::manifest::Manifest;
use serde_json::Value;

use crate::scenario::Plan;
use crate::world::World;

pub(crate) use model::{MODEL_FOLDER, ModelOutput};
pub(crate) use nothing_counted::nothing_counted;

/// A finished run.
#[derive(Clone, Copy)]
pub struct Run<'a> {
    /// Its name, for people.
    pub name: &'a str,
    /// What it is about.
    pub about: &'a str,
    /// Whether its folder is in that of a sweep, whose page it then links to.
    pub is_of_sweep: bool,
    /// The scenario's text; empty if there is none.
    pub scenario: &'a str,
    /// Each peer's region; empty if none were specified.
    pub regions: &'a [String],
    /// The result.
    pub summary: &'a Value,
    /// The simulation at its end.
    pub world: &'a World,
}

impl Run<'_> {
    /// Writes everything into `folder`, which is made if it is not there; `plots` also as files.
    ///
    /// # Errors
    /// What the system says, with the file.
    pub fn write(&self, folder: &Path, plots: bool) -> Result<(), String> {
        folder::replace(folder, &Inputs::default(), |staging| self.write_files(staging, plots))
    }

    /// Writes the run of a `plan`, with its manifest and its model.
    pub(crate) fn save(
        &self,
        plan: &Plan,
        model: &ModelOutput,
        folder: &Path,
        inputs: &Inputs,
        plots: bool,
    ) -> Result<(), String> {
        folder::replace(folder, inputs, |staging| {
            self.write_files(staging, plots)?;
            plan.save_manifest(staging)?;
            model.save(self.world, staging)
        })
    }

    fn write_files(&self, folder: &Path, plots: bool) -> Result<(), String> {
        let write = |name: &str, text: &str| write_file(&folder.join(name), text, &Inputs::default());
        let charts = series::charts(self.world, self.summary);
        if !self.scenario.is_empty() {
            write("scenario.toml", self.scenario)?;
        }
        write("events.jsonl", &events::lines(self.world))?;
        write("heights.csv", &heights(self.world))?;
        write("validation.csv", &validations(self.summary))?;
        write("peers.csv", &self.peers())?;
        split::FILES
            .iter()
            .zip(split::record(self.world)?)
            .try_for_each(|(name, text)| write(name, &text))?;
        self.world.save_script_output(folder)?;
        if plots {
            charts.iter().try_for_each(|chart| write(&format!("{}.svg", chart.name), &chart.svg()))?;
        }
        write("report.html", &page::page(self, &charts))?;
        write("summary.json", &format!("{:#}\n", self.summary))
    }

    fn peers(&self) -> String {
        let mut text = String::from(
            "peer,key,role,region,step_seconds,steps,trained_seconds,utilization,counted,crashes,\
             messages_sent,messages_received,blobs_sent,blobs_received,ending\n",
        );
        for row in series::rows(self.world, self.regions) {
            let traffic = row.traffic;
            let _ = writeln!(
                text,
                "{},{},{},{},{:.3},{},{:.3},{:.4},{},{},{},{},{},{},{}",
                row.peer,
                row.key,
                row.role,
                csv_cell(&row.region),
                row.step,
                row.steps,
                row.trained,
                row.utilization,
                row.counted,
                row.crashes,
                traffic.messages_sent,
                traffic.messages_received,
                traffic.blobs_sent,
                traffic.blobs_received,
                csv_cell(row.ending)
            );
        }
        text
    }
}

/// What a session counts, in the plural. The fields and columns of the results are called `tokens` in any case.
pub(crate) fn counted_unit(manifest: &Manifest) -> &'static str {
    if manifest.model.is_of_texts() { "tokens" } else { "samples" }
}

/// Replaces the file at `path`, unless it is one of `inputs`.
pub(crate) fn write_file(path: &Path, text: &str, inputs: &Inputs) -> Result<(), String> {
    let written = OutputFile::new(path, inputs).and_then(|file| file.write(text.as_bytes()));
    written.map_err(|error| format!("{}: {error}", path.display()))
}

/// A text as one CSV cell that is no formula.
pub(crate) fn csv_cell(text: &str) -> String {
    let text = without_formula(text);
    match text.contains([',', '"', '\n', '\r']) {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.into_owned(),
    }
}

/// The columns for a script's own metrics in these validations, such as `metrics.f1`.
pub(crate) fn metric_columns<'a>(validations: impl IntoIterator<Item = &'a Value>) -> Vec<String> {
    let metrics = validations.into_iter().filter_map(|point| point["metrics"].as_object());
    let names: BTreeSet<&String> = metrics.flat_map(|metrics| metrics.keys()).collect();
    names.into_iter().map(|name| format!("metrics.{name}")).collect()
}

/// A column of a summary or a validation: a field, or a field of an object as in `metrics.f1`.
pub(crate) fn column<'a>(value: &'a Value, name: &str) -> &'a Value {
    name.split_once('.').map_or(&value[name], |(object, field)| &value[object][field])
}

fn validations(summary: &Value) -> String {
    const COLUMNS: [&str; 6] = ["seconds", "height", "tokens", "bytes_sent", "loss", "accuracy"];
    let source = summary["loss_source"].as_str().unwrap_or_default();
    let points = || summary["validation"].as_array().into_iter().flatten();
    let metrics = metric_columns(points());
    let mut text = format!("{},loss_source", COLUMNS.join(","));
    text.extend(metrics.iter().map(|name| format!(",{}", csv_cell(name))));
    for point in points() {
        let cell = |name: &str| column(point, name).as_number().map_or_else(String::new, ToString::to_string);
        let _ = write!(text, "\n{},{source}", COLUMNS.map(cell).join(","));
        text.extend(metrics.iter().map(|name| format!(",{}", cell(name))));
    }
    text + "\n"
}

fn heights(world: &World) -> String {
    let mut text = String::from("height,seconds,slots,counted,tokens,bytes_sent\n");
    for (index, decided) in world.decided().iter().enumerate() {
        let counted: usize = decided.closed.iter().map(|(_, peers)| peers.len()).sum();
        let (seconds, slots) = (decided.at.0 as f64 / 1e6, decided.closed.len());
        let (tokens, sent) = (decided.tokens, decided.sent);
        let _ = writeln!(text, "{},{seconds:.6},{slots},{counted},{tokens},{sent}", index + 1);
    }
    text
}
