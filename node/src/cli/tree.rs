//! The command tree: every subcommand with its options, and the function that runs it.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use super::commands::StateArgument;
use super::commands::sessions::{SessionArgument, about};
use super::commands::{
    accept, audit, bench, change, chat, dashboard, devices, doctor, eval, export, guests, history, identity,
    import, invitations, join, labels, list, manuals, members, new, peer, plan, predict, preview, remove,
    run, sample, service, sessions, set, status, stop, summarize, verify,
};
use super::{demo, overview};
use crate::daemon::local_socket::{Question, Verb};
use crate::daemon::settings;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::engine::gpu_driver;

/// The place of the global flags in the help of a subcommand.
const AFTER_OWN_FLAGS: usize = 900;

/// Driftless trains one model across many machines over ordinary internet links.
///
/// Peers train locally on a CPU or GPU and periodically exchange compressed updates, as in DiLoCo. After each
/// certified block, all peers hold the same parameters, bit for bit.
#[derive(Debug, Parser)]
#[command(name = "driftless", version, arg_required_else_help = true, subcommand_required = true)]
#[command(max_term_width = 80, help_template = overview::template(), after_help = "Example: driftless demo")]
pub(super) struct CommandLine {
    /// The data folder.
    ///
    /// It holds this peer's key and sessions [default: the platform's data directory, such as ~/.local/share/driftless;
    /// for demo, a temporary folder].
    #[arg(long, global = true, display_order = AFTER_OWN_FLAGS, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Write one JSON object per line.
    ///
    /// These go to standard output, and everything else to standard error.
    #[arg(long, global = true, display_order = AFTER_OWN_FLAGS)]
    pub json: bool,
    /// Print every block, and log more detail.
    ///
    /// The log goes to standard error. Repeat the flag for debug and trace logs.
    #[arg(short, long, global = true, display_order = AFTER_OWN_FLAGS, action = clap::ArgAction::Count)]
    pub verbose: u8,
    #[command(subcommand)]
    pub command: Command,
}

// A subcommand's help is on its options, unless it shares those with another.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub(super) enum Command {
    Demo(demo::Options),
    New(Box<new::Options>),
    Join(join::Options),
    Run(run::Options),
    /// Resume all sessions as `run` does, and stay online after they are complete.
    ///
    /// Members that were offline at the end of a session can then fetch the final model with `driftless run`.
    #[command(after_help = "Example: driftless serve")]
    Serve(run::Options),
    /// Stop running sessions, as Ctrl-C does, and wait until they have ended. `driftless run` resumes them.
    #[command(after_help = "Example: driftless stop")]
    Stop(SessionArgument),
    /// List the sessions in the data folder.
    #[command(after_help = "Example: driftless list")]
    List,
    Remove(remove::Options),
    Set(Box<set::Options>),
    /// Print the address of the running node's dashboard, which only this machine can open.
    ///
    /// The address contains a secret token, and stays the same after a restart. The node also serves Prometheus metrics there.
    /// If no node is running, the page is a file with the stored summaries.
    #[command(after_help = "Example: driftless dashboard")]
    Dashboard,
    Service(service::Options),
    Doctor(doctor::Options),
    /// Show the status of the running sessions.
    ///
    /// If no node is running, the stored summaries go to standard error, and the exit code is 1.
    #[command(after_help = "Example: driftless status --json")]
    Status(SessionArgument),
    /// Pause training. The peer keeps following the session and voting, and frees its engine's memory after five minutes.
    #[command(after_help = "Example: driftless pause")]
    Pause(sessions::PauseOptions),
    Resume(sessions::ResumeOptions),
    /// Finish the current round, then leave the session.
    #[command(after_help = "Example: driftless finish 1f3a")]
    Finish(sessions::EndOptions),
    /// Leave the session immediately. Its folder is kept.
    #[command(after_help = "Example: driftless leave 1f3a")]
    Leave(sessions::EndOptions),
    Reset(sessions::ResetOptions),
    Change(change::Options),
    Verify(verify::Options),
    History(history::Options),
    Members(members::Options),
    Audit(audit::Options),
    Invite(guests::InviteOptions),
    Accept(accept::Options),
    Revoke(guests::RevokeOptions),
    /// List the invitations of this peer that can still be used. `driftless revoke ID` revokes one.
    #[command(after_help = "Example: driftless invitations ward")]
    Invitations(StateArgument),
    Eval(eval::Options),
    Predict(predict::Options),
    Sample(sample::Options),
    Chat(chat::Options),
    Export(export::Options),
    Import(import::Options),
    Preview(preview::Options),
    Summarize(summarize::SummarizeOptions),
    Schema(summarize::MergeOptions),
    Plan(plan::Options),
    Bench(bench::Options),
    /// List the GPUs that can be selected with `--device gpu:NAME`.
    #[command(after_help = "Example: driftless devices --json")]
    Devices,
    Identity(identity::Options),
    Completions(manuals::CompletionsOptions),
    Man(manuals::ManOptions),
    /// A peer of `demo`.
    #[command(name = "__peer", hide = true)]
    Peer(peer::Options),
    /// Gets a script the hashes of the creator's labels.
    #[command(name = "__labels", hide = true)]
    Labels(sessions::SessionArgument),
    /// The serving process of `bench blobs`.
    #[command(name = "__serve-blobs", hide = true)]
    ServeBlobs(bench::ServeBlobsOptions),
    /// The process that asks the drivers for their GPUs.
    #[command(name = gpu_driver::LIST_COMMAND, hide = true)]
    ListGpus,
}

