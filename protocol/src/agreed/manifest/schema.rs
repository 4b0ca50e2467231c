//! The schema of tabular data, which all sites share.
//!
//! Each numeric column has one standardization, so that a value means the same at every site. Categories
//! and classes are listed by name.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::check::{is_printable, need};
use super::{DataFile, ManifestError};

/// The columns of a table.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schema {
    /// The prediction target.
    pub label: Label,
    /// How rows with missing values are handled.
    #[serde(default)]
    pub gaps: Gaps,
    /// The feature columns, in the order of the model's inputs. Other columns are ignored.
    pub columns: Vec<Column>,
    /// Whether rare classes are oversampled so that all classes count equally.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balanced: bool,
}

/// One column.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Column {
    /// Its name in the header.
    pub name: String,
    /// The type of its values.
    pub holds: Kind,
}

/// The type of a feature column.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Kind {
    /// Numbers: one input.
    Number(Scale),
    /// Dates, in days since 1970: one input.
    Date(Scale),
    /// One of these categories, one-hot encoded.
    Category(Vec<String>),
    /// No input. Rows with the same value, such as those of one patient, are on the same side of the split (rules 6).
    Group,
    /// No input. It records the width of a table without a header (rules 6).
    Ignored,
    /// Numbers or dates: one input as for those, and one for each bin (rules 7).
    Binned(Bins),
    /// No input. The time until the event, which is the label's second class, or until censoring.
    Time(Scale),
}

/// The piecewise-linear encoding of a numeric column.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bins {
    /// As in a [`Scale`].
    pub middle: f32,
    /// As in a [`Scale`].
    pub spread: f32,
    /// In ascending order. Each bin lies between two neighbours.
    pub edges: Vec<f32>,
    /// Whether the values are dates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub date: bool,
}

/// Standardization: a value becomes (value - middle) / spread.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scale {
    /// The centre, usually the mean.
    pub middle: f32,
    /// The scale, usually the standard deviation.
    pub spread: f32,
}

/// The label column.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Label {
    /// Its name in the header.
    pub name: String,
    /// The type of its values.
    pub holds: Target,
}

/// The prediction target.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Target {
    /// Classification into these classes.
    Classes(Vec<String>),
    /// Regression.
    Value(Scale),
}

/// How rows with missing values are handled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Gaps {
    /// They are an error, which names the line.
    #[default]
    Refused,
    /// Imputation: a missing number becomes the column's centre, and a missing category is encoded as
    /// all zeros.
    Filled,
    /// The rows are dropped.
    Dropped,
}

/// Where the rows are.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Rows {
    /// All peers have the same files, and samples are leased.
    Shared {
        /// The files, in the order of the samples.
        files: Vec<DataFile>,
        /// Training rows of all files together.
        samples_per_epoch: u64,
    },
    /// Each site has its own rows, which never leave it.
    #[serde(rename = "houses")]
    Sites(SiteSettings),
    /// Like `Shared`, for one sheet of each workbook (rules 6).
    Sheet {
        /// The sheet's name.
        name: String,
        /// The files, in the order of the samples.
        files: Vec<DataFile>,
        /// Training rows of all files together.
        samples_per_epoch: u64,
    },
}

/// Settings for sites that keep their own rows. Tokens are counted per round: a slot counts the mean of
/// its sites' tokens.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteSettings {
    /// How the sites' updates are weighted.
    pub weight: Weight,
    /// Nothing is counted until this many sites contribute.
    #[serde(default = "one")]
    pub start_with: u16,
}

/// How the sites' updates are weighted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Weight {
    /// All the same.
    Equal,
    /// In proportion to the site's number of training rows.
    Rows {
        /// The cap on the number of rows that count.
        at_most: u32,
    },
}

fn one() -> u16 {
    1
}

impl Schema {
    /// The most columns.
    pub const MAX_COLUMNS: usize = 8192;
    /// The largest number of classes.
    pub const MAX_WORDS: usize = 1024;
    /// The largest number of categories in a column.
    pub const MAX_CATEGORIES: usize = 8192;

    /// The category or class that takes every value that is not listed.
    pub const OTHER: &str = "(other)";

    /// Whether a column needs rules 6.
    pub(super) fn has_columns_without_inputs(&self) -> bool {
        self.columns.iter().any(|column| column.holds.inputs() == 0)
    }

    /// Whether a column has bins, which need rules 7.
    pub fn has_bins(&self) -> bool {
        self.columns.iter().any(|column| matches!(column.holds, Kind::Binned(_)))
    }

    /// The column that tells which rows are of one subject.
    pub fn group_column(&self) -> Option<&Column> {
        self.columns.iter().find(|column| column.holds == Kind::Group)
    }

    /// The column of follow-up times, with their scale.
    pub fn time_column(&self) -> Option<(&Column, Scale)> {
        self.columns.iter().find_map(|column| {
            if let Kind::Time(scale) = column.holds { Some((column, scale)) } else { None }
        })
    }

