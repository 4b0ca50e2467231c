//! `driftless eval`: computes validation metrics of a session's latest model.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::{Corpus, Data, evaluate};
use driftless_datasets::{Reading, Sheet};
use driftless_protocol::agreed::manifest::Gaps;
use driftless_protocol::agreed::state::State;
use serde_json::json;

use super::{EarlierFlags, StateArgument};
use crate::cli::flags::{ColumnFlag, TableFileFlags};
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::inference::evaluator;
use crate::inference::require_validation_set;
use crate::states::earlier::state_at;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_datasets::preparation::{Dataset, Prepared};
use driftless_datasets::preparation::{Reads, load_tokenizer};
use driftless_runtime::engine::data::data_in;
use driftless_runtime::engine::predictor::Predictor;
use driftless_runtime::engine::quality::Quality;
use driftless_runtime::engine::quality_page::{Judged, page};
use driftless_runtime::engine::table::{TableReader, TableSettings};
use driftless_runtime::engine::uncertainty::Uncertainty;
use driftless_runtime::engine::validator::{Measured, train_alone};
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::session::node::NodeError;

/// Compute the validation loss and other metrics of a session's latest model. A site also sees a model that is trained on its
/// own rows alone.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Examples:\n  driftless eval\n  driftless eval D/peer-0 --json\n  driftless eval ward --data others.csv"
)]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Evaluate on these tables or text files instead of the session's validation set. For a fine-tuned
    /// language model, the loss of the base model is reported too, which shows forgetting.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// Also write an HTML report with plots to this file (tabular models only).
    #[arg(long, requires = "data", value_name = "FILE")]
    pub page: Option<PathBuf>,
    /// Evaluate at most this many sequences, each of the model's context length.
    #[arg(long)]
    pub windows: Option<u64>,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
    #[command(flatten)]
    pub earlier: EarlierFlags,
    #[command(flatten)]
    pub columns: ColumnFlag,
    #[command(flatten)]
    pub table_files: TableFileFlags,
}

/// Evaluates the state of a folder.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let columns = &options.columns.names[..];
    let offline = state_at(
        load_built_in(dir, options.state.session.as_deref(), output)?,
        options.earlier.choice(),
        output,
    )?;
    if options.table_files.settings().needs_table()
        && (options.data.is_empty() || offline.charter.manifest.model.is_of_texts())
    {
        return Err(CommandError::Usage(
            "--sheet, --missing, --rename, --map and --accept-values apply to the tables given with --data"
                .into(),
        ));
    }
    if !options.data.is_empty() {
        return match offline.charter.manifest.model.is_of_texts() {
            true => read_others(&offline, options, columns, output),
            false if !columns.is_empty() => {
                Err(CommandError::Usage("--column applies only to language models".into()))
            }
            false => judge(&offline, options, &options.table_files.settings(), output),
        };
    }
    let manifest = &offline.charter.manifest;
    let texts = offline.texts()?;
    let data = data_in(&offline.folder, &offline.charter, &texts, offline.tokenizer().as_deref())?;
    require_validation_set(&data, "name a test set with --data")?;
    // Use the training batch size, so that evaluation needs no more memory than training.
    let engine = evaluator(&offline, &offline.state, options.threads, manifest.training.batch as usize)?;
    let all = data.validation_samples();
    let windows = options.windows.map_or(all, |most| most.min(all));
    let (what, unit) = match (&data, &manifest.tokenizer) {
        (Data::Rows(_), _) => ("rows", "row"),
        (Data::Texts(_), None) => ("windows", "byte"),
        (Data::Texts(_), Some(_)) => ("windows", "token"),
    };
    output.note(&format!("evaluating {windows} {what} at height {}", offline.state.control.height));
    let found = evaluate(&mut engine.into(), &data, options.windows)?;
    let (loss, accuracy) = (found.loss, found.accuracy);
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    let mut object = json!({
        "event": "evaluated",
        "height": height,
        "digest": digest,
        "loss": loss,
        "windows": windows,
    });
    if let Some(share) = accuracy {
        object["accuracy"] = share.into();
    }
    let (quality, uncertainty) = match manifest.data.schema() {
        Some(_) => held_out(&data, &mut predictor(&offline, options.threads, output)?).unzip(),
        None => (None, None),
    };
    if let Some(quality) = &quality {
        (object["quality"], object["uncertainty"]) = (json!(quality), json!(uncertainty));
    }
    let alone = match (data, manifest.data.schema().filter(|_| manifest.data.is_private())) {
        (Data::Rows(table), Some(schema)) => Some(
            train_alone(manifest.model, schema, manifest.class_shares.clone(), table)
                .map_err(NodeError::from)?,
        ),
        _ => None,
    };
    if let Some(alone) = &alone {
        object["alone"] = json!({ "loss": alone.loss, "quality": alone.quality });
    }
    let accuracy_text = accuracy.map(|share| format!(", accuracy {:.2}%", 100.0 * share)).unwrap_or_default();
    output.result(&object, || {
        format!(
            "validation loss {loss:.4} nats per {unit}{accuracy_text} at height {height}, state {}",
            digest.short()
        )
    });
    quality
        .iter()
        .flat_map(Quality::lines)
        .chain(uncertainty.iter().flat_map(Uncertainty::lines))
        .for_each(|line| output.text(&line));
    if let Some((shared, alone)) = quality.zip(alone) {
        output.text(&comparison(loss, &shared, &alone));
    }
    Ok(())
}

