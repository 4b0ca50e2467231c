//! `driftless run`: resumes every session of a folder.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cli::invocation::ExtraOptions;
use crate::control::{ControlError, Proxy};
use crate::daemon::foreground::Foreground;
use crate::daemon::host::OtherNode;
use crate::daemon::saved;
use crate::daemon::settings::{Config, NetworkArguments, ProxySetting, Settings, SettingsWithProxy};
use crate::engine::table::TableReader;
use crate::error::CommandError;
use crate::offline;
use crate::privacy::Ledger;
use crate::session::node::NodeError;
use crate::store::{Folder, SessionFolder};
use crate::terminal::output::Output;
use crate::terminal::report::{Line, Report};
use crate::terminal::signals::Signals;

/// Interval between attempts to bind the listen address.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// Resume the sessions in the data folder.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless run --dir ~/driftless")]
pub struct RunArguments {
    /// Network and compute options.
    #[command(flatten)]
    pub network: NetworkArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ResumeFlags {
    /// Resume only this session: its name or a prefix of its id. A running node takes it over.
    pub session: Option<String>,
    /// Confirm that this data folder was moved here and is its only and newest copy. Until then, a copy spends no
    /// privacy budget.
    #[arg(long)]
    pub folder_moved: bool,
    /// Keep running without a session, so that `join` and `new` can hand theirs over. The service does this.
    #[arg(long)]
    pub wait: bool,
}

/// Runs all sessions with their stored options until they end or are stopped.
pub(crate) async fn run(
    options: &RunArguments,
    extra: &ExtraOptions,
    dir: PathBuf,
    output: Output,
) -> Result<(), CommandError> {
    resume(options, extra, dir, false, output).await
}

/// The same, but complete sessions run on until they are stopped.
pub(crate) async fn serve(
    options: &RunArguments,
    extra: &ExtraOptions,
    dir: PathBuf,
    output: Output,
) -> Result<(), CommandError> {
    resume(options, extra, dir, true, output).await
}

async fn resume(
    options: &RunArguments,
    extra: &ExtraOptions,
    dir: PathBuf,
    keep_serving: bool,
    output: Output,
) -> Result<(), CommandError> {
    let typed = extra.settings(&options.network)?;
    let folder = if extra.wait { Folder::create(dir)? } else { Folder::open(dir)? };
    let mut sessions = match &extra.session {
        Some(name) => vec![offline::pick(&folder, Some(name))?],
        None => folder.sessions()?,
    };
    sessions.retain(|session| !saved::has_left(session));
    if sessions.is_empty() && !extra.wait {
        return Err(CommandError::Failed(format!(
            "there is no session to resume in {}; create one with `driftless new` or join one with \
             `driftless join`",
            folder.path().display()
        )));
    }
    let proxy = if typed.proxy.is_some() { None } else { kept_proxy(&sessions)? };
    let addresses = typed.clone().or(SettingsWithProxy { settings: kept_addresses(&sessions), proxy });
    let (config, proxy) = addresses.resolve(folder.path().to_owned())?;
    if let ([session], Some(_), false) =
        (sessions.as_slice(), &extra.session, keep_serving || extra.folder_moved)
        && let Some(node) = OtherNode::find(folder.path()).await.filter(|node| !node.has(session))
    {
        node.check(&typed.settings, proxy.is_some(), output)?;
        return node.open(session, &typed.settings, false, output).await;
    }
    let mut foreground = start(&config, proxy, output).await?;
    foreground.waits = extra.wait;
    foreground.say_started();
    if keep_serving {
        foreground.node().keep_serving();
        output.note("complete sessions stay online until this process is stopped");
    }
    if extra.folder_moved {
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
        _ if extra.wait => foreground.run(std::future::pending()).await.or(Ok(())),
        (0, Some(error)) => Err(error),
        (_, failed) => {
            foreground.run(std::future::pending()).await?;
            failed.map_or(Ok(()), Err)
        }
    }
}

/// Starts the node once the machine has its listen address. After a boot, the network may come up late.
async fn start(config: &Config, proxy: Option<Proxy>, output: Output) -> Result<Foreground, CommandError> {
    let mut signals = Signals::new()?;
    let mut reported = false;
    loop {
        let address = match Foreground::start(config, proxy.clone(), output).await {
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
    typed: &SettingsWithProxy,
) -> Result<(), CommandError> {
    let id = foreground.add(session, typed.clone(), false)?;
    foreground.resume(id).await
}

/// The proxy that any of the sessions stores. It applies to all, since they share the node's connections.
pub(super) fn kept_proxy(sessions: &[SessionFolder]) -> Result<Option<ProxySetting>, CommandError> {
    let mut proxies: Vec<_> =
        sessions.iter().filter_map(|session| saved::settings(session).ok()?.proxy).collect();
    proxies.dedup();
    if proxies.len() > 1 {
        let text = "the sessions of this folder store different proxies; choose one for all with --proxy";
        return Err(CommandError::Usage(text.into()));
    }
    Ok(proxies.pop())
}

/// Merges the sessions' stored addresses, since one node listens for all of them.
pub(super) fn kept_addresses(sessions: &[SessionFolder]) -> Settings {
    let mut all = Settings::default();
    // Damaged settings are reported when the session is opened.
    for kept in sessions.iter().filter_map(|session| Some(saved::settings(session).ok()?.settings)) {
        // If one session disables UPnP, it is disabled for all.
        all.upnp = all.upnp.filter(|asks| !asks).or(kept.upnp).or(all.upnp);
        let lists = [
            (&mut all.listen, kept.listen),
            (&mut all.advertise, kept.advertise),
            (&mut all.bootstrap, kept.bootstrap),
        ];
        for (list, more) in lists {
            more.into_iter().for_each(|text| {
                if !list.contains(&text) {
                    list.push(text);
                }
            });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_proxy_applies_to_all_sessions_and_two_are_refused() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let sessions = dirs.each_ref().map(|dir| SessionFolder::at(dir.path()));
        let store = |session: &SessionFolder, url: &str| {
            let proxy = Some(ProxySetting::try_from(url.to_owned()).unwrap());
            saved::keep(
                session,
                &SettingsWithProxy { settings: Settings::default(), proxy: proxy.clone() },
                None,
            )
            .unwrap();
            proxy
        };
        let stored = store(&sessions[1], "http://first:3128");
        assert_eq!(kept_proxy(&sessions).unwrap(), stored);
        store(&sessions[0], "http://second:3128");
        assert!(kept_proxy(&sessions).unwrap_err().to_string().contains("--proxy"));
    }

    #[test]
    fn the_router_is_left_alone_after_a_restart_too() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let sessions = dirs.each_ref().map(|dir| SessionFolder::at(dir.path()));
        assert_eq!(kept_addresses(&sessions).upnp, None);
        let settings = Settings { upnp: Some(false), ..Settings::default() };
        saved::keep(&sessions[0], &SettingsWithProxy { settings, proxy: None }, None).unwrap();
        assert_eq!(kept_addresses(&sessions).upnp, Some(false));
    }
}