    /// The number of model inputs per row.
    pub fn inputs(&self) -> usize {
        self.columns.iter().map(|column| column.holds.inputs()).sum()
    }

    /// The number of model outputs per row.
    pub fn outputs(&self) -> usize {
        match &self.label.holds {
            Target::Classes(names) => names.len(),
            Target::Value(_) => 1,
        }
    }

    /// Checks that the schema is valid.
    pub fn check(&self) -> Result<(), ManifestError> {
        let count = self.columns.len();
        let known = (1..=Schema::MAX_COLUMNS).contains(&count);
        need(known, "data.table.schema.columns", count, "1 to 8192 columns")?;
        check_names("data.table.schema.columns", self.columns.iter().map(|column| &column.name))?;
        let apart = self.columns.iter().all(|column| column.name != self.label.name);
        need(
            apart,
            "data.table.schema.label.name",
            &self.label.name,
            "different from the names of the input columns",
        )?;
        check_names("data.table.schema.label.name", std::iter::once(&self.label.name))?;
        for column in &self.columns {
            match &column.holds {
                Kind::Number(scale) | Kind::Date(scale) | Kind::Time(scale) => scale.check()?,
                Kind::Category(words) => {
                    let field = "data.table.schema.columns.category";
                    need(
                        (2..=Schema::MAX_CATEGORIES).contains(&words.len()),
                        field,
                        words.len(),
                        "2 to 8192 names",
                    )?;
                    check_names(field, words.iter())?;
                }
                Kind::Binned(bins) => bins.check()?,
                Kind::Group | Kind::Ignored => {}
            }
        }
        let groups = self.columns.iter().filter(|column| column.holds == Kind::Group).count();
        need(groups <= 1, "the number of group columns in data.table.schema", groups, "at most 1")?;
        let times = self.columns.iter().filter(|column| matches!(column.holds, Kind::Time(_))).count();
        let fits = times <= usize::from(self.outputs() == 2);
        need(
            fits,
            "the number of time columns in data.table.schema",
            times,
            "at most 1, with a label of two classes",
        )?;
        match &self.label.holds {
            Target::Classes(names) => check_words("data.table.schema.label.classes", names),
            Target::Value(scale) => scale.check(),
        }
    }
}

impl Kind {
    /// The number of model inputs that it encodes to.
    pub fn inputs(&self) -> usize {
        match self {
            Kind::Number(_) | Kind::Date(_) => 1,
            Kind::Category(words) => words.len(),
            Kind::Binned(bins) => bins.edges.len(),
            Kind::Group | Kind::Ignored | Kind::Time(_) => 0,
        }
    }

    /// The standardization of numbers or dates.
    pub fn scale(&self) -> Option<Scale> {
        match self {
            Kind::Number(scale) | Kind::Date(scale) => Some(*scale),
            Kind::Binned(bins) => Some(Scale { middle: bins.middle, spread: bins.spread }),
            Kind::Category(_) | Kind::Group | Kind::Ignored | Kind::Time(_) => None,
        }
    }

    /// Whether the values are dates.
    pub fn is_date(&self) -> bool {
        matches!(self, Kind::Date(_) | Kind::Binned(Bins { date: true, .. }))
    }

    /// For each bin, the standardization that takes its edges to -1 and 1, and an offset. Its input is the standardized value,
    /// clamped to that range, plus the offset, which centres it if all bins have equally many rows.
    pub fn ramps(&self) -> impl Iterator<Item = (Scale, f32)> {
        let edges = if let Kind::Binned(bins) = self { &bins.edges[..] } else { &[] };
        edges.windows(2).enumerate().map(|(at, pair)| {
            let spread = (pair[1] - pair[0]) / 2.0;
            (Scale { middle: pair[0] + spread, spread }, (2 * at + 1) as f32 / (edges.len() - 1) as f32 - 1.0)
        })
    }
}

impl Bins {
    fn check(&self) -> Result<(), ManifestError> {
        let (field, edges) = ("data.table.schema.columns.binned.edges", &self.edges);
        need((2..=Schema::MAX_WORDS).contains(&edges.len()), field, edges.len(), "2 to 1024 numbers")?;
        let ascend = edges.windows(2).all(|pair| pair[1] > pair[0] && (pair[1] - pair[0]).is_normal());
        need(ascend, field, format!("{edges:?}"), "finite and ascending")?;
        Scale { middle: self.middle, spread: self.spread }.check()
    }
}

impl Scale {
    fn check(&self) -> Result<(), ManifestError> {
        let sound = self.middle.is_finite() && self.spread.is_finite() && self.spread > 0.0;
        let found = format!("mean {}, standard deviation {}", self.middle, self.spread);
        need(
            sound,
            "a scale in data.table.schema",
            found,
            "finite, with a standard deviation (`spread`) above 0",
        )
    }

