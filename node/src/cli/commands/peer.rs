//! The hidden `__peer` command: a node that `demo` starts, and that exits with it.
//!
//! It writes its listen addresses to `DIR/addresses` and reports them. It then reads the other peers'
//! addresses from standard input and starts the session. It stops when standard input closes.

use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use driftless_output::Inputs;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::agreed::manifest::{Manifest, SignedManifest};
use libp2p::Multiaddr;
use tokio::sync::{mpsc, oneshot};

use crate::cli::demo::{Addresses, Order};
use crate::daemon::foreground::Foreground;
use crate::daemon::settings::{self, session_options, threads};
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::device::{Compute, Device};
use driftless_runtime::engine::thread::slow_down;
use driftless_runtime::session::node::{self, Node, SessionFiles, SessionOptions};
use driftless_runtime::store::{SessionFolder, StoreError};

/// Time allowed for a graceful shutdown after the parent process has gone.
const GRACE: Duration = Duration::from_secs(10);

/// Options of the hidden peer of `demo`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The session's signed manifest.
    #[arg(long)]
    pub manifest: PathBuf,
    /// The training dataset.
    #[arg(long, num_args = 1..)]
    pub data: Vec<PathBuf>,
    /// Number of CPU threads.
    #[arg(long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// The device to train on.
    #[arg(long, default_value_t = Device::Cpu)]
    pub device: Device,
    /// The invitation, which supplies the admission token.
    #[arg(long)]
    pub invitation: PathBuf,
    /// Keep every blob.
    #[arg(long)]
    pub keep_history: bool,
    /// Slots of stream 0 between two checkpoints.
    #[arg(long, default_value_t = 4)]
    pub checkpoint_every: u32,
    /// Minimum duration of a step, in microseconds.
    #[arg(long, default_value_t = 0)]
    pub least_step: u64,
}

/// Runs until the session ends, or standard input does.
pub(crate) async fn run(options: &Options, dir: PathBuf, output: Output) -> Result<(), CommandError> {
    let (mut instructions, gone) = listen();
    slow_down(Duration::from_micros(options.least_step));
    let tiles = Some(dir.join("tiles.json"));
    let compute = Compute { device: options.device.clone(), tiles, ..Compute::cpu(options.threads) };
    let config = settings::loopback(dir, compute);
    let invitation =
        Invitation::from_text(&super::join::read_invitation(&options.invitation.to_string_lossy())?)?;
    let manifest = read_manifest(&options.manifest)?;
    let mut foreground = Foreground::start(&config, output).await?;
    let session = manifest.id();
    let folder = foreground.node().folder().session(session);
    if !folder.exists() {
        create_folder(foreground.node().clone(), manifest, options.data.clone(), folder).await?;
    }
    write_addresses(foreground.node())?;
    foreground.say_started();
    let Some(Order { peers }) = instructions.recv().await else { return Ok(()) };
    let me = foreground.node().key();
    let others = peers.into_iter().filter(|peer| peer.key != me);
    let peers = others.flat_map(|peer| {
        let addresses = peer.addresses.into_iter().filter_map(|text| text.parse::<Multiaddr>().ok());
        addresses.map(move |address| (Some(peer.key), address)).collect::<Vec<_>>()
    });
    let session_options = SessionOptions {
        peers: peers.collect(),
        ticket: invitation.ticket,
        keep_history: options.keep_history,
        checkpoint_every: options.checkpoint_every,
        ..session_options(&config)
    };
    let folder = foreground.node().folder().session(session);
    foreground.open_with(&folder, session_options).await?;
    foreground
        .run(async move {
            // An error means that the thread exited, so standard input is closed too.
            let _ = gone.await;
        })
        .await
}

/// Reads commands on a separate thread. The second channel signals the end of standard input.
fn listen() -> (mpsc::Receiver<Order>, oneshot::Receiver<()>) {
    let (instructions, receiver) = mpsc::channel(4);
    let (gone, ended) = oneshot::channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            match serde_json::from_str(&line) {
                Ok(instruction) => {
                    // Later commands (addresses of restarted peers) are not needed, because those peers dial
                    // us.
                    let _ = instructions.try_send(instruction);
                }
                Err(error) => tracing::warn!(%error, "cannot parse a command from the parent process"),
            }
        }
        drop(instructions);
        let _ = gone.send(());
        // The parent process is gone, so exit even if the shutdown hangs.
        std::thread::sleep(GRACE);
        std::process::exit(1);
    });
    (receiver, ended)
}

fn read_manifest(path: &Path) -> Result<SignedManifest, CommandError> {
    let failed = |source| CommandError::File { path: path.to_owned(), source };
    let length = std::fs::metadata(path).map_err(failed)?.len();
    if length > Manifest::MAX_SIGNED_BYTES as u64 {
        return Err(CommandError::Failed(format!(
            "{}: the file is too large to be a manifest",
            path.display()
        )));
    }
    let bytes = std::fs::read(path).map_err(failed)?;
    let wrong = |source| StoreError::Manifest { file: path.to_owned(), source };
    Ok(SignedManifest::from_bytes(&bytes).map_err(wrong)?)
}

async fn create_folder(
    node: Node,
    manifest: SignedManifest,
    data: Vec<PathBuf>,
    folder: SessionFolder,
) -> Result<(), CommandError> {
    let made = tokio::task::spawn_blocking(move || {
        node::create_folder(node.folder(), &manifest, &SessionFiles { data, ..SessionFiles::default() })
    });
    made.await.map_err(|error| CommandError::Failed(format!("{}: {error}", folder.path().display())))??;
    Ok(())
}

/// Writes this peer's listen addresses to its folder.
fn write_addresses(node: &Node) -> Result<(), CommandError> {
    let addresses = node.listen_addresses().iter().map(ToString::to_string).collect();
    let path = node.folder().path().join("addresses");
    let text = serde_json::to_string(&Addresses { key: node.key(), addresses });
    let text = text.map_err(|error| CommandError::Failed(error.to_string()))?;
    files::write(&path, text, &Inputs::default())
}
