//! Defines the command line and dispatches to the subcommands in `commands/`.

#[doc(hidden)]
pub mod child;
#[doc(hidden)]
pub mod commands;
mod costs;
#[doc(hidden)]
pub mod demo;
mod files;
mod hub;
mod invocation;
mod terms;

/// The error type of commands, and its mapping to exit codes.
pub mod error {
    pub use crate::error::CommandError;
}
#[doc(hidden)]
pub use crate::daemon::{local_socket, saved as kept, settings};
pub use crate::terminal::report;
#[doc(hidden)]
pub use crate::terminal::{output, streams};

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use driftless_protocol::basics::quantity::size;

use crate::engine::thread::slow_down;
use crate::terminal::{hints, signals};
use commands::audit::{self, AuditArguments};
use commands::bench::{self, BenchArguments, ServeBlobsArguments};
use commands::chat::{self, ChatArguments};
use commands::devices;
use commands::doctor::{self, DoctorArguments};
use commands::eval::{self, EvalArguments};
use commands::export::{self, ExportArguments};
use commands::guests::{self, InviteArguments, RevokeArguments};
use commands::history::{self, HistoryArguments};
use commands::identity::{self, IdentityArguments};
use commands::import::{self, ImportArguments};
use commands::join::{self, JoinArguments};
use commands::manuals::{self, CompletionsArguments, ManArguments};
use commands::members::{self, MembersArguments};
use commands::new::{self, NewArguments};
use commands::peer::{self, PeerArguments};
use commands::plan::{self, PlanArguments};
use commands::predict::{self, PredictArguments};
use commands::preview::{self, PreviewArguments};
use commands::remove::{self, RemoveArguments};
use commands::run::RunArguments;
use commands::sample::{self, SampleArguments};
use commands::service::{self, ServiceArguments};
use commands::sessions::{self, EndArguments, ResetArguments, ResumeArguments, SessionArgument};
use commands::set::{self, SetArguments};
use commands::verify::{self, VerifyArguments};
use demo::DemoArguments;
use error::CommandError;
use invocation::ExtraOptions;
use output::Output;
use report::{Line, Report};
use streams::Stdout;

#[doc(hidden)]
pub use invocation::Invocation;

/// Driftless trains one model across many machines over ordinary internet links.
///
/// Peers train locally on a CPU or GPU and periodically exchange compressed updates, as in DiLoCo. After each
/// certified block, all peers hold the same parameters, bit for bit.
#[derive(Debug, Parser)]
#[command(name = "driftless", version, arg_required_else_help = true, subcommand_required = true)]
#[command(after_help = "Example: driftless demo")]
pub struct Arguments {
    /// The data folder [default: the platform's data directory, such as ~/.local/share/driftless; for demo, a
    /// temporary folder].
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Write one JSON object per line to standard output, and everything else to standard error.
    #[arg(long, global = true)]
    pub json: bool,
    /// Print every block, and log more detail to standard error; repeat for debug and trace logs.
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
    ///
    /// Members that were offline at the end of a session can then fetch the final model with `driftless run`.
    #[command(after_help = "Example: driftless serve")]
    Serve(RunArguments),
    /// Stop running sessions, as Ctrl-C does, and wait until they have ended. `driftless run` resumes them.
    #[command(after_help = "Example: driftless stop")]
    Stop(SessionArgument),
    /// List the sessions in the data folder.
    #[command(after_help = "Example: driftless list")]
    List,
    Remove(RemoveArguments),
    Set(Box<SetArguments>),
    /// Print the address of the running node's dashboard, which only this machine can open.
    ///
    /// The address contains a secret token, and stays the same after a restart. The node also serves Prometheus metrics there.
    #[command(after_help = "Example: driftless dashboard")]
    Dashboard,
    Service(ServiceArguments),
    Doctor(DoctorArguments),
    /// Show the status of the running sessions.
    #[command(after_help = "Example: driftless status --json")]
    Status(SessionArgument),
    /// Pause training. The peer keeps following the session and voting, and frees its engine's memory after five minutes.
    #[command(after_help = "Example: driftless pause")]
    Pause(SessionArgument),
    Resume(ResumeArguments),
    /// Finish the current slot, then leave the session.
    #[command(after_help = "Example: driftless finish 1f3a")]
    Finish(EndArguments),
    /// Leave the session immediately. Its folder is kept.
    #[command(after_help = "Example: driftless leave 1f3a")]
    Leave(EndArguments),
    Reset(ResetArguments),
    Verify(VerifyArguments),
    History(HistoryArguments),
    Members(MembersArguments),
    Audit(AuditArguments),
    Invite(InviteArguments),
    Revoke(RevokeArguments),
    /// List the invitations of this peer that can still be used. `driftless revoke ID` revokes one.
    #[command(after_help = "Example: driftless invitations ward")]
    Invitations(commands::StateArgument),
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
    #[command(after_help = "Example: driftless devices --json")]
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

/// Runs the command and returns the process's exit code.
pub async fn run(arguments: Arguments) -> ExitCode {
    run_with(arguments, ExtraOptions::default()).await
}

async fn run_with(arguments: Arguments, extra: ExtraOptions) -> ExitCode {
    let output = Output::new(arguments.json);
    streams::set_json(arguments.json);
    output::set_verbose(arguments.verbose > 0);
    // A demo's folder holds those of its peers.
    if let Some(dir) = arguments.dir.as_ref().filter(|_| !matches!(arguments.command, Command::Demo(_))) {
        hints::set_dir(dir);
    }
    let lost = |why| {
        Err(CommandError::Failed(format!(
            "cannot write to standard output, so the output is incomplete: {why}"
        )))
    };
    let outcome = dispatch(arguments, &extra, output).await;
    if outcome.is_ok() {
        streams::drain(signals::stop_is_overdue()).await;
    }
    match outcome.and_then(|()| Stdout::lost().map_or(Ok(()), lost)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = error.to_string();
            output.object(&Line::new(Report::Error { text: text.clone() }));
            output.note(&format!("error: {text}"));
            streams::drain(signals::stop_is_overdue()).await;
            error.code()
        }
    }
}

