//! Tabular data with a schema: recognizes table files, chooses their model and loads their rows for the
//! engine.

mod defaults;
mod exact;
mod pooled;

use std::path::PathBuf;

use driftless_compute::{Data, DataError, RowShape, Split, Table};
use driftless_datasets::{Dialect, Encoded, Reading, Repeats, Scaling, is_idx, looks_like_table};
use driftless_protocol::agreed::manifest::{Kind, Optimizer, Preset, Scale, Schema, Target, Training};
use driftless_protocol::method::Method;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::model::{DenseShape, MlpShape, Model, ModelError};

pub use defaults::{Privacy, TableRequest, update_clip};
pub use exact::exact_preset;

/// Default number of hidden units.
const HIDDEN: u32 = 32;
/// File extensions of tables.
const EXTENSIONS: [&str; 11] =
    ["csv", "tsv", "tab", "xlsx", "xlsm", "xls", "xlsb", "ods", "parquet", "svm", "libsvm"];

/// A tabular model as named on the command line; missing sizes come from the table.
#[derive(Debug, Clone, PartialEq)]
pub enum Wanted {
    /// An MLP with this many hidden units.
    Mlp(u32),
    /// A linear model.
    Linear,
    /// A model with all sizes given.
    Whole(Model),
}

impl Wanted {
    /// Parses a model name; `None` if it is not a tabular model.
    pub fn named(name: &str) -> Option<Result<Wanted, ModelError>> {
        let (family, sizes) = name.split_once(':').unwrap_or((name, ""));
        match (family, sizes) {
            ("mlp", "") => Some(Ok(Wanted::Mlp(HIDDEN))),
            ("linear" | "logistic", "") => Some(Ok(Wanted::Linear)),
            ("mlp", hidden) if let Ok(hidden @ 1..) = hidden.parse() => Some(Ok(Wanted::Mlp(hidden))),
            ("mlp" | "linear" | "logistic" | "cnn", _) => Some(Model::named(name).map(Wanted::Whole)),
            _ => None,
        }
    }

    /// The number of outputs, if given; 1 for regression.
    pub fn outputs(&self) -> Option<usize> {
        match self {
            Wanted::Whole(model) => model.row().map(|(_, outputs)| outputs as usize),
            Wanted::Mlp(_) | Wanted::Linear => None,
        }
    }

    /// How inputs are scaled: uniformly for images, and centred only if the model has a bias.
    pub fn scaling(&self) -> Scaling {
        match self {
            Wanted::Whole(Model::Cnn(_)) => Scaling::Alike,
            Wanted::Whole(Model::Logistic(_)) => Scaling::Largest,
            _ => Scaling::Standard,
        }
    }

    /// The model for a table.
    pub fn for_table(&self, schema: &Schema) -> Result<Model, String> {
        let (inputs, outputs) = (schema.inputs() as u32, schema.outputs() as u32);
        match *self {
            Wanted::Mlp(hidden) if outputs > 1 => {
                Ok(Model::Mlp(MlpShape { inputs, hidden, layers: 1, classes: outputs }))
            }
            Wanted::Mlp(hidden) => Ok(Model::Dense(DenseShape { inputs, hidden, layers: 1, outputs })),
            Wanted::Linear => Ok(Model::Dense(DenseShape { inputs, hidden: 0, layers: 0, outputs })),
            Wanted::Whole(model) => match model.row() {
                Some(sizes) if sizes == (inputs, outputs) => Ok(model),
                _ => Err(format!(
                    "the table has {inputs} inputs and {outputs} outputs, which does not match the model's \
                     sizes; omit the sizes, as in --model mlp or --model linear"
                )),
            },
        }
    }
}

/// Whether the files are tables with a schema, judging by the model, or else by their names and content. IDX images
/// have no schema.
pub fn are_described(paths: &[PathBuf], model: Option<&str>) -> bool {
    let Some(first) = paths.first() else { return false };
    let is_table = match model {
        Some(name) => Wanted::named(name).is_some(),
        None => {
            let name = first.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
            let name = name.strip_suffix(".gz").unwrap_or(&name);
            EXTENSIONS.iter().any(|extension| name.ends_with(&format!(".{extension}")))
                || looks_like_table(first)
        }
    };
    is_table && !paths.iter().any(|path| is_idx(path))
}

