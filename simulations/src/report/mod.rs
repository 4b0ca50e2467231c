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
mod model;
mod nothing_counted;
mod page;
mod series;
mod split;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use driftless_output::{Inputs, OutputFile, without_formula};
use serde_json::Value;

use crate::scenario::Scenario;
use crate::world::World;

pub use charts::Chart;
pub(crate) use model::{MODEL_FOLDER, ModelOutput};
pub(crate) use nothing_counted::nothing_counted;

/// A finished run.
#[derive(Clone, Copy)]
pub struct Run<'a> {
    /// Its name, for people.
    pub name: &'a str,
    /// What it is about.
    pub about: &'a str,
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
        let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
        std::fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
        let write = |name: &str, text: &str| write_file(&folder.join(name), text, &Inputs::default());
        // The summary of an earlier run must not mark this one as complete.
        let _ = std::fs::remove_file(folder.join("summary.json"));
        remove_optional_files(folder)?;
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
        // The last one: where it is, the run is complete.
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

/// The files in a run's folder that not every run writes.
fn optional_files(folder: &Path) -> impl Iterator<Item = PathBuf> {
    model::files(folder)
        .into_iter()
        .chain(split::FILES.map(|name| folder.join(name)))
        .filter(|path| path.is_file())
}

/// Removes the model and the split of an earlier run, which must not pass for those of the next one.
pub(crate) fn remove_optional_files(folder: &Path) -> Result<(), String> {
    for path in optional_files(folder) {
        std::fs::remove_file(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    // It stays if the user has put other files into it.
    let _ = std::fs::remove_dir(folder.join(MODEL_FOLDER));
    Ok(())
}

/// Checks, before anything runs, that writing a run of the scenario `text` to `folder` cannot destroy the file
/// `source` or the files that it names.
pub(crate) fn check_folder(folder: &Path, source: &Path, text: &str) -> Result<(), String> {
    let is_unchanged = Scenario::text(source).is_ok_and(|original| original == text);
    let is_replaced = |name: &str| match name {
        "scenario.toml" => !is_unchanged,
        "summary.json" | "events.jsonl" | "heights.csv" | "peers.csv" | "report.html" => true,
        "validation.csv" | "manifest.toml" => true,
        _ => name.ends_with(".svg"),
    };
    let named = Scenario::parse(text).map(|scenario| scenario.located_at(source).input_files());
    let inputs = Inputs::new([source]).and(named.unwrap_or_default());
    let existing = std::fs::read_dir(folder).into_iter().flatten().flatten();
    existing
        .filter(|entry| entry.file_name().to_str().is_some_and(is_replaced))
        .map(|entry| entry.path())
        .chain(optional_files(folder))
        .try_for_each(|path| inputs.check(&path).map_err(|error| format!("{}: {error}", path.display())))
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