/// The shared model beside one that was trained on this site's rows only.
fn comparison(loss: f64, shared: &Quality, alone: &Measured) -> String {
    let line = |name: &str, loss: f64, quality: &Quality| {
        format!("  {name:16} loss {loss:.4}, {}", quality.lines()[0])
    };
    format!(
        "On this site's {} validation rows:\n{}\n{}\nThe second model was stopped where it did best on these rows, which favors it.",
        alone.rows,
        line("shared model", loss, shared),
        line("this site alone", alone.loss, &alone.quality)
    )
}

/// The reader of tables that are not the session's own. It tells the user what it makes of these `files`.
pub(crate) fn reader_of(
    offline: &Offline,
    files: &[PathBuf],
    settings: &TableSettings,
    needs_label: bool,
    output: Output,
) -> Result<TableReader, CommandError> {
    let trained = TableSettings::read(&offline.folder)?;
    // A site that has dropped incomplete rows from training may still want them predicted.
    let filled = trained.missing.filter(|gaps| *gaps == Gaps::Filled);
    let settings = TableSettings { missing: settings.missing.or(filled), ..settings.clone() };
    let mut reader = TableReader::new(&offline.charter.manifest, &settings).ok_or_else(no_schema)?;
    if let Some(first) = files.first().filter(|_| !trained.renamed.is_empty() || !trained.mapped.is_empty()) {
        let as_written = Sheet::open(
            first,
            &Reading { renamed: Default::default(), mapped: Default::default(), ..reader.reading.clone() },
        )?;
        reader.reading.inherit(&trained.reading(), as_written.names());
    }
    let profile = reader.profile(files, needs_label)?;
    [profile.notes(), profile.warnings()].concat().iter().for_each(|line| output.note(line));
    Ok(reader)
}

fn no_schema() -> CommandError {
    CommandError::Failed(
        "this session has no table schema: it trains a language model, or it was created by an older release"
            .into(),
    )
}

/// Evaluates on the text files given with `--data`. For a fine-tuned model, also evaluates the base model.
fn read_others(
    offline: &Offline,
    options: &Options,
    columns: &[String],
    output: Output,
) -> Result<(), CommandError> {
    if options.page.is_some() {
        return Err(CommandError::Usage("--page is only available for tabular models".into()));
    }
    let failed = |source| CommandError::File { path: std::env::temp_dir(), source };
    let cache = tempfile::tempdir().map_err(failed)?;
    let tokenizer = offline.tokenizer();
    let companions = offline.companions();
    let reads = Reads { tokenizer: tokenizer.as_deref(), companions: companions.as_deref() };
    let manifest = &offline.charter.manifest;
    let dataset = Dataset::new(&options.data, columns, reads)?
        .encoded_in(options.table_files.encoding)
        .under(offline.charter.features);
    let Prepared { files: texts, summary } = dataset.prepare(cache.path())?;
    summary.notes(manifest.model.context() as usize)?.iter().for_each(|line| output.note(line));
    let read = |path| load_tokenizer(path, companions.is_some(), move |text| output.note(text));
    let tokenizer = tokenizer.as_deref().map(read).transpose()?;
    let tokenizer = tokenizer.as_ref().map(|tokenizer| (tokenizer, cache.path()));
    let data = Data::Texts(Corpus::unseen(&texts, tokenizer, manifest.model.context() as usize)?);
    let windows =
        options.windows.map_or(data.validation_samples(), |most| most.min(data.validation_samples()));
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    output.note(&format!("evaluating {windows} windows at height {height}"));
    let loss_of = |state: &State| {
        let engine = evaluator(offline, state, options.threads, manifest.training.batch as usize)?;
        Ok::<f64, CommandError>(evaluate(&mut engine.into(), &data, options.windows)?.loss)
    };
    let loss = loss_of(&offline.state)?;
    let is_pretrained = !manifest.origin.is_seed() && manifest.origin.parent().is_none();
    let before = (is_pretrained && height > 0).then(|| loss_of(&offline.beginning()?)).transpose()?;
    let unit = if manifest.tokenizer.is_some() { "token" } else { "byte" };
    let object = json!({
        "event": "evaluated", "height": height, "digest": digest, "loss": loss, "loss_before": before, "windows": windows,
    });
    output.result(&object, || {
        let before = before.map(|before| format!(" ({before:.4} before fine-tuning)")).unwrap_or_default();
        format!("loss {loss:.4} nats per {unit} at height {height}{before}")
    });
    Ok(())
}

