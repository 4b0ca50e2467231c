//! Exports a tabular model: ONNX for inference, safetensors and JSON for further training, and a model card.

use driftless_compute::Data;
use driftless_datasets::{LIMIT, Layer, MIN_RECORDS, Reading, input_limit, onnx, output_name};
use driftless_protocol::agreed::manifest::Schema;
use serde_json::{Value, json};

use super::model_card::{self, CARD};
use super::pooled::Pooled;
use super::{Options, coefficients};
use crate::cli::commands::eval::held_out;
use crate::creation::tables;
use crate::error::{CommandError, no_privacy};
use crate::inference::table::{OVERSAMPLED, TERMS, TrainedTable, WEIGHTS};
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_regression::Fit;
use driftless_runtime::engine::quality::Quality;
use driftless_runtime::engine::shape_of;
use driftless_runtime::engine::table::{TableReader, TableSettings};
use driftless_runtime::engine::uncertainty::Uncertainty;
use driftless_runtime::offline::Offline;
use driftless_runtime::privacy::small_counts::{SmallCounts, rounded};
use driftless_runtime::privacy::{Disclosure, Ledger, Requirements, SiteRules};

const MODEL: &str = "model.onnx";

/// Writes the folder.
pub(super) fn run(offline: &Offline, options: &Options, output: Output) -> Result<(), CommandError> {
    let model = TrainedTable::of(offline)?;
    let (mut predictor, fit) = (model.predictor(None, output)?, model.fit.as_ref());
    let (out, schema, layers) = (&options.out, predictor.schema().clone(), predictor.layers());
    let (session, height) = (offline.charter.session, offline.state.control.height);
    let digest = offline.state.digest();
    // The training data may not be available on this machine.
    let reader =
        TableReader::of(&offline.charter.manifest, &offline.folder).ok().flatten().filter(|_| fit.is_none());
    let rows = offline.texts().ok().zip(reader).and_then(|(files, reader)| {
        let Data::Rows(table) = reader.open(&files).ok()? else { return None };
        let is_shown = !offline.charter.manifest.data.is_private() || table.validation_records(table.validation_rows() as usize) >= MIN_RECORDS;
        if !is_shown {
            output.note(&format!("note: this site validates on fewer than {MIN_RECORDS} records, so its metrics are left out of the export"));
        }
        is_shown.then_some(Data::Rows(table))
    });
    // Validation metrics get no noise. A ledger that cannot be read counts as a budget.
    let has_budget = !matches!(Ledger::open(&offline.folder), Ok(None));
    if has_budget {
        output.note(
            "note: this site has a privacy budget, so its validation metrics are left out of the export",
        );
    }
    let requirements = Requirements::read(&offline.folder)
        .and_then(|stored| Ok(SiteRules::of(&offline.folder)?.tighten(stored)));
    let is_withheld = requirements.map_err(no_privacy)?.withhold.contains(&Disclosure::Metrics);
    if is_withheld {
        output.note("note: this site withholds its validation metrics, so they are left out of the export");
    }
    let measured =
        rows.filter(|_| !has_budget && !is_withheld).and_then(|rows| held_out(&rows, &mut predictor));
    let (quality, lines) = measured.map(|measured| shown_metrics(offline, measured)).unzip();
    let class_shares = offline.charter.manifest.class_shares.clone();
    let folder = super::stage(offline, options)?;
    let put = |name: &str, bytes: &[u8]| {
        std::fs::write(folder.staging().join(name), bytes).map_err(files::failed(&out.join(name)))
    };
    let about =
        [("session", session.to_string()), ("height", height.to_string()), ("digest", digest.to_string())];
    let reading = model.reading(&TableSettings::read(&offline.folder)?);
    put(MODEL, &onnx(&schema, &reading, &layers, class_shares.as_deref(), &about))?;
    let weights = driftless_presets::export::weights(&shape_of(&model.model), &model.parameters);
    put(WEIGHTS, &weights.map_err(|error| CommandError::Failed(error.to_string()))?)?;
    let (pooled, equations) = (Pooled::read(offline), coefficients::equations(&schema, &layers));
    let terms = json!({
        "session": session, "height": height, "digest": digest,
        "model": model.model, "schema": model.schema, "held_out": quality, "class_shares": class_shares,
        "pooled": pooled, "coefficients": equations, "fit": fit, "exact": reading.is_exact,
        "dialect": reading.dialect,
    });
    put(TERMS, format!("{terms:#}\n").as_bytes())?;
    let facts = match fit {
        Some(fit) => format!("| Model | {} |\n", model_card::plain(&fit.title(&model.schema))),
        None => format!(
            "| Model | {} |\n| Parameters | {} |\n",
            model_type(&schema, &layers),
            model.model.parameters()
        ),
    };
    let sections = [
        Some(model_card::opening(offline, &facts, fit.map(|fit| fit.rows))?),
        Some(columns(&model.schema, &reading)),
        pooled.map(|pooled| pooled.section(height, &schema.label.name, &schema.label.holds)),
        lines.map(|lines| own_metrics(offline, &lines)),
        fit.map(estimates).or(equations.map(|equations| coefficients::section(&schema, &equations))),
        Some(usage(offline, &schema)),
        options.credits.then(|| model_card::credits(offline)),
    ];
    put(CARD, sections.into_iter().flatten().collect::<String>().as_bytes())?;
    files::commit(folder, out, output)?;
    let object =
        json!({ "event": "exported", "out": out.to_string_lossy(), "height": height, "digest": digest });
    output.result(&object, || {
        format!(
            "wrote {} (height {height}, state {}): {MODEL} takes the table's raw columns as inputs, and \
             {CARD} is the model card",
            out.display(),
            digest.short()
        )
    });
    Ok(())
}

