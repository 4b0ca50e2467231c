//! The flags of `driftless new` for tables and sites. Some may repeat what a manifest file or a parent session already says.

use std::path::PathBuf;

use clap::Args;
use driftless_datasets::{SchemaOptions, TextEncoding, name_key};
use driftless_protocol::agreed::manifest::{Data, Kind, Schema, Target, Weight};

use crate::cli::flags::{GapsName, SurvivalFlags};
use crate::creation::source::schema::{TableOptions, read_toml};
use crate::creation::source::{Scope, Source};
use crate::error::CommandError;
use driftless_runtime::engine::table::TableSettings;

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TableFlags {
    /// Keep the data here; each site brings its own.
    ///
    /// This creates a federated session.
    #[arg(long)]
    pub private: bool,
    /// The column to predict [default: a column called label, target, class, y, diagnosis or outcome,
    /// otherwise the last one if it holds classes].
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    pub label: Option<String>,
    /// Additional classes that occur at other sites but not in this table.
    #[arg(help_heading = "Tables", long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub classes: Vec<String>,
    /// A TOML file that describes the columns, as `driftless schema` writes it [default: inferred from the data].
    #[arg(help_heading = "Tables", long, value_name = "FILE", conflicts_with_all = ["label", "time"])]
    pub schema: Option<PathBuf>,
    /// What to do with rows that have missing values [default: refuse; fill if the table marks them with ?].
    #[arg(help_heading = "Tables", long = "missing", alias = "gaps", value_enum, value_name = "ACTION")]
    pub gaps: Option<GapsName>,
    /// Predict a rare class as soon as its probability exceeds its frequency, so that all classes count equally. The
    /// probabilities do not change.
    #[arg(help_heading = "Tables", long)]
    pub balance: bool,
    /// Columns to leave out.
    #[arg(help_heading = "Tables", long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub ignore: Vec<String>,
    /// Columns that hold categories or codes, even if they look like numbers or identifiers.
    #[arg(help_heading = "Tables", long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub categorical: Vec<String>,
    /// Columns that hold measurements, even if they look like identifiers or codes.
    #[arg(help_heading = "Tables", long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub numeric: Vec<String>,
    /// The column that names each row's subject, such as a patient. All rows of a subject are used either for training or
    /// for validation, and count as one record. Its values stay on this machine. Give none if each row is another subject [default: a
    /// column such as patient_id, if its values repeat].
    #[arg(help_heading = "Tables", long, value_name = "NAME", conflicts_with = "schema")]
    pub group: Option<String>,
    #[command(flatten)]
    pub survival: SurvivalFlags,
    /// With --model linear or --time, the category or class that the others of its column are compared with. This may be repeated [default: the first].
    #[arg(help_heading = "Tables", long, value_name = "COLUMN=VALUE", value_parser = reference)]
    pub reference: Vec<(String, String)>,
    /// Learn to tell this class of the label from all others.
    #[arg(help_heading = "Tables", long, value_name = "CLASS", conflicts_with_all = ["schema", "classes", "event"])]
    pub one_vs_rest: Option<String>,
    /// The sheet to read from each workbook [default: the first visible one that holds a table].
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    pub sheet: Option<String>,
    /// Give a column of this site's private table another name in the session. This may be repeated.
    #[arg(help_heading = "Tables", long, value_name = "OWN=NAME", value_parser = crate::cli::flags::renaming, requires = "private")]
    pub rename: Vec<(String, String)>,
    /// Read a value of this site's table as another one, or as missing if VALUE is empty. This may be repeated.
    #[arg(help_heading = "Tables", long, value_name = "COLUMN:OWN=VALUE", value_parser = crate::cli::flags::mapping)]
    pub map: Vec<[String; 3]>,
    /// The encoding of text files that have no byte order mark, such as windows-1252 [default: utf-8].
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    pub encoding: Option<TextEncoding>,
    /// Use numbers as they are, even if they look like another unit or like a code for missing values.
    #[arg(help_heading = "Tables", long)]
    pub accept_values: bool,
    /// Weight all sites equally instead of by their number of rows.
    #[arg(help_heading = "Sites", long = "equal-weights", alias = "equal", requires = "private")]
    pub equal: bool,
    /// Start training only when this many members or sites have joined, including this one. With private data, every round needs that
    /// many [default: 2 for a private table, and for other private data with an end; otherwise 1].
    #[arg(help_heading = "Sites", long = "min-sites", visible_alias = "min-members", alias = "start-with", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub start_with: Option<u16>,
}

