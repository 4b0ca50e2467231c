//! The released command line as a whole, and its entry points.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use super::{
    BenchArguments, DemoArguments, EvalArguments, ExportArguments, Frozen, InviteArguments, JoinArguments,
    MembersArguments, NewArguments, PlanArguments, PredictArguments, RunArguments, SampleArguments,
};
use crate::cli::commands::StateArgument;
use crate::cli::commands::audit::AuditArguments;
use crate::cli::commands::bench::ServeBlobsArguments;
use crate::cli::commands::chat::ChatArguments;
use crate::cli::commands::doctor::DoctorArguments;
use crate::cli::commands::guests::RevokeArguments;
use crate::cli::commands::history::HistoryArguments;
use crate::cli::commands::identity::IdentityArguments;
use crate::cli::commands::import::ImportArguments;
use crate::cli::commands::manuals::{CompletionsArguments, ManArguments};
use crate::cli::commands::new;
use crate::cli::commands::peer::PeerArguments;
use crate::cli::commands::preview::PreviewArguments;
use crate::cli::commands::remove::RemoveArguments;
use crate::cli::commands::service::ServiceArguments;
use crate::cli::commands::sessions::{EndArguments, ResetArguments, ResumeArguments, SessionArgument};
use crate::cli::commands::set::SetArguments;
use crate::cli::commands::verify::VerifyArguments;
use crate::cli::tree::{self, CommandLine};

/// Driftless trains one model across many machines over ordinary internet links.
///
/// These arguments lack the newer flags, such as `--proxy` and `--seed`. [`run_args`](crate::cli::run_args) takes all.
#[derive(Debug, Parser)]
#[command(name = "driftless", version, long_about = None, arg_required_else_help = true, subcommand_required = true)]
pub struct Arguments {
    /// The data folder.
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Write one JSON object per line to standard output, and everything else to standard error.
    #[arg(long, global = true)]
    pub json: bool,
    /// Print every block, and log more detail to standard error.
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "each command's help is on its arguments struct")]
pub enum Command {
    Demo(DemoArguments),
    New(Box<NewArguments>),
    Join(JoinArguments),
    Run(RunArguments),
    /// Resume all sessions as `run` does, and stay online after they are complete.
    Serve(RunArguments),
    /// Stop running sessions, as Ctrl-C does, and wait until they have ended.
    Stop(SessionArgument),
    /// List the sessions in the data folder.
    List,
    Remove(RemoveArguments),
    Set(Box<SetArguments>),
    /// Print the address of the running node's dashboard, which only this machine can open.
    Dashboard,
    Service(ServiceArguments),
    Doctor(DoctorArguments),
    /// Show the status of the running sessions.
    Status(SessionArgument),
    /// Pause training.
    Pause(SessionArgument),
    Resume(ResumeArguments),
    /// Finish the current round, then leave the session.
    Finish(EndArguments),
    /// Leave the session immediately.
    Leave(EndArguments),
    Reset(ResetArguments),
    Verify(VerifyArguments),
    History(HistoryArguments),
    Members(MembersArguments),
    Audit(AuditArguments),
    Invite(InviteArguments),
    Revoke(RevokeArguments),
    /// List the invitations of this peer that can still be used.
    Invitations(StateArgument),
    Eval(EvalArguments),
    Predict(PredictArguments),
    Sample(SampleArguments),
    Chat(ChatArguments),
    Export(ExportArguments),
    Import(ImportArguments),
    Preview(PreviewArguments),
    Plan(PlanArguments),
    Bench(BenchArguments),
    /// List the GPUs that can be selected with `--device gpu:NAME`.
    Devices,
    Identity(IdentityArguments),
    Completions(CompletionsArguments),
    Man(ManArguments),
    /// A peer of `demo`.
    #[command(name = "__peer", hide = true)]
    Peer(PeerArguments),
    /// The serving process of `bench blobs`.
    #[command(name = "__serve-blobs", hide = true)]
    ServeBlobs(ServeBlobsArguments),
}

impl Frozen<Box<new::Options>> for Box<NewArguments> {
    fn of(options: &Box<new::Options>) -> Self {
        Box::new(Frozen::of(&**options))
    }

    fn write_to(&self, options: &mut Box<new::Options>) {
        NewArguments::write_to(self, &mut **options);
    }
}

