//! Creates the keys, manifest and folders of a test session using the product's own
//! code.
//!
//! Each folder holds an invitation that names the other peers, so that `driftless run` dials them.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless::SessionConfig;
use driftless_network::blobs::BlobStore;
use driftless_network::control::peer_of;
use driftless_presets::presets::Overrides;
use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::agreed::manifest::{Admission, DeadlineBounds, Manifest, Pacing, Preset};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::Combine;
use driftless_runtime::session::node::NewSession;
use driftless_runtime::store::{Folder, Options as StoreOptions, SessionStore};
use driftless_tests::peers::failure::Failure;

/// The configuration of a test session, which has no token limit.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The random seed for keys and samples.
    pub seed: u64,
    /// Its name.
    pub name: String,
    /// Model, method, training.
    pub preset: Preset,
    /// The text to train on.
    pub text: PathBuf,
    /// Bounds of slot deadlines.
    pub deadline: DeadlineBounds,
    /// How many of the first peers vote. The others know only the voters' addresses.
    pub voters: usize,
    /// The aggregation.
    pub combine: Combine,
}

impl Settings {
    /// A session whose peers all vote. The dataset is written to `text`.
    pub fn new(
        name: &str,
        peers: usize,
        preset: Preset,
        text: PathBuf,
        data: &[u8],
    ) -> Result<Settings, Failure> {
        std::fs::write(&text, data).map_err(Failure::system(text.display().to_string()))?;
        let (name, deadline, combine) = (name.into(), DeadlineBounds::default(), Combine::Mean);
        Ok(Settings { seed: 1, name, preset, text, deadline, voters: peers, combine })
    }
}

/// The preset of a model, with some of its values replaced.
pub fn preset(model: &str, overrides: &Overrides) -> Result<Preset, Failure> {
    overrides.apply(Manifest::preset(model).map_err(Failure::setup)?).map_err(Failure::setup)
}

/// A session that was created.
pub struct Session {
    /// Its charter.
    pub charter: Arc<Charter>,
    /// The peers' folders.
    pub folders: Vec<Folder>,
}

/// Creates a session in `dir`, whose peers listen at `addresses`.
pub fn create(settings: &Settings, dir: &Path, addresses: &[SocketAddr]) -> Result<Session, Failure> {
    let folders: Vec<Folder> = (0..addresses.len())
        .map(|peer| Folder::create(dir.join(format!("peer-{peer}"))).map_err(Failure::setup))
        .collect::<Result<_, _>>()?;
    let signers: Vec<Signer> = folders
        .iter()
        .enumerate()
        .map(|(peer, folder)| identity(settings.seed, peer, folder))
        .collect::<Result<_, _>>()?;
    let created = manifest(settings, &signers[..settings.voters])?;
    let manifest = &created.manifest;
    let charter = Charter::new(manifest.manifest().clone()).map_err(Failure::setup)?;
    for (peer, folder) in folders.iter().enumerate() {
        let session = folder.session(charter.session);
        let blobs = BlobStore::open(session.blobs()).map_err(Failure::setup)?;
        for path in &created.files.data {
            blobs.insert_file(path).map_err(Failure::setup)?;
        }
        drop(blobs);
        let store = SessionStore::create(folder, manifest, &charter, StoreOptions::default());
        store.and_then(SessionStore::close).map_err(Failure::setup)?;
        let invitation = invitation(&charter, &signers, addresses, peer)?;
        session.put("invitation", invitation.as_bytes()).map_err(Failure::setup)?;
    }
    Ok(Session { charter: Arc::new(charter), folders })
}

/// 32 bytes that follow from the seed and their purpose.
fn key(seed: u64, purpose: &str) -> [u8; 32] {
    Hash::of(format!("{seed}/{purpose}").as_bytes()).0
}

/// The peer's key, from the seed.
fn identity(seed: u64, peer: usize, folder: &Folder) -> Result<Signer, Failure> {
    let path = folder.path().join("identity");
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(&key(seed, &format!("identity {peer}"))))
        .map_err(Failure::system(path.display().to_string()))?;
    folder.identity_or_new().map_err(Failure::setup)
}

/// The manifest; its seed is derived from the run's seed.
fn manifest(settings: &Settings, signers: &[Signer]) -> Result<NewSession, Failure> {
    let creator = signers.first().ok_or_else(|| Failure::setup("a session has peers"))?;
    let mut keys: Vec<_> = signers.iter().map(Signer::key).collect();
    keys.sort_unstable();
    let terms = SessionConfig {
        pacing: Pacing::Uniform,
        name: settings.name.clone(),
        preset: settings.preset.clone(),
        data: vec![settings.text.clone()],
        tokenizer: None,
        parameters: None,
        committee: Committee::Named { keys, quorum: QuorumRule::TwoThirds },
        admission: Admission::Invitation { issuer: creator.key() },
        combine: settings.combine,
        stop_at: None,
        deadline: settings.deadline,
    };
    let generated = driftless::create(&terms, creator).map_err(Failure::setup)?;
    let manifest = Manifest { seed: key(settings.seed, "manifest"), ..generated.manifest.manifest().clone() };
    driftless::complete(manifest, None, generated.files, creator).map_err(Failure::setup)
}

/// The invitation to store in the folder of `peer`.
fn invitation(
    charter: &Charter,
    signers: &[Signer],
    addresses: &[SocketAddr],
    peer: usize,
) -> Result<String, Failure> {
    let session: Hash = charter.session;
    let creator = signers.first().ok_or_else(|| Failure::setup("a session has peers"))?;
    // Not all addresses may fit. Each peer lists those after it, so that one of any two knows the other.
    let turn = signers.iter().zip(addresses).enumerate().cycle().skip(peer + 1);
    let others = turn.take(signers.len() - 1).filter(|(index, _)| *index < charter.initial_seats().len());
    let multiaddress = |(_, (signer, address)): (usize, (&Signer, &SocketAddr))| {
        let id = peer_of(&signer.key()).ok_or_else(|| Failure::setup("a key is not a valid peer id"))?;
        let (ip, port) = (address.ip(), address.port());
        Ok(format!("/ip4/{ip}/udp/{port}/quic-v1/p2p/{id}"))
    };
    let addresses = others.map(multiaddress).collect::<Result<_, Failure>>()?;
    let ticket = Some(Ticket::issue(creator, session, 0));
    let seats = charter.initial_seats();
    let invitation = Invitation { session, height: 0, block: session, seats, addresses, ticket };
    invitation.shortened().to_text().map_err(Failure::setup)
}
