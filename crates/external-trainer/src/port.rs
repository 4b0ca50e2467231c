//! Accepts one script at a time, and tells the session when it comes and goes.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use driftless_platform::machine::Companion;
use driftless_platform::{BlockingStream, has_hung_up};
use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::State;
use driftless_protocol::session::Session;
use driftless_protocol::session::event::Input;
use serde::{Deserialize, Serialize};

use super::Description;
use super::drift::masks_hide_gradients;
use super::length::Length;
use super::loopback::Loopback;
use super::validation::Validated;

/// The size limit of a script's messages.
pub(super) const MAX_LINE: u64 = 4096;
/// The bytes that the socket should hold, so that the script can add one part of a correction while the next is sent.
const SEND_BUFFER: usize = 1 << 21;
/// The most steps whose samples a script is told in advance.
const MAX_LOOKAHEAD: u64 = 1024;
/// How long the first message may take to be sent.
const FIRST_WORD: Duration = Duration::from_secs(10);
/// How long the last message may take to be sent.
pub(super) const LAST_WORD: Duration = Duration::from_secs(1);

/// A script's first message, which it sends when it can train.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ready {
    ranks: u16,
    /// The length of its dataset.
    pub rows: u64,
    /// The number of steps whose samples it prefetches.
    lookahead: u64,
    /// The highest revision of the messages that it knows, if that is not the first.
    revision: Option<u32>,
    /// Its process, if the machine's limits shall cover that.
    pid: Option<u32>,
    /// Whether it may report on the final model.
    #[serde(default)]
    pub validates_end: bool,
}

impl Ready {
    /// Whether it adds corrections itself, and makes requests.
    pub(super) fn has_second_revision(&self) -> bool {
        self.revision >= Some(2)
    }

    pub(super) fn has_third_revision(&self) -> bool {
        self.revision >= Some(3)
    }

    /// Whether it measures a built-in model's loss.
    pub(super) fn has_fourth_revision(&self) -> bool {
        self.revision >= Some(4)
    }
}

/// The connection to a script.
#[derive(Debug)]
pub(super) struct Script {
    pub stream: BlockingStream,
    pub ready: OnceLock<Ready>,
    /// Whether it has the description. It is locked while that is sent.
    is_described: Mutex<bool>,
    /// Makes its load count as the node's.
    process: Mutex<Option<Companion>>,
}

/// What the session knows about the samples of its latest command, and the engine's calls do not say.
#[derive(Debug, Default)]
pub(super) struct Outlook {
    pub samples_per_step: u64,
    /// The number of samples that the script wants to know in advance.
    pub wanted: u64,
    /// The leased positions that probably come next.
    pub upcoming: Vec<u64>,
    pub length: Length,
    /// Whether an update may include this site's gradient.
    pub allows_gradient: bool,
    /// The latest certified state, until the command has taken it.
    pub state: Option<State>,
}

impl Outlook {
    /// The height of the latest rollback's block, or 0. Only the script knows whether its checkpoint is older.
    pub(super) fn rolled_back_at(&self) -> u64 {
        let mut changes = self.state.iter().flat_map(|state| state.control.changes());
        changes.rfind(|(_, change)| change.rollback().is_some()).map_or(0, |(height, _)| *height)
    }
}

/// Passes an input to the session.
struct Inputs(Box<dyn Fn(Input) + Send>);

impl std::fmt::Debug for Inputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inputs")
    }
}

/// Where scripts attach to a session.
#[derive(Debug)]
pub struct ScriptPort {
    pub(super) description: Description,
    /// The rows of a site whose dataset the node reads itself.
    rows: Option<u64>,
    /// Held while a change is reported, so that reports have the order of the changes.
    inputs: Mutex<Inputs>,
    script: Mutex<Option<Arc<Script>>>,
    /// Whether the session has ended. It is set and read with `script` locked.
    is_closed: AtomicBool,
    /// Counts the beginnings and the ends of exchanges, so it is odd during one.
    exchanges: AtomicU64,
    outlook: Mutex<Outlook>,
    validated: Mutex<Validated>,
    loopback: Mutex<Option<Loopback>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Script {
    /// Sends a line of JSON.
    pub(super) fn send(&self, message: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        (&self.stream).write_all(&line)
    }

    fn describe(&self, description: &Description) -> io::Result<()> {
        let mut is_described = lock(&self.is_described);
        self.stream.set_nonblocking(false)?;
        self.stream.set_write_timeout(Some(FIRST_WORD))?;
        self.send(description)?;
        *is_described = true;
        self.stream.set_write_timeout(None)
    }
}

impl ScriptPort {
    /// `report` gives the session the inputs that say when a script comes and goes. It may block.
    pub fn new(
        description: Description,
        rows: Option<u64>,
        report: impl Fn(Input) + Send + 'static,
    ) -> ScriptPort {
        let inputs = Mutex::new(Inputs(Box::new(report)));
        let (script, is_closed, exchanges, outlook, validated, loopback) = Default::default();
        ScriptPort { description, rows, inputs, script, is_closed, exchanges, outlook, validated, loopback }
    }

