//! The node that runs a command's session: the command's own, or the one that is running in the data folder already.

use std::path::{Path, PathBuf};
use std::time::Duration;

use driftless_protocol::agreed::invitation::Invitation;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::daemon::download::{Found, download, inspect};
use crate::daemon::foreground::{Foreground, Opening};
use crate::daemon::local_socket::text_of;
use crate::daemon::local_socket::{Handover, Question, Verb, ask};
use crate::daemon::model_sources::ModelSources;
use crate::daemon::settings::{Config, Settings};
use crate::error::CommandError;
use crate::error::no_privacy;
use crate::terminal::output::{Output, Progress};
use crate::terminal::report::short;
use crate::terminal::signals::Signals;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::privacy::Ledger;
use driftless_runtime::session::node::Reading;
use driftless_runtime::store::size::folder_size;
use driftless_runtime::store::{Folder, SessionFolder};

/// How often the progress of another process's download is shown.
const POLL: Duration = Duration::from_secs(1);
/// A preparation shows its progress once it has taken this long.
const QUIET: Duration = Duration::from_secs(3);
/// The usual size of the main thread's stack.
const STACK: usize = 8 << 20;

pub(crate) enum Host {
    Own(Box<Foreground>),
    Other(OtherNode),
}

/// A node in another process.
pub(crate) struct OtherNode {
    pub folder: Folder,
    overview: Map<String, Value>,
}

impl OtherNode {
    /// The node that is running in a data folder, unless it is stopping.
    pub(crate) async fn find(dir: &Path) -> Option<OtherNode> {
        let folder = Folder::open(dir).ok()?;
        let overview = ask(&folder, Question::new(Verb::Overview, None)).await.ok()?.pop()?;
        let node = OtherNode { folder, overview };
        (!node.is("stopping")).then_some(node)
    }

    /// A flag of the node's overview.
    pub(crate) fn is(&self, flag: &str) -> bool {
        self.overview.get("node").is_some_and(|node| node[flag] == true)
    }

    /// Whether it runs or downloads a session.
    pub(crate) fn has(&self, session: &SessionFolder) -> bool {
        let sessions = self.overview.get("sessions").and_then(Value::as_array).into_iter().flatten();
        sessions
            .filter(|status| status["ended"] != true)
            .any(|status| status["session"].as_str() == session.prefix())
    }

    /// Checks the settings that only a node's start can change.
    pub(crate) fn check(
        &self,
        settings: &Settings,
        config: &Config,
        output: Output,
    ) -> Result<(), CommandError> {
        if config.node.proxy.is_some() && !self.is("has_proxy") {
            let text = "the running node has no proxy; end it with `driftless stop`, or use another --dir";
            return Err(CommandError::Failed(text.into()));
        }
        if settings.upnp.is_some()
            || [&settings.listen, &settings.advertise, &settings.bootstrap]
                .iter()
                .any(|list| !list.is_empty())
        {
            output.note("note: the running node keeps its addresses; --listen, --advertise, --bootstrap and --no-upnp need a restart");
        }
        Ok(())
    }

    /// Makes it run a session of its folder.
    pub(crate) async fn open(
        &self,
        session: &SessionFolder,
        typed: &Settings,
        uses_script: bool,
        output: Output,
    ) -> Result<(), CommandError> {
        let (id, name) = (session.prefix().unwrap_or_default(), session.manifest()?.manifest().name.clone());
        let handover = Handover {
            settings: typed.clone().without_network().to_toml()?,
            uses_script,
            ..Handover::default()
        };
        ask(
            &self.folder,
            Question { handover: Some(handover), ..Question::new(Verb::Open, Some(id.into())) },
        )
        .await?;
        output.result(&json!({ "event": "handed_over", "session": id, "name": name }), || {
            crate::terminal::hints::with_dir(&format!(
                "the running node has taken over {name}; `driftless status` shows its progress"
            ))
        });
        Ok(())
    }

    /// Sends a request that takes long, and shows the session's state meanwhile.
    async fn errand(
        &self,
        verb: Verb,
        invitation: &Invitation,
        handover: Handover,
        output: Output,
    ) -> Result<Value, CommandError> {
        let handover = Handover { invitation: invitation.to_text()?, ..handover };
        let mut progress = Progress::new(output, None);
        let watching = async {
            loop {
                tokio::time::sleep(POLL).await;
                let status =
                    ask(&self.folder, Question::new(Verb::Status, Some(short(invitation.session)))).await;
                status.iter().flatten().for_each(|status| progress.set(0, None, text_of(status, "state")));
            }
        };
        let answer = tokio::select! {
            answer = ask(&self.folder, Question { handover: Some(handover), ..Question::new(verb, None) }) => answer,
            never = watching => never,
        };
        progress.clear();
        Ok(answer?.pop().unwrap_or_default().into())
    }
}

impl Host {
    /// Finds the running node, or starts one. `typed` are the command's flags, and the rest is resolved from them.
    pub(crate) async fn start(
        typed: &Settings,
        config: &Config,
        output: Output,
    ) -> Result<Host, CommandError> {
        typed.prepare_start(&config.node.dir, output)?;
        match OtherNode::find(&config.node.dir).await {
            Some(node) => node.check(typed, config, output).map(|()| Host::Other(node)),
            None => Ok(Host::Own(Box::new(Foreground::start(config, output).await?))),
        }
    }