/// Converts between the released subcommands and those of the tree.
macro_rules! commands {
    (frozen: $($frozen:ident),*; shared: $($shared:ident),*; plain: $($plain:ident),*) => {
        impl Command {
            /// `None` for a subcommand that is newer than this enum.
            fn of(command: &tree::Command) -> Option<Command> {
                #[allow(unreachable_patterns, reason = "the tree may gain subcommands")]
                match command {
                    $(tree::Command::$frozen(options) => Some(Command::$frozen(Frozen::of(options))),)*
                    $(tree::Command::$shared(options) => Some(Command::$shared(options.clone())),)*
                    $(tree::Command::$plain => Some(Command::$plain),)*
                    _ => None,
                }
            }

            /// Newer flags keep their values in `parsed`, if that is the same subcommand.
            fn convert(self, parsed: Option<tree::Command>) -> tree::Command {
                match self {
                    $(Command::$frozen(released) => {
                        let mut options = match parsed {
                            Some(tree::Command::$frozen(options)) => options,
                            _ => Default::default(),
                        };
                        released.write_to(&mut options);
                        tree::Command::$frozen(options)
                    })*
                    $(Command::$shared(options) => tree::Command::$shared(options),)*
                    $(Command::$plain => tree::Command::$plain,)*
                }
            }
        }
    };
}

commands! {
    frozen: Demo, New, Join, Run, Serve, Pause, Invite, Members, Eval, Predict, Sample, Export, Plan, Bench;
    shared: Stop, Remove, Set, Service, Doctor, Status, Resume, Finish, Leave, Reset, Verify, History, Audit,
        Revoke, Invitations, Chat, Import, Preview, Identity, Completions, Man, Peer, ServeBlobs;
    plain: List, Dashboard, Devices
}

impl Arguments {
    fn convert(self, parsed: Option<tree::Command>) -> CommandLine {
        let Arguments { dir, json, verbose, command } = self;
        CommandLine { dir, json, verbose, command: command.convert(parsed) }
    }
}

/// Runs the command and returns the process's exit code.
pub async fn run(arguments: Arguments) -> ExitCode {
    crate::cli::execute(arguments.convert(None)).await
}

/// A parsed command line with all flags.
#[derive(Debug)]
pub struct Invocation {
    /// The command, and the options that are public.
    pub arguments: Arguments,
    parsed: tree::Command,
}

impl Invocation {
    /// Runs the command and returns the process's exit code.
    pub async fn run(self) -> ExitCode {
        crate::cli::execute(self.arguments.convert(Some(self.parsed))).await
    }
}

impl CommandFactory for Invocation {
    fn command() -> clap::Command {
        CommandLine::command()
    }

    fn command_for_update() -> clap::Command {
        CommandLine::command()
    }
}

impl FromArgMatches for Invocation {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Invocation, clap::Error> {
        let CommandLine { dir, json, verbose, command: parsed } = CommandLine::from_arg_matches(matches)?;
        let command = Command::of(&parsed)
            .ok_or_else(|| clap::Error::new(clap::error::ErrorKind::InvalidSubcommand))?;
        Ok(Invocation { arguments: Arguments { dir, json, verbose, command }, parsed })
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

    fn words(line: &str) -> impl Iterator<Item = &str> {
        std::iter::once("driftless").chain(line.split(' '))
    }

    fn parsed(line: &str) -> String {
        format!("{:?}", CommandLine::try_parse_from(words(line)).unwrap())
    }

    #[test]
    fn released_arguments_mean_what_the_program_parses() {
        for line in [
            "new a",
            "--json --dir d new a --data t.csv --label y --private --peers 200 --committee sole-voter --up 2Mbit",
            "new a --from m --lora --privacy-budget 3 --privacy-noise 2 --candidate",
            "demo --method fedavg",
            "plan --peers 8",
            "join --list host",
            "join i --follow --threads 2",
            "run",
            "serve --no-upnp",
            "pause a",
            "invite --once",
            "members",
            "eval --windows 3",
            "predict a t.csv",
            "sample --seed 3",
            "export --out o",
            "bench slot",
            "verify",
            "list",
        ] {
            let converted = Arguments::try_parse_from(words(line)).unwrap().convert(None);
            assert_eq!(format!("{converted:?}"), parsed(line));
        }
    }

    #[test]
    fn an_invocation_keeps_newer_flags_and_follows_changes_to_its_arguments() {
        let line = "new a --peers 4 --seed 7 --proxy socks5://proxy --ignore id";
        let Invocation { mut arguments, parsed: before } = Invocation::try_parse_from(words(line)).unwrap();
        let Command::New(options) = &mut arguments.command else { panic!("another command") };
        options.batch = Some(3);
        assert_eq!(format!("{:?}", arguments.convert(Some(before))), parsed(&format!("{line} --batch 3")));
    }
}
