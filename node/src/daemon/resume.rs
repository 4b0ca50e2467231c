//! Resumes the sessions of a data folder with their stored options.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use crate::daemon::foreground::Foreground;
use crate::daemon::host::OtherNode;
use crate::daemon::saved;
use crate::daemon::settings::{Config, Settings};
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::report::{Line, Report};
use crate::terminal::signals::Signals;
use driftless_network::control::ControlError;
use driftless_runtime::engine::table::TableReader;
use driftless_runtime::offline;
use driftless_runtime::privacy::Ledger;
use driftless_runtime::session::node::NodeError;
use driftless_runtime::store::{Folder, SessionFolder};

/// Interval between attempts to bind the listen address.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// What [`run`] runs, and how.
pub(crate) struct Resumption {
    /// The name or ID prefix of the only session to run. If a node is running in the folder already, it takes that over.
    pub session: Option<String>,
    /// Whether to keep running without a session, so that `driftless join` and `driftless new` can hand theirs over.
    pub wait: bool,
    /// Whether complete sessions stay online.
    pub keep_serving: bool,
    /// Whether the user has confirmed that this is the data folder's only and newest copy.
    pub folder_moved: bool,
}

/// Runs the sessions of the data folder `dir` until they end or the process is interrupted.
///
/// The `typed` settings override those stored in the data folder. The network settings among them are stored.
pub(crate) async fn run(
    dir: PathBuf,
    mut typed: Settings,
    options: Resumption,
    output: Output,
) -> Result<(), CommandError> {
    let folder = if options.wait { Folder::create(dir)? } else { Folder::open(dir)? };
    let mut sessions = match &options.session {
        Some(name) => vec![offline::pick(&folder, Some(name))?],
        None => folder.sessions()?,
    };
    sessions.retain(|session| !saved::has_left(session));
    if sessions.is_empty() && !options.wait {
        return Err(CommandError::Failed(format!(
            "there is no session to resume in {}; create one with `driftless new` or join one with \
             `driftless join`",
            folder.path().display()
        )));
    }
    let given = typed.clone();
    if let [session] = sessions.as_slice() {
        // Under an earlier release, the folder's other sessions may have stored other proxies.
        typed.proxy = typed.proxy.or_else(|| Settings::of_session(folder.path(), session).ok()?.proxy);
    }
    let config = typed.resolve(folder.path().to_owned())?;
    if let ([session], Some(_), false) =
        (sessions.as_slice(), &options.session, options.keep_serving || options.folder_moved)
        && let Some(node) = OtherNode::find(folder.path()).await.filter(|node| !node.has(session))
    {
        node.check(&typed, &config, output)?;
        given.remember_network(&folder)?;
        return node.open(session, &typed, false, output).await;
    }
    typed.prepare_start(folder.path(), output)?;
    let mut foreground = start(&config, output).await?;
    // A node must be able to start on a full disk.
    if let Err(error) = given.remember_network(&folder) {
        output.note(&format!("warning: the network settings apply to this run only: {error}"));
    }
    foreground.waits = options.wait;
    foreground.reaching.is_due = true;
    foreground.say_started();
    if crate::terminal::prompt::is_possible(output) {
        foreground.node().await_contributors();
    }
    if options.keep_serving {
        foreground.node().keep_serving();
        output.note("complete sessions stay online until this process is stopped");
    }
    if options.folder_moved {
        // A ledger that cannot be read is reported when its session is opened.
        let mut ledgers = sessions.iter().filter_map(|session| Ledger::open(session).ok().flatten());
        ledgers.try_for_each(|mut ledger| ledger.confirm_moved())?;
    }
    let mut opened = 0;
    let mut failed = None;
    for session in sessions {
        table_notes(&session).iter().flatten().for_each(|line| output.note(line));
        // One damaged session does not keep the others from running.
        match open(&mut foreground, &session, &typed).await {
            Ok(()) => opened += 1,
            Err(error) => {
                let text = error.to_string();
                let prefix = session.prefix().map(str::to_owned);
                foreground.say(Line { session: prefix, ..Line::new(Report::Error { text }) });
                failed = failed.or(Some(error));
            }
        }
    }
    match (opened, failed) {
        // A service manager would start it again after `driftless stop`.
        _ if options.wait => foreground.run(std::future::pending()).await.or(Ok(())),
        (0, Some(error)) => Err(error),
        (_, failed) => {
            foreground.run(std::future::pending()).await?;
            failed.map_or(Ok(()), Err)
        }
    }
}

/// Starts the node once the machine has its listen address. After a boot, the network may come up late.
async fn start(config: &Config, output: Output) -> Result<Foreground, CommandError> {
    let mut signals = Signals::new()?;
    let mut reported = false;
    loop {
        let address = match Foreground::start(config, output).await {
            Err(CommandError::Node(NodeError::Control(ControlError::Listen { address, source })))
                if source.kind() == ErrorKind::AddrNotAvailable =>
            {
                address
            }
            started => return started,
        };
        if !std::mem::replace(&mut reported, true) {
            output.note(&format!(
                "waiting until this machine has the address of {address}; if its address has changed, stop \
                 and pass the new one with --listen"
            ));
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_AGAIN) => {}
            () = signals.next() => return Err(CommandError::Failed("stopped".into())),
        }
    }
}

/// What there is to say about a site's own table, which may have changed. Errors are reported when the session is opened.
fn table_notes(session: &SessionFolder) -> Option<Vec<String>> {
    let reader = TableReader::of(session.manifest().ok()?.manifest(), session).ok()??;
    Some(reader.check(&session.private_data().ok()?).ok()?.1)
}

async fn open(
    foreground: &mut Foreground,
    session: &SessionFolder,
    typed: &Settings,
) -> Result<(), CommandError> {
    let id = foreground.add(session, typed.clone(), false)?;
    foreground.resume(id).await
}