/// Reads and splits the rows of table files.
pub fn open(
    paths: &[PathBuf],
    schema: &Schema,
    reading: &Reading,
    seed: [u8; 32],
    repeats: Repeats,
) -> Result<Data, DataError> {
    let rows = driftless_datasets::read(paths, schema, reading)
        .map_err(|error| DataError::Other(Box::new(error)))?;
    Ok(split(rows, paths, (schema, reading.dialect), seed, repeats)?.into())
}

/// Splits the `rows` that were read from these files.
pub fn split(
    rows: Encoded,
    paths: &[PathBuf],
    (schema, dialect): (&Schema, Dialect),
    seed: [u8; 32],
    repeats: Repeats,
) -> Result<Table, DataError> {
    let path = paths.first().cloned().unwrap_or_default();
    let table = if dialect == Dialect::Rules5 {
        let shape = RowShape { inputs: schema.inputs(), classes: schema.outputs() };
        Table::of_rows(rows.features(0..rows.labels.len()), rows.labels, shape, Split::Shuffled, seed)
            .map_err(|error| DataError::Table { path, error })?
    } else {
        driftless_datasets::split(rows, &path, (schema, dialect), seed, repeats)
            .map_err(|error| DataError::Other(Box::new(error)))?
    };
    Ok(if schema.balanced { table.balanced() } else { table })
}

/// Adapts a preset to sites with their own rows, of which the creator has `rows`, and to its record-level `epsilon`.
///
/// AdamW scales each site's gradient by that site's own history, so the mean of the updates vanishes elsewhere than the gradient
/// of the pooled rows. Plain SGD with a learning rate that ends near zero has no such bias.
#[must_use]
pub(crate) fn for_sites(preset: Preset, rows: u64, epsilon: Option<f64>) -> Preset {
    let (Method::StreamingDiLoCo(method), Some((inputs, outputs))) = (&preset.method, preset.model.row())
    else {
        return preset;
    };
    let steps = preset.training.budget_tokens as f32 / preset.training.batch as f32;
    // Outer momentum lengthens the steps.
    let gain = method.eta / (1.0 - method.mu);
    let usual = 0.05 / gain.sqrt() * (32.0 / inputs as f32).sqrt().min(1.0);
    let (learning_rate, weight_decay, clip) = match epsilon {
        // The noise in the parameters grows with the sum of the learning rates, and so does the fit. Each class
        // gets only a part of a clipped gradient.
        Some(epsilon) => {
            let sum = 12.0 * (rows as f32 * epsilon as f32 * (outputs.max(2) / 2) as f32).sqrt();
            ((sum / (gain * steps)).min(0.1 / gain.sqrt()), 0.0, 1e6)
        }
        // An L2 penalty like that of scikit-learn's logistic regression, and a stronger one for hidden layers.
        None => (usual, (if preset.model.layers() == 1 { 1.0 } else { 4.0 } / rows as f32).min(0.03), 5.0),
    };
    let training = Training {
        optimizer: Optimizer::Sgd,
        learning_rate,
        weight_decay,
        clip,
        final_share: 0.02,
        ..preset.training
    };
    Preset { training, ..preset }
}

/// Adapts the result of [`for_sites`] to sessions under rules 7 without noise.
///
/// Its steps are too short for a linear model to converge, and for a network to learn from bins. A network can also fit noise with
/// bins, so it needs a stronger penalty. That of a linear model is for the rows of all `sites`.
#[must_use]
pub(crate) fn with_longer_steps(mut preset: Preset, schema: &Schema, sites: u16) -> Preset {
    let is_linear = preset.model.layers() == 1;
    if is_linear || schema.has_bins() {
        preset.training.learning_rate *= 5.0;
    }
    if is_linear {
        preset.training.weight_decay /= f32::from(sites.max(1));
    } else if schema.has_bins() {
        preset.training.weight_decay = (5.0 * preset.training.weight_decay).min(0.03);
    }
    preset
}

