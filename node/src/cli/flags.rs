//! The flags that several commands share. These structs have no doc comment, because clap would make it the description of
//! their commands.

use std::path::PathBuf;
use std::time::Duration;

use crate::error::{CommandError, no_privacy};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use driftless_compute::huggingface::Quantization;
use driftless_datasets::SchemaOptions;
use driftless_datasets::TextEncoding;
use driftless_protocol::agreed::manifest::{Gaps, Manifest};

use crate::creation::source::pretrained::Pretrained;
use crate::creation::validation::Validation;
use crate::daemon::saved;
use crate::daemon::settings::{ConfigError, Settings};
use driftless_runtime::engine::table::TableSettings;
use driftless_runtime::engine::thread::slow_down;
use driftless_runtime::privacy::stated::Stated;
use driftless_runtime::privacy::{Budget, DEFAULT_DELTA, Ledger, Terms, Unit};
use driftless_runtime::store::{Folder, SessionFolder};

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct NodeFlags {
    #[command(flatten)]
    pub remembered: Settings,
    /// Do not ask a home router to forward this peer's ports (UPnP, PCP or NAT-PMP).
    #[arg(help_heading = "Network", long)]
    pub no_upnp: bool,
    /// Undo --no-upnp, which is remembered.
    #[arg(help_heading = "Network", long, conflicts_with = "no_upnp")]
    pub upnp: bool,
    /// Write the losses and the speed into this folder, as event files for TensorBoard. The session remembers it.
    #[arg(help_heading = "Compute and storage", long, value_name = "DIR")]
    pub tensorboard: Option<PathBuf>,
    /// Minimum duration of a step in microseconds, to simulate a slow machine.
    #[arg(long, hide = true, default_value_t = 0)]
    pub least_step: u64,
    /// Refused, in favour of `driftless set`.
    #[arg(long, hide = true, value_name = "BYTES")]
    pub monthly: Option<String>,
    /// Refused, in favour of `driftless set`.
    #[arg(long, hide = true, value_name = "FROM-TO")]
    pub hours: Option<String>,
}

impl NodeFlags {
    /// The settings of the node that this command starts. Fails for those that only `set` has.
    pub(super) fn settings(&self) -> Result<Settings, ConfigError> {
        let upnp = (self.upnp || self.no_upnp).then_some(self.upnp);
        match (&self.monthly, &self.hours) {
            (Some(_), _) => Err(ConfigError::NotYet("--monthly")),
            (_, Some(_)) => Err(ConfigError::NotYet("--hours")),
            _ => Ok(Settings { upnp, ..self.remembered.clone() }),
        }
    }

    /// Stores `--tensorboard` with a session.
    pub(super) fn keep_tensorboard(&self, session: &SessionFolder) -> Result<(), CommandError> {
        self.tensorboard.iter().try_for_each(|dir| saved::keep_tensorboard(session, dir))
    }

    /// Applies `--least-step` to this process.
    pub(super) fn slow_down(&self) {
        slow_down(Duration::from_micros(self.least_step));
    }
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct PrivacyFlags {
    /// Enable differential privacy with this total budget (epsilon). This site stops contributing
    /// before the budget is exceeded. It needs a session with --private.
    #[arg(help_heading = "Differential privacy", long, value_name = "EPSILON")]
    pub privacy_budget: Option<f64>,
    /// Noise multiplier: the standard deviation of the noise divided by the clipping norm. More noise allows
    /// more updates within the budget, or with --privacy-unit record larger batches.
    #[arg(
        help_heading = "Differential privacy",
        long,
        value_name = "MULTIPLIER",
        requires = "privacy_budget",
        default_value_t = 4.0
    )]
    pub privacy_noise: f64,
    /// L2 clipping norm of each update, or with --privacy-unit record of each record's gradient [default: 1, or for a
    /// record one that follows from the number of columns].
    #[arg(help_heading = "Differential privacy", long, value_name = "NORM", requires = "privacy_budget")]
    pub privacy_clip: Option<f64>,
    /// The delta of the budget. It must be below one over the number of records [default: 1e-5, or less from 100,000 rows on].
    #[arg(help_heading = "Differential privacy", long, value_name = "DELTA", requires = "privacy_budget")]
    pub privacy_delta: Option<f64>,
    /// What the privacy budget protects [default: record, or that of a stored budget].
    #[arg(
        help_heading = "Differential privacy",
        long,
        value_enum,
        value_name = "UNIT",
        requires = "privacy_budget"
    )]
    pub privacy_unit: Option<Unit>,
    /// Send without noise, although this data folder has stated a privacy budget before.
    #[arg(help_heading = "Differential privacy", long, conflicts_with = "privacy_budget")]
    pub no_privacy_budget: bool,
}