    /// Standardizes a value.
    #[inline]
    pub fn apply(&self, value: f32) -> f32 {
        (value - self.middle) / self.spread
    }

    /// The value that a model's output stands for.
    pub fn undo(&self, output: f32) -> f32 {
        output * self.spread + self.middle
    }
}

fn check_words(field: &'static str, words: &[String]) -> Result<(), ManifestError> {
    need((2..=Schema::MAX_WORDS).contains(&words.len()), field, words.len(), "2 to 1024 names")?;
    check_names(field, words.iter())
}

fn check_names<'a>(
    field: &'static str,
    names: impl Iterator<Item = &'a String> + Clone,
) -> Result<(), ManifestError> {
    let odd = names.clone().find(|name| !is_printable(name, 255));
    let found = odd.map_or(String::new(), |name| format!("{name:?}"));
    need(odd.is_none(), field, found, "names of 1 to 255 printable bytes")?;
    let mut sorted: Vec<&String> = names.collect();
    sorted.sort_unstable();
    let twice = sorted.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0]);
    let found = twice.map_or(String::new(), |name| format!("a list with {name:?} twice"));
    need(twice.is_none(), field, found, "a list without duplicate names")
}

#[cfg(test)]
mod tests {
    use super::super::{Data, Manifest, RULES, TABLE_RULES};
    use super::*;
    use crate::agreed::committee::Committee;
    use crate::basics::identity::PeerKey;
    use crate::model::Model;

    fn patients(rows: Rows) -> Manifest {
        let scale = Scale { middle: 60.0, spread: 12.5 };
        let column = |name: &str, holds| Column { name: name.into(), holds };
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let schema = Schema {
            label: Label { name: "readmitted".into(), holds: Target::Classes(words(&["no", "yes"])) },
            gaps: Gaps::Filled,
            columns: vec![
                column("age", Kind::Number(scale)),
                column("admitted", Kind::Date(scale)),
                column("sex", Kind::Category(words(&["F", "M"]))),
            ],
            balanced: false,
        };
        let preset = Manifest::preset_of_rows(Model::named("mlp:4-8-2").unwrap());
        let manifest =
            preset.manifest(Committee::SoleVoter { key: PeerKey([1; 32]) }, Data::Table { schema, rows });
        Manifest { name: "patients".into(), ..manifest }
    }

    fn sites() -> Manifest {
        patients(Rows::Sites(SiteSettings { weight: Weight::Rows { at_most: 300 }, start_with: 3 }))
    }

    #[test]
    fn a_described_table_is_written_and_read() {
        let files =
            vec![DataFile { name: "a.csv".into(), length: 7, root: crate::basics::identity::Hash::of(b"a") }];
        let shared = patients(Rows::Shared { files, samples_per_epoch: 24 });
        for manifest in [sites(), shared] {
            assert_eq!(manifest.rules, TABLE_RULES);
            let text = manifest.to_toml().unwrap();
            assert_eq!(Manifest::from_toml(&text).unwrap(), manifest, "{text}");
        }
    }

    /// Manifests are stored and signed, so a change to these bytes would break every tabular session.
    #[test]
    fn golden_bytes() {
        let schema = |manifest: Manifest| crate::basics::wire::encode(manifest.data.schema().unwrap());
        let mut golden = b"\x0areadmitted\x00\x02\x02no\x03yes\x01\x03".to_vec();
        let scale = [60.0_f32.to_le_bytes(), 12.5_f32.to_le_bytes()].concat();
        golden.extend(
            [&b"\x03age\x00"[..], &scale, b"\x08admitted\x01", &scale, b"\x03sex\x02\x02\x01F\x01M\x00"]
                .concat(),
        );
        assert_eq!(schema(sites()), golden);
    }

    #[test]
    fn what_does_not_fit_is_refused_by_name() {
        let refused = |change: fn(&mut Manifest, &mut Schema)| {
            let mut manifest = sites();
            let Data::Table { mut schema, rows } = manifest.data.clone() else { unreachable!() };
            change(&mut manifest, &mut schema);
            manifest.data = Data::Table { schema, rows };
            manifest.check().unwrap_err().to_string()
        };
        assert!(refused(|manifest, _| manifest.rules = RULES).contains("rules is 4, but it must be 5"));
        assert!(refused(|_, schema| drop(schema.columns.pop())).contains("number of inputs is 4"));
        assert!(
            refused(|_, schema| schema.columns[1].name = "age".into()).contains("without duplicate names")
        );
        assert!(
            refused(|_, schema| schema.label.name = "age".into())
                .contains("different from the names of the input columns")
        );
        assert!(
            refused(|_, schema| schema.columns[0].holds = Kind::Number(Scale { middle: 0.0, spread: 0.0 }))
                .contains("standard deviation")
        );
        assert!(
            refused(|manifest, _| manifest.model = Model::named("gpt:tiny").unwrap())
                .contains("a tabular model")
        );
    }
}