/// The clipping norm of DP-SGD on a table: the length of a linear model's gradient for a typical row that it gets all wrong.
///
/// A shorter one clips the rows of a rare class and no others, which makes its predicted probability too low. With more than two
/// classes all rows are clipped more alike, and the noise of that norm would cost much accuracy, so it is halved.
#[must_use]
pub fn record_clip(schema: &Schema) -> f64 {
    let square = |kind: &Kind| kind.inputs().min(1) as f64 + kind.ramps().count() as f64 / 2.0;
    let row = 1.0 + schema.columns.iter().map(|column| square(&column.holds)).sum::<f64>();
    let error = match schema.outputs() {
        1 => 4.0,
        2 => 2.0,
        _ => 0.5,
    };
    (10.0 * (error * row).sqrt()).round() / 10.0
}

/// The codec of a small model between sites, whose updates are hardly longer than their signatures.
#[must_use]
pub(crate) fn site_codec(model: &Model) -> Option<Codec> {
    (model.parameters() <= 4096).then_some(Codec::F32)
}

/// The schema as lines of text. A centre and a scale are not the mean and the standard deviation, since they leave out outliers.
pub fn lines(schema: &Schema) -> Vec<String> {
    let width = schema.columns.iter().map(|column| column.name.chars().count()).max().unwrap_or(0);
    let width = width.max(schema.label.name.chars().count());
    let line = |name: &str, holds: String| format!("  {name:width$}  {holds}");
    let columns = schema.columns.iter().map(|column| {
        let holds = match &column.holds {
            Kind::Number(_) | Kind::Date(_) | Kind::Binned(_) => {
                let (kind, scale) =
                    (&column.holds, column.holds.scale().unwrap_or(Scale { middle: 0.0, spread: 1.0 }));
                let bins =
                    if kind.inputs() > 1 { format!(", {} bins", kind.inputs() - 1) } else { String::new() };
                let day = driftless_datasets::Cell::Date(f64::from(scale.middle)).to_text();
                match kind.is_date() {
                    true => format!("date, centre {day}, scale {} days{bins}", scale.spread),
                    false => format!("numeric, centre {}, scale {}{bins}", scale.middle, scale.spread),
                }
            }
            Kind::Category(words) => words.join(", "),
            Kind::Group => "group: its rows are validated together; not an input".into(),
            Kind::Ignored => "not an input".into(),
            Kind::Time(scale) => format!("follow-up time, centre {}, scale {}", scale.middle, scale.spread),
        };
        line(&column.name, holds)
    });
    let learned = match &schema.label.holds {
        Target::Classes(names) => format!("label, classes: {}", names.join(", ")),
        Target::Value(scale) => {
            format!("label, numeric, centre {}, scale {}", scale.middle, scale.spread)
        }
    };
    let learned = line(&schema.label.name, learned);
    columns.chain([learned]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_of_tables_are_named_with_their_sizes_or_without() {
        let named = |name: &str| Wanted::named(name).map(|wanted| wanted.unwrap());
        assert_eq!(named("mlp"), Some(Wanted::Mlp(32)));
        assert_eq!(named("mlp:8"), Some(Wanted::Mlp(8)));
        assert_eq!(named("linear"), named("logistic"));
        assert_eq!(named("mlp:3-8-2"), Some(Wanted::Whole(Model::named("mlp:3-8-2").unwrap())));
        assert_eq!(named("mlp:3-8-1").unwrap().outputs(), Some(1));
        assert_eq!(named("gpt:tiny"), None);
        assert!(Wanted::named("mlp:3-8").unwrap().is_err());
    }

    #[test]
    fn tables_are_known_by_their_names_unless_a_model_is_typed() {
        let described = |name: &str, model| are_described(&[PathBuf::from(name)], model);
        assert!(described("a.CSV", None) && described("a.csv.gz", None) && described("a.txt", Some("mlp")));
        assert!(!described("a.txt", None) && !described("a.csv", Some("gpt:tiny")));
    }
}