impl PrivacyFlags {
    /// Refuses a session that drops a budget of its data folder, unless the user has asked for that. See [`Stated::check`].
    pub(super) fn check_stated(
        &self,
        folder: &Folder,
        manifest: &Manifest,
        data: &[PathBuf],
    ) -> Result<(), CommandError> {
        let check = || Stated::read(folder)?.check(&folder.session(manifest.id()), manifest, data);
        if self.no_privacy_budget { Ok(()) } else { check().map_err(no_privacy) }
    }

    /// Refuses a budget for a dataset that every peer has.
    pub(super) fn check_private(&self, manifest: &Manifest) -> Result<(), CommandError> {
        if self.privacy_budget.is_none() || manifest.data.is_private() {
            return Ok(());
        }
        Err(CommandError::Usage("--privacy-budget needs a session with --private. In this one every peer has the dataset, so noise would protect nothing".into()))
    }

    /// The privacy budget, if differential privacy is enabled. One of the `folders` may hold it already, and then it keeps its unit
    /// and its delta. Otherwise the delta suits the rows of the `table`.
    pub(super) fn budget(
        &self,
        folders: impl IntoIterator<Item = SessionFolder>,
        table: (&[PathBuf], &TableSettings),
    ) -> Option<Budget> {
        let budget = self.privacy_budget?;
        // A ledger that cannot be read is reported when the budget is stored.
        let stored = folders.into_iter().find_map(|folder| {
            // That of a refused join binds nobody.
            Ledger::open(&folder)
                .ok()?
                .filter(|ledger| folder.exists() || ledger.released() > 0)
                .map(|ledger| ledger.budget())
        });
        let PrivacyFlags { privacy_noise: noise, privacy_clip: clip, privacy_unit, .. } = *self;
        let unit = privacy_unit.or(stored.map(|stored| stored.unit)).unwrap_or(Unit::Record);
        let usual = || if unit == Unit::Record { table.1.default_delta(table.0) } else { DEFAULT_DELTA };
        let delta = self.privacy_delta.or(stored.map(|stored| stored.terms.delta)).unwrap_or_else(usual);
        let terms = Terms { noise, clip: clip.unwrap_or(1.0), budget, delta };
        Some(Budget { is_clip_open: clip.is_none(), ..Budget::new(terms, unit) })
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TableFileFlags {
    /// The sheet to read from each workbook [default: the first visible one that holds a table].
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    sheet: Option<String>,
    /// What to do with rows of these files that have missing values [default: the session's setting; in a summary, fill].
    #[arg(help_heading = "Tables", long = "missing", alias = "gaps", value_enum, value_name = "ACTION")]
    missing: Option<GapsName>,
    /// Give a column of these files the name that it has in the session. This may be repeated.
    #[arg(help_heading = "Tables", long, value_name = "OWN=NAME", value_parser = renaming)]
    rename: Vec<(String, String)>,
    /// Read a value of a column as the one that the session has for it, or as missing if VALUE is empty. This may be repeated.
    #[arg(help_heading = "Tables", long, value_name = "COLUMN:OWN=VALUE", value_parser = mapping)]
    map: Vec<[String; 3]>,
    /// The encoding of text files that have no byte order mark, such as windows-1252 [default: utf-8].
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    pub encoding: Option<TextEncoding>,
    /// Use numbers as they are, even if they look like another unit or like a code for missing values.
    #[arg(help_heading = "Tables", long)]
    pub accept_values: bool,
}

/// Parses `--map`.
pub(super) fn mapping(text: &str) -> Result<[String; 3], &'static str> {
    let parts = text.split_once(':').and_then(|(column, values)| Some((column, values.rsplit_once('=')?)));
    parts
        .map(|(column, (own, value))| [column, own, value].map(|part| part.trim().to_owned()))
        .filter(|[column, own, _]| !column.is_empty() && !own.is_empty())
        .ok_or("give the column, your value and the session's, as in sex:M=male")
}

// The flags of survival data, for `new` and `summarize`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SurvivalFlags {
    /// The column of follow-up times, for a Cox model of a private table. Give none if a table only looks like survival data.
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    pub time: Option<String>,
    /// The column that says whether the event has happened, in place of --label. VALUE is needed unless it is 1, yes, true or dead.
    #[arg(help_heading = "Tables", long, value_name = "NAME[=VALUE]", requires = "time", conflicts_with_all = ["label", "classes"])]
    pub event: Option<String>,
}

impl SurvivalFlags {
    /// Adds the time and the event to the options of a schema.
    pub(crate) fn apply(&self, options: SchemaOptions) -> Result<SchemaOptions, CommandError> {
        if self.time.as_ref().is_some_and(|time| time != SchemaOptions::NONE) != self.event.is_some() {
            return Err(CommandError::Usage(
                "--time and --event each need a column, and are given together".into(),
            ));
        }
        let event = self
            .event
            .as_deref()
            .map(|event| event.split_once('=').map_or((event, None), |(name, value)| (name, Some(value))));
        let label = event.map(|(name, _)| name.to_owned()).or(options.label);
        Ok(SchemaOptions {
            label,
            time: self.time.clone(),
            event: event.and_then(|(_, value)| value).map(String::from),
            ..options
        })
    }
}