    /// Also accepts scripts over TCP, if they cannot use the local socket. They find the address and the `secret` in `folder`.
    pub fn listen(self: &Arc<ScriptPort>, folder: &Path, secret: Hash) -> io::Result<()> {
        *lock(&self.loopback) = Loopback::is_needed()
            .then(|| Loopback::start(Arc::downgrade(self), folder, secret))
            .transpose()?;
        Ok(())
    }

    /// Takes over a client of the local socket, unless another script is attached.
    pub fn attach(self: &Arc<ScriptPort>, stream: BlockingStream) -> Result<(), String> {
        let mut current = lock(&self.script);
        if self.is_closed.load(Ordering::Relaxed) {
            // Without a description, the script learns how the session ended from the node's exit code.
            let _ = stream.shutdown(Shutdown::Both);
            return Ok(());
        }
        if current.as_ref().is_some_and(|script| !has_hung_up(&script.stream)) {
            return Err("another script is training this session here; to run two peers on one machine, give each its own data \
                        folder"
                .into());
        }
        // A refusal only makes the copies slower.
        let _ = socket2::SockRef::from(&stream).set_send_buffer_size(SEND_BUFFER);
        let script = Arc::new(Script {
            stream,
            ready: OnceLock::new(),
            is_described: Mutex::default(),
            process: Mutex::default(),
        });
        *current = Some(script.clone());
        let port = self.clone();
        let greeting = std::thread::Builder::new().name("script".into()).spawn(move || {
            if let Err(error) = port.greet(&script) {
                tracing::debug!(%error, "a script left before it trained");
                port.detach(&script);
            }
        });
        greeting.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
    }

    /// Describes the session, and waits until the script is ready.
    fn greet(&self, script: &Arc<Script>) -> io::Result<()> {
        // The end of the previous script may not have been noticed yet.
        self.report(script, Input::TrainerDetached);
        script.describe(&self.description)?;
        let mut line = String::new();
        // The script sends nothing more until it gets a command, so the buffer may be dropped.
        BufReader::new((&script.stream).take(MAX_LINE)).read_line(&mut line)?;
        let ready: Ready = serde_json::from_str(&line)?;
        if ready.rows == 0 && self.rows.is_none() {
            return Err(io::Error::other("its dataset is empty"));
        }
        script.ready.get_or_init(|| ready);
        *lock(&script.process) = ready.pid.map(Companion::new);
        let rows = u32::try_from(self.rows.unwrap_or(ready.rows)).unwrap_or(u32::MAX);
        self.report(script, Input::TrainerAttached { ranks: ready.ranks, rows });
        Ok(())
    }

    /// Tells the session, unless another script has taken the place of this one.
    fn report(&self, script: &Arc<Script>, input: Input) {
        let inputs = lock(&self.inputs);
        let is_current = lock(&self.script).as_ref().is_some_and(|current| Arc::ptr_eq(current, script));
        if is_current {
            (inputs.0)(input);
        }
    }

    /// Closes a connection that has failed.
    pub(super) fn detach(&self, script: &Arc<Script>) {
        self.report(script, Input::TrainerDetached);
        *lock(&script.process) = None;
        let _ = script.stream.shutdown(Shutdown::Both);
    }

    /// Runs an exchange with the script, and closes the connection if that fails.
    pub(super) fn exchange(
        &self,
        script: &Arc<Script>,
        exchange: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.exchanges.fetch_add(1, Ordering::Relaxed);
        let outcome = exchange();
        self.exchanges.fetch_add(1, Ordering::Relaxed);
        outcome.inspect_err(|error| {
            tracing::debug!(%error, "the training script has disconnected");
            self.detach(script);
        })
    }