/// Evaluates on the tables given with `--data`.
fn judge(
    offline: &Offline,
    options: &Options,
    settings: &TableSettings,
    output: Output,
) -> Result<(), CommandError> {
    let mut predictor = predictor(offline, options.threads, output)?;
    let reader = reader_of(offline, &options.data, settings, true, output)?;
    let rows = driftless_datasets::read(&options.data, &reader.schema, &reader.reading)?;
    if rows.labels.is_empty() {
        return Err(CommandError::Failed(
            "the files given with --data contain no rows to evaluate on".into(),
        ));
    }
    let mut predicted = Vec::new();
    for first in (0..rows.labels.len()).step_by(ROWS) {
        predicted.extend(predictor.predict(&rows.features(first..rows.labels.len().min(first + ROWS)))?);
    }
    let quality = predictor.quality(&predicted, &rows.labels);
    let uncertainty = Uncertainty::of(&predictor, &predicted, &rows.labels, &quality);
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    let count = rows.labels.len();
    if let Some(path) = &options.page {
        let about = format!("Evaluated on {count} rows at height {height}, state {}", digest.short());
        let (schema, name) = (predictor.schema(), offline.charter.manifest.name.as_str());
        let judged =
            Judged { name, about, schema, told: &predicted, labels: &rows.labels, quality: &quality };
        files::write(
            path,
            page(&judged, &uncertainty.lines()),
            &files::session_inputs(&offline.folder).and(&options.data),
        )?;
    }
    let object = json!({
        "event": "evaluated", "height": height, "digest": digest, "rows": count, "quality": quality,
        "uncertainty": uncertainty,
    });
    output.result(&object, || {
        let lines = [quality.lines(), uncertainty.lines()].concat().join("\n");
        format!("{count} rows at height {height}, state {}\n{lines}", digest.short())
    });
    Ok(())
}

/// Loads the latest state of the session that `argument` names.
pub(crate) fn load(dir: &Path, argument: Option<&str>, output: Output) -> Result<Offline, CommandError> {
    let offline = Offline::load(offline::find(dir, argument)?)?;
    if offline.missing > 0 {
        output.note(&format!(
            "note: the last {} blocks are ignored because their contributions are not stored in this folder",
            offline.missing
        ));
    }
    Ok(offline)
}

/// Like [`load`], for a command that runs the model.
pub(crate) fn load_built_in(
    dir: &Path,
    argument: Option<&str>,
    output: Output,
) -> Result<Offline, CommandError> {
    let offline = load(dir, argument, output)?;
    if offline.charter.manifest.model.is_external() {
        let reason = "only its training script can run this session's model; `driftless export` writes its parameters. \
             After `python -m driftless finetune`, load the saved folder with transformers";
        return Err(CommandError::Failed(reason.into()));
    }
    Ok(offline)
}

/// Batch size for inference with tabular models.
pub(crate) const ROWS: usize = 256;

/// A predictor for the latest model of a session that has a table schema.
pub(crate) fn predictor(
    offline: &Offline,
    threads: Option<usize>,
    output: Output,
) -> Result<Predictor, CommandError> {
    let manifest = &offline.charter.manifest;
    let schema = manifest.data.schema().ok_or_else(no_schema)?;
    if schema.balanced && schema.outputs() > 1 {
        output.note(&format!("warning: {OVERSAMPLED}"));
    }
    Ok(Predictor::new(
        evaluator(offline, &offline.state, threads, ROWS)?,
        schema,
        manifest.class_shares.clone(),
    ))
}

/// What `balanced` in a schema means for the predictions.
pub(crate) const OVERSAMPLED: &str = "this session oversamples rare classes, so their probabilities are too high, and must not be read as risks";

/// The model's metrics on the validation set.
pub(crate) fn held_out(data: &Data, predictor: &mut Predictor) -> Option<(Quality, Uncertainty)> {
    let Data::Rows(table) = data else { return None };
    let rows = table.training_rows() as usize..table.labels().len();
    let (labels, mut predicted) = (&table.labels()[rows.clone()], Vec::new());
    for first in rows.clone().step_by(ROWS) {
        predicted.extend(predictor.predict(&table.rows(first..rows.end.min(first + ROWS)).features).ok()?);
    }
    let quality = predictor.quality(&predicted, labels);
    let uncertainty = Uncertainty::of(predictor, &predicted, labels, &quality);
    Some((quality, uncertainty))
}