/// Parses `--rename`.
pub(super) fn renaming(text: &str) -> Result<(String, String), &'static str> {
    let names = text.split_once('=').filter(|(own, name)| !own.is_empty() && !name.is_empty());
    names
        .map(|(own, name)| (own.into(), name.into()))
        .ok_or("give your name and the session's, as in mrn=patient")
}

impl TableFileFlags {
    pub(super) fn settings(&self) -> TableSettings {
        TableSettings {
            sheet: self.sheet.clone(),
            missing: self.missing.map(Into::into),
            renamed: self.rename.iter().cloned().collect(),
            mapped: self.map.clone(),
            encoding: self.encoding,
            accepts_values: self.accept_values,
        }
    }
}

/// What to do with rows that have missing values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum GapsName {
    /// Fail, and report the line number.
    Refuse,
    /// Impute: a missing number becomes the column's mean, and a missing category matches none of the known
    /// ones.
    Fill,
    /// Drop the row.
    Drop,
}

impl From<GapsName> for Gaps {
    fn from(name: GapsName) -> Gaps {
        match name {
            GapsName::Refuse => Gaps::Refused,
            GapsName::Fill => Gaps::Filled,
            GapsName::Drop => Gaps::Dropped,
        }
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ColumnFlag {
    /// The column of --data that holds the texts or the messages of a language model, or two columns that hold a
    /// question and its answer [default: detected from the columns' names].
    #[arg(
        help_heading = "Text datasets",
        id = "column",
        long,
        value_name = "NAME[,NAME]",
        value_delimiter = ',',
        requires = "data"
    )]
    pub names: Vec<String>,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ValidationFlag {
    /// What a language model validates on instead of training: a share such as 5%, a number of records, none, the last tenth
    /// (last), or another file [default: the dataset's validation split; otherwise 10% of the conversations or completions, from
    /// all over the dataset, or the last tenth of a text].
    #[arg(help_heading = "Text datasets", id = "validation", long, value_name = "SIZE|FILE")]
    pub value: Option<Validation>,
}

/// Parses `--base-bits`.
pub(super) fn base_bits() -> impl TypedValueParser<Value = Quantization> {
    PossibleValuesParser::new(["8", "4"])
        .map(|bits| if bits == "8" { Quantization::Int8 } else { Quantization::Nf4 })
}

// The flags of `bench` that `new` has too. Each names its conflict with --model, because clap waives a
// requirement for an argument that conflicts with one that was given.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PretrainedFlags {
    /// Fine-tune a pretrained model instead: a Hugging Face folder, or OWNER/NAME on the Hub.
    #[arg(long, value_name = "DIR", conflicts_with = "model")]
    from: Option<PathBuf>,
    /// Sequence length for the model of --from [default: the model's context length, at most 2048].
    #[arg(long, value_name = "TOKENS", requires = "from", conflicts_with = "model")]
    context: Option<usize>,
    /// Freeze the model of --from and train LoRA adapters of this rank [default rank: 16].
    #[arg(long, value_name = "RANK", requires = "from", conflicts_with = "model", num_args = 0..=1,
        default_missing_value = "16", value_parser = clap::value_parser!(u16).range(1..=1024))]
    lora: Option<u16>,
}

impl PretrainedFlags {
    /// The model of `--from`, if that was given.
    pub(super) fn model(&self) -> Option<Pretrained> {
        let PretrainedFlags { from, context, lora } = self.clone();
        Some(Pretrained { folder: from?, context, lora, ..Pretrained::default() })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::NodeFlags;
    use crate::cli::tree::CommandLine;

    #[test]
    fn an_invalid_proxy_is_not_repeated_in_the_error() {
        let line = ["driftless", "run", "--proxy", "ftp://ann:secret@proxy"];
        let error = CommandLine::try_parse_from(line).unwrap_err().to_string();
        assert!(error.contains("scheme") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn limits_of_the_whole_machine_point_to_set() {
        let refused = |flags: NodeFlags| flags.settings().unwrap_err().to_string();
        assert_eq!(
            refused(NodeFlags { monthly: Some("50GB".into()), ..NodeFlags::default() }),
            "--monthly limits the whole machine; use `driftless set --monthly`"
        );
        assert_eq!(
            refused(NodeFlags { hours: Some("22-7".into()), ..NodeFlags::default() }),
            "--hours limits the whole machine; use `driftless set --hours`"
        );
    }
}