    pub(crate) fn folder(&self) -> &Folder {
        match self {
            Host::Own(foreground) => foreground.node().folder(),
            Host::Other(node) => &node.folder,
        }
    }

    /// Checks that a new session can take over its parent's privacy budget, if there is one. A running node might spend it too.
    pub(crate) fn check_inheritance(&self, parent: Option<&SessionFolder>) -> Result<(), CommandError> {
        match (self, parent) {
            (Host::Other(_), Some(parent)) if Ledger::open(parent).map_err(no_privacy)?.is_some() => Err(CommandError::Failed(
                "this session takes over another one's privacy budget, so end the running node first with `driftless stop`".into(),
            )),
            _ => Ok(()),
        }
    }

    pub(crate) async fn inspect(
        &mut self,
        invitation: &Invitation,
        output: Output,
    ) -> Result<Found, CommandError> {
        match self {
            Host::Own(foreground) => {
                let node = foreground.node().clone();
                foreground.before(progress_of(invitation).1, inspect(&node, invitation)).await?
            }
            Host::Other(node) => {
                let answer = node.errand(Verb::Inspect, invitation, Handover::default(), output).await?;
                serde_json::from_value(answer).map_err(|error| CommandError::Failed(error.to_string()))
            }
        }
    }

    /// Awaits something that Ctrl-C may interrupt.
    pub(crate) async fn wait_for<T>(
        &mut self,
        invitation: &Invitation,
        what: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        match self {
            Host::Own(foreground) => foreground.before(progress_of(invitation).1, what).await,
            Host::Other(_) => Ok(what.await),
        }
    }

    /// Awaits some `work` for a session that has no ID yet, while the node answers `status` with its `name` and with `what` is done.
    pub(crate) async fn while_creating<T>(
        &mut self,
        name: &str,
        what: &str,
        work: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        match self {
            Host::Own(foreground) => {
                foreground.before(watch::channel(Opening::new(Default::default(), name, what)).1, work).await
            }
            Host::Other(_) => {
                let mut signals = Signals::new()?;
                tokio::select! {
                    result = work => Ok(result),
                    () = signals.next() => Err(CommandError::Failed("stopped".into())),
                }
            }
        }
    }

    /// Prepares the session of this `name` on a thread of its own, and shows how much that has written to `scratch`. Ctrl-C abandons
    /// that thread.
    pub(crate) async fn prepare<T: Send + 'static>(
        &mut self,
        (name, scratch): (&str, &Path),
        work: impl FnOnce() -> T + Send + 'static,
        output: Output,
    ) -> Result<T, CommandError> {
        const WHAT: &str = "preparing the model and the dataset";
        let (done, mut result) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new().stack_size(STACK).spawn(move || drop(done.send(work())));
        let thread =
            thread.map_err(|error| CommandError::Failed(format!("cannot start a thread: {error}")))?;
        let mut progress = None;
        let showing = async {
            loop {
                match tokio::time::timeout(if progress.is_some() { POLL } else { QUIET }, &mut result).await {
                    Ok(result) => return result,
                    Err(_) => progress.get_or_insert_with(|| Progress::new(output, None)).set(
                        0,
                        None,
                        format!("{WHAT}: {} written", bytes(folder_size(scratch))),
                    ),
                }
            }
        };
        let result = self.while_creating(name, WHAT, showing).await;
        progress.iter_mut().for_each(Progress::clear);
        // There is no result only if the thread has panicked.
        result?.map_err(|_| std::panic::resume_unwind(thread.join().err().unwrap_or_else(|| Box::new(()))))
    }

    /// Downloads a session's files and creates its folder.
    pub(crate) async fn download(
        &mut self,
        invitation: &Invitation,
        (data, columns): (&[PathBuf], &[String]),
        model: ModelSources,
        typed: &Settings,
        output: Output,
    ) -> Result<(), CommandError> {
        match self {
            Host::Own(foreground) => {
                let (node, (sender, updates)) = (foreground.node().clone(), progress_of(invitation));
                let caps = typed.resolve(node.folder().path().to_owned())?.caps;
                let reading = Reading { columns, note: &move |line| output.note(line) };
                let hub = typed.clone().hub(Some(node.folder().path().to_owned()), output);
                let follows = foreground
                    .before(
                        updates,
                        download(&node, invitation, data.to_vec(), reading, caps, (&model, &hub), &sender),
                    )
                    .await??;
                foreground.set_follow_reported(follows);
            }
            Host::Other(node) => {
                let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
                let (data, columns) = (data.iter().map(absolute).collect(), columns.to_vec());
                let handover = Handover {
                    data,
                    columns,
                    model,
                    settings: typed.clone().without_network().to_toml()?,
                    ..Handover::default()
                };
                let answer = node.errand(Verb::Fetch, invitation, handover, output).await?;
                answer["notes"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str)
                    .for_each(|note| output.note(note));
            }
        }
        Ok(())
    }
}

fn progress_of(invitation: &Invitation) -> (watch::Sender<Opening>, watch::Receiver<Opening>) {
    watch::channel(Opening::new(
        invitation.session,
        &short(invitation.session),
        "asking the invitation's peers for it",
    ))
}
