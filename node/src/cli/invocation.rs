//! The whole command line of the `driftless` program.
//!
//! Other programs build [`Arguments`] and the structs in it with literals, so those cannot gain fields. Further flags are declared
//! in separate structs, added to their commands here, and handed over in [`ExtraOptions`]. These structs have no doc comment,
//! because clap would make it the command's description.

use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser};
use driftless_compute::huggingface::Quantization;

use crate::cli::Arguments;
use crate::cli::commands::guests::GroupFlag;
use crate::cli::commands::join::JoinFlags;
use crate::cli::commands::members::FormerFlag;
use crate::cli::commands::new::expected::Expected;
use crate::cli::commands::new::external::ExternalArguments;
use crate::cli::commands::new::schema::ColumnFlags;
use crate::cli::commands::plan::InvitationArgument;
use crate::cli::commands::pretrained::{BaseBitsFlag, PretrainedFlags};
use crate::cli::commands::run::ResumeFlags;
use crate::cli::commands::sample::SampleFlags;
use crate::cli::commands::sessions::PauseFlags;
use crate::cli::commands::{BestFlag, ColumnArgument, TableFileFlags};
use crate::cli::terms::TermsArguments;
use crate::daemon::saved::{PrivacyArguments, UnitFlag};
use crate::daemon::settings::{
    self, ConfigError, NetworkArguments, ProxyArguments, ProxySetting, SettingsWithProxy,
};
use crate::engine::table::TableSettings;
use crate::privacy::{Budget, Unit};

/// A parsed command line.
#[derive(Debug)]
pub struct Invocation {
    /// The command, and the options that are public.
    pub arguments: Arguments,
    extra: ExtraOptions,
}

/// The options that [`Arguments`] has no fields for.
#[derive(Debug, Default)]
pub(crate) struct ExtraOptions {
    pub proxy: Option<ProxySetting>,
    pub terms: TermsArguments,
    pub folder_moved: bool,
    pub columns: Vec<String>,
    pub ignore_eos: bool,
    pub expected: Expected,
    pub external: ExternalArguments,
    pub join: JoinFlags,
    pub wait: bool,
    pub offline: bool,
    pub former: bool,
    pub invitation: Option<String>,
    pub session: Option<String>,
    pub group_size: Option<u16>,
    pub table: ColumnFlags,
    pub table_files: TableSettings,
    pub best: bool,
    pub pretrained: PretrainedFlags,
    pub base_bits: Option<Quantization>,
    privacy_unit: Unit,
}

impl Invocation {
    /// Runs the command and returns the process's exit code.
    pub async fn run(self) -> ExitCode {
        crate::cli::run_with(self.arguments, self.extra).await
    }
}

impl ExtraOptions {
    fn add_to(command: Command) -> Command {
        match command.get_name() {
            "new" => {
                let command = ProxyArguments::augment_args(ColumnArgument::augment_args(command));
                let command = ExternalArguments::augment_args(Expected::augment_args(command));
                BaseBitsFlag::augment_args(UnitFlag::augment_args(ColumnFlags::augment_args(command)))
            }
            "join" => {
                let command = JoinFlags::augment_args(ColumnArgument::augment_args(command));
                let command = TermsArguments::augment_args(ProxyArguments::augment_args(command));
                UnitFlag::augment_args(TableFileFlags::augment_args(command))
            }
            "run" | "serve" => ResumeFlags::augment_args(ProxyArguments::augment_args(command)),
            "invite" => GroupFlag::augment_args(command),
            "pause" => PauseFlags::augment_args(command),
            "members" => FormerFlag::augment_args(command),
            "plan" => InvitationArgument::augment_args(BaseBitsFlag::augment_args(
                PretrainedFlags::augment_args(command),
            )),
            "bench" => PretrainedFlags::augment_args(command),
            "eval" => {
                TableFileFlags::augment_args(BestFlag::augment_args(ColumnArgument::augment_args(command)))
            }
            "predict" => TableFileFlags::augment_args(BestFlag::augment_args(command)),
            "export" => BestFlag::augment_args(command),
            "sample" => SampleFlags::augment_args(command),
            _ => command,
        }
    }

