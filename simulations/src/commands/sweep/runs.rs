//! Runs the points of a sweep in parallel, and finds the results of earlier runs and of other shards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use driftless_external_trainer::metrics::is_spike;
use driftless_output::Inputs;
use driftless_protocol::basics::time::Time;
use serde_json::Value;

use super::grid::{Axis, Grid, Shard, label};
use super::marks::{Mark, marks};
use super::settings::{Settings, fingerprint, settings};
use super::stored::{self, SETTINGS, identity};
use crate::commands::living::simulate;
use crate::report::{self, Run, write_file};
use crate::scenario::{Plan, Scenario, ScenarioError};

/// The file in a run's folder that says how the program trained it; see [`crate::fingerprint`].
const FINGERPRINT: &str = "fingerprint.txt";
/// The trial for a fingerprint takes at most the first of this many parts of a scenario's time.
const TRIAL_PARTS: u64 = 8;

/// One combination of values.
pub(super) struct Point {
    /// The run's number, which also names its folder.
    pub name: String,
    pub values: Vec<String>,
    /// Those values with their fields.
    label: String,
    pub text: String,
    pub scenario: Scenario,
    pub settings: Settings,
    pub marks: Vec<Mark>,
    /// What its session counts: tokens or samples.
    pub unit: &'static str,
    pub folder: PathBuf,
    inputs: Inputs,
}

/// A point with its result.
pub(super) struct Finished {
    pub point: Point,
    pub summary: Value,
}

impl Finished {
    pub(super) fn has_failed(&self) -> bool {
        !self.summary["error"].is_null()
    }

    /// Whether the loss was ever far above the first one. In a plot, it would flatten all other curves.
    pub(super) fn has_diverged(&self) -> bool {
        let mut losses = self.curve().iter().filter_map(|point| point["loss"].as_f64());
        losses.next().is_some_and(|first| losses.any(|loss| is_spike(first, loss)))
    }

    /// The validations of the run, in order of time.
    pub(super) fn curve(&self) -> &[Value] {
        self.summary["validation"].as_array().map_or(&[], Vec::as_slice)
    }
}

impl Point {
    /// The validated points of a grid, or of one shard of it, for the scenario in `file`.
    pub(super) fn all(
        grid: &Grid,
        shard: Option<Shard>,
        file: &Path,
        out: &Path,
    ) -> Result<Vec<Point>, ScenarioError> {
        let (mut fingerprints, mut warned) = (BTreeMap::new(), BTreeSet::new());
        let mut point = |run: usize, values: &[String]| {
            let text = grid.text(values)?;
            let scenario = Scenario::parse(&text)?.located_at(file);
            let (plan, chosen) = scenario.plan_with_choices()?;
            let warnings = chosen.warning.unwrap_or_default();
            for warning in warnings.lines().filter(|line| warned.insert((*line).to_owned())) {
                eprintln!("{run:04}: {warning}");
            }
            let mut settings = settings(&Scenario::table(&text)?, &plan, chosen.name);
            let inputs = scenario.input_files();
            if !inputs.is_empty() {
                let hash =
                    fingerprints.entry(inputs).or_insert_with_key(|inputs| fingerprint(inputs)).clone();
                let hash = hash.map_err(|reason| ScenarioError::Value { field: "data".into(), reason })?;
                settings.insert("inputs_hash".into(), hash.into());
            }
            let (name, values) = (format!("{run:04}"), values.to_vec());
            let inputs = Inputs::new([file]).and(scenario.input_files());
            Ok(Point {
                inputs,
                folder: out.join(&name),
                name,
                label: label(grid.axes.iter().zip(&values)),
                values,
                text,
                scenario,
                settings,
                marks: marks(&plan),
                unit: report::counted_unit(&plan.setup.manifest),
            })
        };
        let named = |run: usize| {
            let values = grid.values(run);
            point(run, &values).map_err(|error: ScenarioError| {
                ScenarioError::Toml(format!("with {}: {error}", label(grid.axes.iter().zip(&values))))
            })
        };
        (0..grid.runs).filter(|run| shard.is_none_or(|shard| shard.contains(*run))).map(named).collect()
    }

    fn settings_text(&self) -> String {
        format!("{:#}\n", Value::from_iter(self.settings.clone()))
    }