impl TableFlags {
    /// This struct's part of [`SessionFlags::scopes`](super::SessionFlags::scopes).
    #[rustfmt::skip]
    pub(super) fn scopes(&self) -> Vec<(&'static str, bool, Scope)> {
        let TableFlags {
            private: _,
            label, classes, schema, gaps, balance, ignore, categorical, numeric, group, one_vs_rest, sheet, rename, map,
            encoding, accept_values, equal, start_with, survival, reference,
        } = self;
        vec![
            ("--label", label.is_some(), Scope::Schema),
            ("--classes", !classes.is_empty(), Scope::Schema),
            ("--schema", schema.is_some(), Scope::Schema),
            ("--missing", gaps.is_some(), Scope::Schema),
            ("--balance", *balance, Scope::Schema),
            ("--ignore", !ignore.is_empty(), Scope::Schema),
            ("--categorical", !categorical.is_empty(), Scope::Schema),
            ("--numeric", !numeric.is_empty(), Scope::Schema),
            ("--group", group.is_some(), Scope::Schema),
            ("--time", survival.time.is_some(), Scope::Schema),
            ("--event", survival.event.is_some(), Scope::Schema),
            ("--reference", !reference.is_empty(), Scope::NewTable),
            ("--one-vs-rest", one_vs_rest.is_some(), Scope::Schema),
            ("--sheet", sheet.is_some(), Scope::Workbook),
            ("--rename", !rename.is_empty(), Scope::Workbook),
            ("--map", !map.is_empty(), Scope::Workbook),
            ("--encoding", encoding.is_some(), Scope::Encoding),
            ("--accept-values", *accept_values, Scope::Workbook),
            ("--equal-weights", *equal, Scope::Sites),
            ("--min-sites", start_with.is_some(), Scope::Members),
        ]
    }

    pub(super) fn options(&self) -> Result<TableOptions, CommandError> {
        let TableFlags {
            label,
            classes,
            schema,
            gaps,
            balance,
            ignore,
            categorical,
            numeric,
            group,
            one_vs_rest,
            sheet,
            rename,
            map,
            ..
        } = self.clone();
        let choices = self.survival.apply(SchemaOptions {
            label,
            ignored: ignore,
            categorical,
            numeric,
            group,
            one_vs_rest,
            ..SchemaOptions::default()
        })?;
        Ok(TableOptions {
            schema,
            references: self.reference.clone(),
            classes,
            missing: gaps.map(Into::into),
            balance,
            choices,
            files: TableSettings {
                sheet,
                missing: None,
                renamed: rename.into_iter().collect(),
                mapped: map,
                encoding: self.encoding,
                accepts_values: self.accept_values,
            },
        })
    }

    /// Whether the given value of `flag` is the one that `source` has. `None` if the source has no such setting.
    pub(super) fn agrees_with(&self, flag: &str, source: &Source) -> Option<bool> {
        match source {
            Source::Manifest(file) => self.agrees_with_data(flag, &file.data()?, file.has_class_shares()),
            Source::Parent(parent) => {
                self.agrees_with_data(flag, &parent.manifest.data, parent.manifest.class_shares.is_some())
            }
            _ => None,
        }
    }

    fn agrees_with_data(&self, flag: &str, data: &Data, has_class_shares: bool) -> Option<bool> {
        let schema = data.schema()?;
        let classes = match &schema.label.holds {
            Target::Classes(classes) => classes.as_slice(),
            Target::Value(_) => &[],
        };
        let all_are = |names: &[String], is_wanted: fn(&Kind) -> bool| {
            names.iter().all(|name| is_wanted(kind_of(schema, name)))
        };
        Some(match flag {
            "--label" => is_same_name(self.label.as_ref()?, &schema.label.name),
            "--classes" => self.classes.iter().all(|class| classes.contains(class)),
            "--one-vs-rest" => classes.len() == 2 && classes.contains(self.one_vs_rest.as_ref()?),
            "--schema" => read_toml::<Schema>(self.schema.as_ref()?)
                .is_ok_and(|given| given.label == schema.label && given.columns == schema.columns),
            "--missing" => schema.gaps == self.gaps?.into(),
            "--balance" => schema.balanced || has_class_shares,
            "--ignore" => all_are(&self.ignore, |kind| *kind == Kind::Ignored),
            "--categorical" => all_are(&self.categorical, |kind| matches!(kind, Kind::Category(_))),
            "--numeric" => all_are(&self.numeric, |kind| matches!(kind, Kind::Number(_) | Kind::Binned(_))),
            "--group" if self.group.as_deref() == Some(SchemaOptions::NONE) => {
                schema.group_column().is_none()
            }
            "--group" => all_are(self.group.as_slice(), |kind| *kind == Kind::Group),
            "--sheet" => is_same_name(self.sheet.as_ref()?, data.sheet()?),
            "--equal-weights" => data.site_settings()?.weight == Weight::Equal,
            "--min-sites" => data.site_settings()?.start_with == self.start_with?,
            _ => return None,
        })
    }
}

fn reference(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(column, value)| (column.into(), value.into()))
        .ok_or("expected COLUMN=VALUE, such as smoker=never")
}

/// A schema leaves out most of the columns that it ignores.
fn kind_of<'a>(schema: &'a Schema, name: &str) -> &'a Kind {
    let column = schema.columns.iter().find(|column| is_same_name(&column.name, name));
    column.map_or(&Kind::Ignored, |column| &column.holds)
}

fn is_same_name(first: &str, second: &str) -> bool {
    name_key(first) == name_key(second)
}