async fn dispatch(arguments: Arguments, extra: &ExtraOptions, output: Output) -> Result<(), CommandError> {
    use local_socket::Verb;
    use sessions::about;
    let dir = || settings::data_folder(arguments.dir.as_deref());
    let network = match &arguments.command {
        Command::New(options) => Some(&options.network),
        Command::Join(options) => Some(&options.network),
        Command::Run(options) | Command::Serve(options) => Some(&options.network),
        _ => None,
    };
    if let Some(network) = network {
        slow_down(Duration::from_micros(network.least_step));
    }
    match &arguments.command {
        Command::Demo(options) => {
            demo::run(options, arguments.dir.as_deref(), arguments.verbose, output).await
        }
        Command::New(options) => new::run(options, extra, dir()?, output).await,
        Command::Join(options) => join::run(options, extra, dir()?, output).await,
        Command::Run(options) => commands::run::run(options, extra, dir()?, output).await,
        Command::Serve(options) => commands::run::serve(options, extra, dir()?, output).await,
        Command::Stop(which) => commands::stop::run(&dir()?, which, output).await,
        Command::Remove(options) => remove::run(options, &dir()?, output).await,
        Command::Set(options) => set::run(options, &dir()?, output).await,
        Command::Dashboard => commands::dashboard::run(&dir()?, output).await,
        Command::Service(options) => service::run(options, &dir()?, output).await,
        Command::Doctor(options) => doctor::run(options, &dir()?, output).await,
        Command::List => commands::list::run(&dir()?, output),
        Command::Status(which) => sessions::status(&dir()?, which, output).await,
        Command::Reset(options) => sessions::reset(&dir()?, options, output).await,
        Command::Pause(which) => {
            sessions::send_request(&dir()?, about(Verb::Pause, which).going_offline(extra.offline), output)
                .await
        }
        Command::Resume(options) => {
            let verb = if options.vote { Verb::Vote } else { Verb::Resume };
            sessions::send_request(&dir()?, about(verb, &options.which), output).await
        }
        Command::Finish(end) => sessions::end(&dir()?, Verb::Finish, end, output).await,
        Command::Leave(end) => sessions::leave(&dir()?, end, output).await,
        Command::Invite(options) => guests::invite(&dir()?, options, extra.group_size, output).await,
        Command::Revoke(options) => guests::revoke(&dir()?, options, output).await,
        Command::Invitations(which) => commands::invitations::run(which, &dir()?, output),
        Command::Verify(options) => verify::run(options, &dir()?, output),
        Command::History(options) => history::run(options, &dir()?, output),
        Command::Members(options) => members::run(options, extra.former, &dir()?, output),
        Command::Audit(options) => audit::run(options, &dir()?, output),
        Command::Eval(options) => eval::run(options, extra, &dir()?, output),
        Command::Predict(options) => predict::run(options, extra, &dir()?, output),
        Command::Sample(options) => sample::run(options, extra.ignore_eos, &dir()?, output),
        Command::Chat(options) => chat::run(options, &dir()?, output),
        Command::Export(options) => export::run(options, extra.best, &dir()?, output),
        Command::Import(options) => import::run(options, &dir()?, output).await,
        Command::Preview(options) => preview::run(options, output).await,
        Command::Plan(options) => match &extra.invitation {
            Some(invitation) => join::preview(invitation, dir()?, output).await,
            None => plan::run(options, extra, output).await,
        },
        Command::Bench(options) => bench::run(options, &extra.pretrained, output).await,
        Command::Devices => devices::run(output),
        Command::Identity(options) => identity::run(options, &dir()?, output),
        Command::Completions(options) => manuals::completions(options, output),
        Command::Man(options) => manuals::man(options, output),
        Command::Peer(options) => peer::run(options, dir()?, output).await,
        Command::ServeBlobs(options) => bench::serve(options).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definition_holds_and_every_command_shows_an_example() {
        let mut command = Invocation::command();
        command.clone().debug_assert();
        for subcommand in command.get_subcommands_mut().filter(|command| !command.is_hide_set()) {
            let help = subcommand.render_long_help().to_string();
            assert!(help.contains("Example"), "{} has no example", subcommand.get_name());
        }
    }
}
