//! `driftless eval`: computes validation metrics of a session's latest model.

mod table;

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::{Corpus, Data, evaluate};
use driftless_protocol::agreed::state::State;
use serde_json::json;

use super::{EarlierFlags, StateArgument};
use crate::cli::flags::{ColumnFlag, TableFileFlags};
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::inference::evaluator;
use crate::inference::require_validation_set;
use crate::inference::table::{ROWS, TrainedTable};
use crate::states::earlier::state_at;
use crate::terminal::output::Output;
use driftless_datasets::preparation::{Dataset, Prepared};
use driftless_datasets::preparation::{Reads, load_tokenizer};
use driftless_runtime::engine::data::data_in;
use driftless_runtime::engine::predictor::Predictor;
use driftless_runtime::engine::quality::Quality;
use driftless_runtime::engine::uncertainty::Uncertainty;
use driftless_runtime::engine::validator::{Measured, train_alone};
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::session::node::NodeError;

/// Compute the validation loss and other metrics of a session's latest model. A site also sees a model that is trained on its
/// own rows alone. For an exact fit, show its estimates.
///
/// With --data, SESSION may also be the folder of a table's export.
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
    /// Also write an HTML report with plots to this file (for an exact fit, or for a table with --data).
    #[arg(long, value_name = "FILE")]
    pub page: Option<PathBuf>,
    /// The sites' files from `summarize`, from which the page of an exact fit describes the cohort.
    #[arg(long, num_args = 1.., value_name = "FILE", requires = "page", conflicts_with = "data")]
    pub summaries: Vec<PathBuf>,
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
    if let Some(model) = TrainedTable::exported(options.state.session.as_deref())? {
        if options.data.is_empty() || options.earlier.choice().is_some() {
            return Err(CommandError::Usage(
                "an export has one state and no rows; give only a table with --data".into(),
            ));
        }
        return table::on_files(&model, options, output);
    }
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
            false => table::on_files(&TrainedTable::of(&offline)?, options, output),
        };
    }
    let manifest = &offline.charter.manifest;
    let model = manifest.data.schema().map(|_| TrainedTable::of(&offline)).transpose()?;
    if let Some(model @ TrainedTable { fit: Some(fit), .. }) = &model {
        return table::estimates(&offline, model, fit, options, output);
    }
    if options.page.is_some() {
        return Err(CommandError::Usage("--page needs --data, unless the session is an exact fit".into()));
    }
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
    let (quality, uncertainty) = match model {
        Some(model) => held_out(&data, &mut model.predictor(options.threads, output)?).unzip(),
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
        let reason = "only its training script can run this session's model; `driftless export` writes its parameters, \
             or a folder for transformers if PyTorch has fine-tuned it";
        return Err(CommandError::Failed(reason.into()));
    }
    Ok(offline)
}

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