    fn of(command: &str, matches: &ArgMatches) -> Result<ExtraOptions, clap::Error> {
        let mut extra = ExtraOptions::default();
        if let "new" | "join" | "eval" = command {
            extra.columns = ColumnArgument::from_arg_matches(matches)?.names;
        }
        if let "new" | "join" | "run" | "serve" = command {
            extra.proxy = ProxyArguments::from_arg_matches(matches)?.proxy;
        }
        if let "new" | "join" = command {
            extra.privacy_unit = UnitFlag::from_arg_matches(matches)?.privacy_unit;
        }
        if let "join" | "eval" | "predict" = command {
            extra.table_files = TableFileFlags::from_arg_matches(matches)?.into();
        }
        if let "eval" | "predict" | "export" = command {
            extra.best = BestFlag::from_arg_matches(matches)?.best;
        }
        if let "plan" | "bench" = command {
            extra.pretrained = PretrainedFlags::from_arg_matches(matches)?;
        }
        if let "new" | "plan" = command {
            extra.base_bits = BaseBitsFlag::from_arg_matches(matches)?.base_bits;
        }
        match command {
            "new" => {
                extra.table = ColumnFlags::from_arg_matches(matches)?;
                extra.external = ExternalArguments::from_arg_matches(matches)?;
                extra.expected = Expected::from_arg_matches(matches)?;
                extra.expected.has_peers = matches.value_source("peers") == Some(ValueSource::CommandLine);
            }
            "join" => {
                extra.terms = TermsArguments::from_arg_matches(matches)?;
                extra.join = JoinFlags::from_arg_matches(matches)?;
            }
            "run" | "serve" => {
                let ResumeFlags { session, folder_moved, wait } = ResumeFlags::from_arg_matches(matches)?;
                (extra.session, extra.folder_moved, extra.wait) = (session, folder_moved, wait);
            }
            "invite" => extra.group_size = GroupFlag::from_arg_matches(matches)?.group_size,
            "pause" => extra.offline = PauseFlags::from_arg_matches(matches)?.offline,
            "members" => extra.former = FormerFlag::from_arg_matches(matches)?.former,
            "plan" => extra.invitation = InvitationArgument::from_arg_matches(matches)?.invitation,
            "sample" => extra.ignore_eos = SampleFlags::from_arg_matches(matches)?.ignore_eos,
            _ => {}
        }
        Ok(extra)
    }

    /// The privacy budget from the command line.
    pub(crate) fn budget(&self, privacy: &PrivacyArguments) -> Option<Budget> {
        privacy.terms().map(|terms| Budget::new(terms, self.privacy_unit))
    }

    /// The settings from the command line.
    pub(crate) fn settings(&self, network: &NetworkArguments) -> Result<SettingsWithProxy, ConfigError> {
        Ok(SettingsWithProxy { settings: settings::typed(network)?, proxy: self.proxy.clone() })
    }
}

impl CommandFactory for Invocation {
    fn command() -> Command {
        Arguments::command().mut_subcommands(ExtraOptions::add_to)
    }

    fn command_for_update() -> Command {
        Invocation::command()
    }
}

impl FromArgMatches for Invocation {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Invocation, clap::Error> {
        let extra =
            matches.subcommand().map(|(name, matches)| ExtraOptions::of(name, matches)).transpose()?;
        Ok(Invocation { arguments: Arguments::from_arg_matches(matches)?, extra: extra.unwrap_or_default() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Invocation::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Parser for Invocation {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_flags_reach_their_commands_and_are_never_ignored() {
        let extra = |line: &str| {
            let line = format!("driftless {line} --proxy socks5://proxy");
            assert!(Arguments::try_parse_from(line.split(' ')).is_err(), "{line}");
            let extra = Invocation::try_parse_from(line.split(' ')).unwrap().extra;
            assert!(extra.proxy.is_some(), "{line}");
            extra
        };
        assert_eq!(extra("new ward --data a.csv --column question,answer").columns, ["question", "answer"]);
        assert!(extra("join invitation.txt --require-closed").terms.require_closed);
        assert!(extra("run --folder-moved").folder_moved && extra("serve --folder-moved").folder_moved);
    }

    #[test]
    fn extra_flags_leave_the_descriptions_alone() {
        let descriptions = |program: Command| -> Vec<_> {
            program.get_subcommands().map(|command| command.get_about().cloned()).collect()
        };
        assert_eq!(descriptions(Invocation::command()), descriptions(Arguments::command()));
    }
}
