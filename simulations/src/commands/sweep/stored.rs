//! Finds finished runs by their scenario, since a new value in the grid changes their numbers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use driftless_output::Inputs;

use super::grid::Grid;
use crate::report::MODEL_FOLDER;
use crate::scenario::Scenario;

/// The file in a run's folder that is written last, and so marks the run as complete.
pub(super) const SETTINGS: &str = "settings.json";
/// The folder of a sweep's finished runs that have no number at present.
pub(super) const OTHER_RUNS: &str = "other-runs";

/// A name for a scenario that does not depend on the order of its fields, or on whether the default seed is written.
pub(super) fn identity(text: &str) -> Option<String> {
    let mut table = Scenario::table(text).ok()?;
    table.entry("seed").or_insert(1.into());
    let mut fields = serde_json::to_value(table).ok()?;
    fields.sort_all_objects();
    Some(blake3::hash(fields.to_string().as_bytes()).to_hex()[..32].to_owned())
}

/// The folders of the complete runs in `folder`, with their scenarios.
fn complete_runs(folder: &Path) -> Vec<(PathBuf, String)> {
    let runs = folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let with_text = |run: PathBuf| Scenario::text(&run.join("scenario.toml")).ok().map(|text| (run, text));
    runs.filter(|run| run.join(SETTINGS).is_file()).filter_map(with_text).collect()
}

/// The complete runs in the output folders of sweeps, by their [`identity`].
pub(super) fn index(sweeps: &[PathBuf]) -> BTreeMap<String, Vec<PathBuf>> {
    let mut index = BTreeMap::<_, Vec<_>>::new();
    let folders = sweeps.iter().flat_map(|sweep| [sweep.clone(), sweep.join(OTHER_RUNS)]);
    for (run, text) in folders.flat_map(|folder| complete_runs(&folder)) {
        index.entry(identity(&text).unwrap_or_default()).or_default().push(run);
    }
    index
}

/// Where the run of a scenario is kept while it has no number.
pub(super) fn unnumbered(out: &Path, text: &str) -> PathBuf {
    out.join(OTHER_RUNS).join(identity(text).unwrap_or_default())
}

/// Moves the finished runs of this study out of the folders whose numbers now belong to other combinations. Runs of an edited
/// scenario stay, to be replaced.
pub(super) fn set_aside(grid: &Grid, scenario: &Path, out: &Path) -> io::Result<()> {
    if !out.is_dir() {
        return Ok(());
    }
    // Of the shards that share a folder, the first one moves everything. Some cluster file systems have no locks.
    let lock = File::options().create(true).append(true).open(out.join(".lock"))?;
    let _ = lock.lock();
    let (first, inputs) = (grid.values(0), Inputs::new([scenario]));
    let study_of = |text: &str| identity(&Scenario::vary(&grid.apply(text, &first).ok()?, "seed", "1").ok()?);
    let text_at = |run: usize| (run < grid.runs).then(|| grid.text(&grid.values(run)).ok()).flatten();
    let study = text_at(0).and_then(|text| study_of(&text));
    for (run, text) in complete_runs(out) {
        let Some(number) = run.file_name().and_then(|name| name.to_str()?.parse().ok()) else { continue };
        let is_in_place = text_at(number).is_some_and(|wanted| identity(&wanted) == identity(&text));
        if is_in_place || study_of(&text) != study || inputs.check(&run.join("scenario.toml")).is_err() {
            continue;
        }
        let aside = unnumbered(out, &text);
        if aside.exists() {
            inputs.check(&aside.join("scenario.toml"))?;
            fs::remove_dir_all(&aside)?;
        }
        fs::create_dir_all(out.join(OTHER_RUNS))?;
        fs::rename(run, aside)?;
    }
    Ok(())
}

/// Copies the files of a run, except the one that marks it as complete.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in from.read_dir()? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if kind.is_dir() && (name == MODEL_FOLDER || name == "script-output") {
            copy(&entry.path(), &to.join(name))?;
        } else if kind.is_file() && name != SETTINGS {
            fs::copy(entry.path(), to.join(name))?;
        }
    }
    Ok(())
}