    /// A number that identifies the exchange in which the node waits for the script, if there is one.
    pub fn open_exchange(&self) -> Option<u64> {
        Some(self.exchanges.load(Ordering::Relaxed)).filter(|count| count % 2 == 1)
    }

    /// Whether a script has connected and loaded its model.
    pub fn has_script(&self) -> bool {
        self.script().is_some()
    }

    /// The script, if one is ready.
    pub(super) fn script(&self) -> Option<Arc<Script>> {
        lock(&self.script).clone().filter(|script| script.ready.get().is_some())
    }

    /// Notes the samples of a training command that `session` has just given.
    pub fn look_ahead(&self, session: &Session, charter: &Charter) {
        let length = Length::of(charter, &session.state().control);
        let steps = self.script().and_then(|script| script.ready.get().map(|ready| ready.lookahead));
        let samples_per_step = session.samples_per_step();
        let wanted = steps.unwrap_or(0).min(MAX_LOOKAHEAD) * samples_per_step;
        let (upcoming, state) = (session.upcoming_samples(wanted), Some(session.state().clone()));
        let allows_gradient = !self.description.withholds_gradients
            && (!charter.is_masked() || masks_hide_gradients(&session.state().control));
        *lock(&self.outlook) = Outlook { samples_per_step, wanted, upcoming, length, allows_gradient, state };
    }

    /// What the script has done besides training.
    pub fn validated(&self) -> MutexGuard<'_, Validated> {
        lock(&self.validated)
    }

    pub(super) fn outlook(&self) -> MutexGuard<'_, Outlook> {
        lock(&self.outlook)
    }

    /// Tells the script that the session has ended: whether it is complete, or else its error. A script gets either the
    /// description and this message, or neither.
    pub fn close(&self, is_complete: Result<bool, String>) {
        *lock(&self.loopback) = None;
        let script = {
            let mut current = lock(&self.script);
            self.is_closed.store(true, Ordering::Relaxed);
            current.take()
        };
        let Some(script) = script else { return };
        let is_described = lock(&script.is_described);
        if *is_described {
            let (complete, error) = (is_complete == Ok(true), is_complete.err());
            // A script that does not listen gets the end of the stream instead.
            let _ = script.stream.set_write_timeout(Some(LAST_WORD));
            let _ =
                script.send(&serde_json::json!({ "command": "end", "complete": complete, "error": error }));
        }
        let _ = script.stream.shutdown(Shutdown::Both);
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::path::PathBuf;

    use driftless_protocol::agreed::committee::Committee;
    use driftless_protocol::agreed::manifest::{Data, Manifest};
    use serde_json::Value;

    use super::*;

    /// The messages that a script gets if `act` attaches it and closes the port.
    fn received(act: impl FnOnce(&Arc<ScriptPort>, BlockingStream, &BlockingStream)) -> Vec<Value> {
        let committee = Committee::Elected { creator: Default::default() };
        let data = Data::Private { max_tokens_per_slot: 1 };
        let manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
        let charter = Charter::new(Manifest { name: "test".into(), ..manifest }).unwrap();
        let description = Description::of(&charter, Path::new("."), None, |_| PathBuf::new()).unwrap();
        let port = Arc::new(ScriptPort::new(description, None, drop));
        let (ours, theirs) = BlockingStream::pair().unwrap();
        theirs.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        act(&port, ours, &theirs);
        BufReader::new(theirs).lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect()
    }

    #[test]
    fn a_script_gets_the_description_and_the_end_or_neither() {
        let late = received(|port, stream, _| {
            port.close(Ok(true));
            port.attach(stream).unwrap();
        });
        assert_eq!(late, [] as [Value; 0]);

        let early = received(|port, stream, theirs| {
            port.attach(stream).unwrap();
            BufReader::new(theirs).read_line(&mut String::new()).unwrap();
            port.close(Ok(true));
        });
        assert_eq!(early, [serde_json::json!({ "command": "end", "complete": true, "error": null })]);

        let meanwhile = received(|port, stream, _| {
            port.attach(stream).unwrap();
            port.close(Ok(true));
        });
        let kinds: Vec<bool> = meanwhile.iter().map(|message| message["command"] == "end").collect();
        assert!(matches!(kinds[..], [] | [false, true]), "{meanwhile:?}");
    }
}