/// Runs the subcommand.
pub(super) async fn dispatch(line: CommandLine, output: Output) -> Result<(), CommandError> {
    let dir = || settings::data_folder(line.dir.as_deref());
    let hub = || settings::Settings::default().hub(dir().ok(), output);
    match &line.command {
        Command::Demo(options) => demo::train(options, line.dir.as_deref(), line.verbose, output).await,
        Command::New(options) => new::run(options, dir()?, output).await,
        Command::Join(options) => join::run(options, dir()?, output).await,
        Command::Run(options) => run::run(options, false, dir()?, output).await,
        Command::Serve(options) => run::run(options, true, dir()?, output).await,
        Command::Stop(which) => stop::run(&dir()?, which, output).await,
        Command::Remove(options) => remove::run(options, &dir()?, output).await,
        Command::Set(options) => set::run(options, &dir()?, output).await,
        Command::Dashboard => dashboard::run(&dir()?, output).await,
        Command::Service(options) => service::run(options, &dir()?, output).await,
        Command::Doctor(options) => doctor::run(options, &dir()?, output).await,
        Command::List => list::run(&dir()?, output),
        Command::Status(which) => status::run(&dir()?, which, output).await,
        Command::Reset(options) => sessions::reset(&dir()?, options, output).await,
        Command::Change(options) => change::run(options, &dir()?, output).await,
        Command::Pause(sessions::PauseOptions { which, offline }) => {
            sessions::send_request(
                &dir()?,
                Question { offline: *offline, ..about(Verb::Pause, which) },
                output,
            )
            .await
        }
        Command::Resume(options) => {
            let verb = if options.vote { Verb::Vote } else { Verb::Resume };
            sessions::send_request(&dir()?, about(verb, &options.which), output).await
        }
        Command::Finish(end) => sessions::end(&dir()?, Verb::Finish, end, output).await,
        Command::Leave(end) => sessions::leave(&dir()?, end, output).await,
        Command::Invite(options) => guests::invite(&dir()?, options, output).await,
        Command::Accept(options) => accept::run(options, &dir()?, output).await,
        Command::Revoke(options) => guests::revoke(&dir()?, options, output).await,
        Command::Invitations(which) => invitations::run(which, &dir()?, output),
        Command::Verify(options) => verify::run(options, &dir()?, output),
        Command::History(options) => history::run(options, &dir()?, output),
        Command::Members(options) => members::run(options, &dir()?, output),
        Command::Audit(options) => audit::run(options, &dir()?, output),
        Command::Eval(options) => eval::run(options, &dir()?, output),
        Command::Predict(options) => predict::run(options, &dir()?, output),
        Command::Sample(options) => sample::run(options, &dir()?, output),
        Command::Chat(options) => chat::run(options, &dir()?, output),
        Command::Export(options) => export::run(options, &dir()?, output),
        Command::Import(options) => import::run(options, &dir()?, &hub(), output).await,
        Command::Preview(options) => preview::run(options, &hub(), output).await,
        Command::Summarize(options) => summarize::summarize(options, &dir()?, output),
        Command::Schema(options) => summarize::merge_summaries(options, dir().ok(), output),
        Command::Plan(options) => match &options.invitation {
            Some(argument) => match plan::created::find(&dir()?, argument) {
                Some(session) => plan::created::run(&session, output),
                None => join::preview(argument, dir()?, output).await,
            },
            None => plan::run(options, dir()?, &hub(), output).await,
        },
        Command::Bench(options) => bench::run(options, &hub(), output).await,
        Command::Devices => devices::run(output),
        Command::Identity(options) => identity::run(options, &dir()?, output),
        Command::Completions(options) => manuals::completions(options, output),
        Command::Man(options) => manuals::man(options, output),
        Command::Peer(options) => peer::run(options, dir()?, output).await,
        Command::Labels(which) => labels::run(&dir()?, which, output).await,
        Command::ServeBlobs(options) => bench::serve(options).await,
        Command::ListGpus => gpu_driver::print_list().map_err(|_| CommandError::reported()),
    }
}