    /// The summary in `folder`, if that is a complete run of this scenario, with the same inputs and version.
    fn result_in(&self, folder: &Path) -> Option<Value> {
        let read = |name: &str| std::fs::read_to_string(folder.join(name)).ok();
        let is_same = identity(&read("scenario.toml")?)? == identity(&self.text)?
            && read(SETTINGS)? == self.settings_text();
        serde_json::from_str(&read("summary.json").filter(|_| is_same)?).ok()
    }

    fn fingerprint_text(&self, plan: &Plan) -> Result<String, String> {
        let end = Time(self.scenario.timing().end.0 / TRIAL_PARTS);
        Ok(format!("{}\n", crate::fingerprint::of_session(plan, end)?))
    }

    /// The summary in this point's folder, if its run was trained as this program would train it.
    fn current_result(&self) -> Option<Value> {
        // A script may have failed for a reason outside its files, such as a missing package.
        let summary = self.result_in(&self.folder).filter(|summary| summary["ended_by"] != "own-code")?;
        let stored = std::fs::read_to_string(self.folder.join(FINGERPRINT)).ok();
        if stored.is_none() || stored != self.fingerprint_text(&self.scenario.plan().ok()?).ok() {
            eprintln!(
                "{}: running again, because the stored run is from other code or another type of CPU",
                self.name
            );
            return None;
        }
        Some(summary)
    }

    /// Whether this point's result was written before the running program was built or installed.
    fn is_older_than_program(&self) -> bool {
        let modified = |path: PathBuf| path.metadata().and_then(|metadata| metadata.modified()).ok();
        let program = std::env::current_exe().ok().and_then(modified);
        modified(self.folder.join(SETTINGS)).zip(program).is_some_and(|(result, program)| result < program)
    }

    /// Replaces the results in this point's folder with those that `write` puts there, and returns the summary.
    fn replace(&self, write: impl FnOnce() -> Result<(), String>) -> Result<Value, String> {
        let settings = self.folder.join(SETTINGS);
        // If it is there and cannot be removed, it cannot be written either.
        let _ = std::fs::remove_file(&settings);
        let _ = std::fs::remove_file(self.folder.join(FINGERPRINT));
        write()?;
        write_file(&settings, &self.settings_text(), &Inputs::default())?;
        // Parsing may round a number, so all summaries take this way, whether they are fresh, resumed or merged.
        let summary = self.result_in(&self.folder);
        summary.ok_or_else(|| format!("{}: another process has changed the results", self.folder.display()))
    }

    /// Runs this point. A violated invariant is a result; a folder that cannot be written is an error.
    fn run(&self) -> Result<Value, String> {
        let Scenario { name, about, .. } = &self.scenario;
        let plan = self.scenario.plan().map_err(|error| error.to_string())?;
        let fingerprint = self.fingerprint_text(&plan)?;
        let mut world = plan.world().map_err(|error| error.to_string())?;
        let (summary, _) = simulate(&mut world, &self.scenario.timing(), &mut |_| {});
        let run = Run {
            name: &format!("{name}: {}", self.label),
            about,
            is_of_sweep: true,
            scenario: &self.text,
            regions: &plan.regions,
            summary: &summary,
            world: &world,
        };
        self.replace(|| {
            run.save(&plan, &self.scenario.model_output(), &self.folder, &self.inputs, false)?;
            write_file(&self.folder.join(FINGERPRINT), &fingerprint, &Inputs::default())
        })
    }

    /// Copies the results of this point from another folder.
    fn copy_from(&self, folder: &Path) -> Result<Value, String> {
        let failed =
            |error| format!("cannot copy {} to {}: {error}", folder.display(), self.folder.display());
        self.replace(|| {
            report::folder::replace(&self.folder, &self.inputs, |staging| {
                stored::copy(folder, staging).map_err(failed)
            })
        })
    }

    /// Moves this point's run into its folder, if the sweep in `out` has set it aside.
    pub(super) fn take_back(&self, out: &Path) -> Result<(), String> {
        let aside = stored::unnumbered(out, &self.text);
        if self.result_in(&aside).is_none() || self.result_in(&self.folder).is_some() {
            return Ok(());
        }
        // An interrupted or outdated run may be in the way.
        std::fs::rename(&aside, &self.folder).or_else(|_| self.copy_from(&aside).map(drop))
    }
}