/// The metrics as JSON, and as lines of the model card.
fn shown_metrics(offline: &Offline, (quality, uncertainty): (Quality, Uncertainty)) -> (Value, Vec<String>) {
    let Some(figures) = reduced_metrics(&quality).filter(|_| offline.charter.manifest.data.is_private())
    else {
        return (json!(quality), [quality.lines(), uncertainty.lines()].concat());
    };
    let (mut object, mut lines) = (json!({ "classes": [], "confusion": [] }), Vec::new());
    for (name, value) in figures {
        object[name] = json!(value);
        lines.extend(value.map(|value| format!("{name} {value:.2}")));
    }
    lines
        .push(format!("The other metrics are left out, because they would show counts below {MIN_RECORDS}."));
    (object, lines)
}

/// The figures that may be shown in place of all metrics, if those would tell how a few rows were classified.
fn reduced_metrics(quality: &Quality) -> Option<[(&'static str, Option<f64>); 3]> {
    let Quality::Classes(found) = quality else { return None };
    let small = SmallCounts::of(&found.confusion)?;
    Some([
        ("accuracy", Some(rounded(found.accuracy))),
        ("balanced_accuracy", small.class_mean(Some(found.balanced_accuracy))),
        ("auc", small.class_mean(found.auc)),
    ])
}

/// The card's section for an exact fit.
fn estimates(fit: &Fit) -> String {
    let table = fit.table();
    // Only the terms have the user's text.
    let line = |row: &Vec<String>| format!("| {} | {} |\n", model_card::plain(&row[0]), row[1..].join(" | "));
    let (rule, rows) = ("|---".repeat(table[0].len()), String::from_iter(table[1..].iter().map(line)));
    let notes = model_card::plain(&fit.notes().join(" "));
    format!(
        "\n## Coefficients\n\n{}{rule}|\n{rows}\n{notes} Coefficients are in the columns' own units, and dates count in days since 1970.\n",
        line(&table[0])
    )
}

fn model_type(schema: &Schema, layers: &[Layer]) -> String {
    let task = if schema.outputs() == 1 { "regression" } else { "classification" };
    match (layers, schema.outputs()) {
        ([_], 1) => "linear regression".into(),
        ([_], 2) => "logistic regression".into(),
        ([_], _) => "multinomial logistic regression".into(),
        ([Layer::Dense { bias, .. }, ..], _) => {
            format!(
                "multilayer perceptron for {task}, with {} x {} hidden ReLU units",
                layers.len() / 2,
                bias.len()
            )
        }
        _ => format!("convolutional network for {task}"),
    }
}

/// The manifest does not say where a schema's numbers are from, so they are never called means.
fn columns(schema: &Schema, reading: &Reading) -> String {
    let limit = input_limit(schema, reading.dialect, reading.is_exact);
    let further = if limit < LIMIT { ", or to its outermost bins if those reach further" } else { "" };
    let limit = if reading.is_exact { String::new() } else { format!(", and limited to ±{limit}{further}") };
    format!(
        "\n## Columns\n\n```\n{}\n```\n\nA numeric input is standardized as (value - centre) / scale{limit}. These \
         constants do not describe the cohort: they may be rounded, from one site, set by hand, or quantiles with noise.\n",
        tables::lines(schema).join("\n")
    )
}

fn own_metrics(offline: &Offline, lines: &[String]) -> String {
    let whose = if offline.charter.manifest.data.is_private() { "the exporting site's" } else { "the" };
    format!("\n## Metrics on {whose} validation set\n\n```\n{}\n```\n", lines.join("\n"))
}

/// How to run the model and to read its outputs.
fn usage(offline: &Offline, schema: &Schema) -> String {
    let (manifest, mut text) = (&offline.charter.manifest, "\n## Use\n".to_owned());
    if schema.balanced && schema.outputs() > 1 {
        text.push_str(&format!("\n**Warning:** {OVERSAMPLED}.\n"));
    }
    if let Some(shares) = &manifest.class_shares {
        text.push_str(&format!(
            "\nThe predicted class is the one whose probability is highest relative to its frequency, which is {shares:?}.\n"
        ));
    }
    let [class, probabilities, value] =
        ["class", "probabilities", "value"].map(|name| output_name(schema, name));
    let percentages = if manifest.features().normalized_cells { " 25% is 0.25." } else { "" };
    text.push_str(&format!(
        "\n`model.onnx` has one input per input column, of shape (rows, 1). Numbers and dates (days \
         since 1970) are float32, with NaN for a missing value.{percentages} Categories are strings in any letter case, and empty if missing. The \
         outputs are `{class}` and `{probabilities}` for classification, or `{value}` for regression.\n\nThe model reflects \
         only its training data. Its predictions are not medical advice.\n",
    ));
    text
}
