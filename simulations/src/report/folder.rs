//! Replaces the run in an output folder, and no other file.

use std::fs;
use std::io;
use std::path::Path;

use driftless_output::{Destination, Inputs, OutputFolder, is_model_file};

use super::{MODEL_FOLDER, split};
use crate::scenario::Scenario;

const SCENARIO: &str = "scenario.toml";

/// Whether a file would be taken for a part of the run in its folder.
fn is_of_run(name: &str) -> bool {
    const FILES: [&str; 7] = [
        "summary.json",
        "events.jsonl",
        "heights.csv",
        "peers.csv",
        "report.html",
        "validation.csv",
        "manifest.toml",
    ];
    match name.split_once('/') {
        Some((MODEL_FOLDER, file)) => is_model_file(file),
        Some((folder, file)) => {
            folder == "script-output" && file.starts_with("peer-") && file.ends_with(".log")
        }
        None => FILES.contains(&name) || split::FILES.contains(&name),
    }
}

/// Releases without a record wrote their plots after the events and before the summary.
fn open(folder: &Path) -> io::Result<Destination> {
    let has =
        |name: &str, text: &str| fs::read_to_string(folder.join(name)).is_ok_and(|all| all.contains(text));
    let modified = |name: &str| folder.join(name).metadata().and_then(|file| file.modified()).ok();
    // One that was cut off has no whole summary.
    let is_run = has("summary.json", "replicas_identical") || has("peers.csv", "peer,key,role,region,");
    let has_other_model = has("final-model/config.json", "transformers_version")
        || has("final-model/adapter_config.json", "init_lora_weights");
    let is_own = |name: &str| match name {
        _ if name.ends_with(".svg") => {
            (modified("events.jsonl")..=modified("summary.json")).contains(&modified(name))
        }
        _ if name.starts_with(MODEL_FOLDER) && has_other_model => false,
        _ => name == SCENARIO || is_of_run(name),
    };
    Ok(Destination::open(folder)?.with_earlier(|name| is_run && is_own(name)))
}

/// Checks, before anything runs, that a run of the scenario `text` can be written to `folder` without destroying the file
/// `source`, the files that it names, or any other of the user's.
pub(crate) fn check(folder: &Path, source: &Path, text: &str) -> Result<(), String> {
    let is_unchanged = Scenario::text(&folder.join(SCENARIO)).is_ok_and(|stored| stored == text);
    let named = Scenario::parse(text).map(|scenario| scenario.located_at(source).input_files());
    let inputs = Inputs::new([source]).and(named.unwrap_or_default());
    open(folder)
        .and_then(|found| found.check(&inputs, |name| is_of_run(name) || (name == SCENARIO && !is_unchanged)))
        .map_err(|error| format!("{}: {error}", folder.display()))
}

/// Replaces the run in `folder` with the files that `write` puts into the folder that it is given.
pub(crate) fn replace(
    folder: &Path,
    inputs: &Inputs,
    write: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", folder.display());
    let out = open(folder).and_then(OutputFolder::at).map_err(failed)?;
    write(out.staging())?;
    // The scenario may be the user's own file, with other line ends.
    let [old, new] = [folder, out.staging()].map(|folder| folder.join(SCENARIO));
    if Scenario::text(&old).ok().is_some_and(|old| Scenario::text(&new).is_ok_and(|new| new == old)) {
        fs::copy(old, new).map_err(failed)?;
    }
    out.commit(inputs, is_of_run).map_err(failed)
}