fn finished(points: Vec<Point>, summaries: Vec<Option<Value>>) -> Vec<Finished> {
    points
        .into_iter()
        .zip(summaries)
        .filter_map(|(point, summary)| Some(Finished { point, summary: summary? }))
        .collect()
}

/// The current result of each point. Their trials run in parallel.
fn current_results(points: &[Point], threads: usize) -> Vec<Option<Value>> {
    let (mut results, share) = (vec![None; points.len()], points.len().div_ceil(threads.max(1)).max(1));
    std::thread::scope(|scope| {
        for (points, results) in points.chunks(share).zip(results.chunks_mut(share)) {
            scope.spawn(move || {
                points.iter().zip(results).for_each(|(point, result)| *result = point.current_result())
            });
        }
    });
    results
}

/// Runs the points that have no current result.
pub(super) fn run_missing(
    points: Vec<Point>,
    axes: &[Axis],
    threads: usize,
) -> Result<Vec<Finished>, String> {
    let known = current_results(&points, threads);
    let missing: Vec<usize> = (0..points.len()).filter(|index| known[*index].is_none()).collect();
    if missing.len() < points.len() {
        eprintln!("{} of {} runs are already complete", points.len() - missing.len(), points.len());
    }
    // A fingerprint misses a change that shows only later in a run.
    if points.iter().zip(&known).any(|(point, known)| known.is_some() && point.is_older_than_program()) {
        eprintln!(
            "warning: some of them are older than this program, and only their first rounds were compared; if its \
             code for later events has changed, delete the output folder"
        );
    }
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let results = Mutex::new((known, 0_usize, None));
    let work = || {
        while let Some(index) = missing.get(next.fetch_add(1, Ordering::Relaxed)) {
            let result = points[*index].run();
            let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
            let (summaries, done, error) = &mut *results;
            match result {
                Ok(summary) => {
                    *done += 1;
                    let left = begun.elapsed().as_secs_f64() / *done as f64 * (missing.len() - *done) as f64;
                    let values = label(axes.iter().zip(&points[*index].values));
                    let outcome = if summary["error"].is_null() { "done" } else { "failed" };
                    eprintln!("{values}: {outcome}; {done} of {} runs, {left:.0} s left", missing.len());
                    summaries[*index] = Some(summary);
                }
                Err(text) => {
                    error.get_or_insert(text);
                    next.store(missing.len(), Ordering::Relaxed);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        (0..threads.clamp(1, missing.len().max(1))).for_each(|_| drop(scope.spawn(work)));
    });
    let (summaries, _, error) = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    error.map_or_else(|| Ok(finished(points, summaries)), Err)
}

/// Collects the result of every point from the output folders of shards. Those may come from other types of CPU, so their
/// fingerprints are not compared.
pub(super) fn merge(points: Vec<Point>, folders: &[PathBuf]) -> Result<Vec<Finished>, String> {
    if let Some(folder) = folders.iter().find(|folder| !folder.is_dir()) {
        return Err(format!("--merge {}: there is no such folder", folder.display()));
    }
    let index = stored::index(folders);
    let collect = |point: &Point| {
        if let Some(summary) = point.result_in(&point.folder) {
            return Ok(Some(summary));
        }
        let mut candidates = identity(&point.text).and_then(|name| index.get(&name)).into_iter().flatten();
        candidates
            .find(|folder| point.result_in(folder).is_some())
            .map(|folder| point.copy_from(folder))
            .transpose()
    };
    let summaries = points.iter().map(collect).collect::<Result<Vec<_>, String>>()?;
    let missing: Vec<&Point> = points
        .iter()
        .zip(&summaries)
        .filter(|(_, summary)| summary.is_none())
        .map(|(point, _)| point)
        .collect();
    match missing.first() {
        None => Ok(finished(points, summaries)),
        Some(first) => Err(format!(
            "{} of {} runs, starting with {}, are missing or were made with another scenario, other input files or \
             another version; run their shards, or leave out --merge to run them here",
            missing.len(),
            points.len(),
            first.name
        )),
    }
}
