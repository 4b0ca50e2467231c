//! Joins a session: fetches the manifest and files named by an invitation, and creates the session's folder.

mod copies;
mod files;
mod pieces;
mod reports;
mod swarm;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use driftless_platform::machine::free_disk;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::agreed::manifest::{DataFile, Manifest, ManifestError, SignedManifest};
use driftless_protocol::basics::wire::WireError;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use tokio::time::Instant;

pub use self::copies::{local_copies, model_files};
use self::files::{Download, Downloader, ask_until_delivered};
use super::folder::{self, OWN_TEXTS};
use super::{Node, NodeError, SessionFiles};
use crate::engine::check_size;
use crate::engine::table::{TableReader, TableSettings};
use crate::session::readers::member_ticket;
use crate::session::wait::Scene;
use driftless_datasets::preparation;
use driftless_network::bandwidth::Caps;
use driftless_network::blobs::{BlobStore, Traffic};
use driftless_network::control::RequestError;

/// How long an invitation's addresses may take to answer.
pub(super) const ANSWER: Duration = Duration::from_secs(30);

/// After a refusal, how long to wait for other members, since the refusing one may be behind.
const OTHERS: Duration = Duration::from_secs(3);

/// Retry interval for a peer that does not run the session.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// A disk with fewer free bytes counts as full.
const NEARLY_FULL: u64 = 16 << 20;

/// Why a peer that answers gives no manifest.
#[derive(Debug, thiserror::Error)]
enum Wrong {
    /// It refuses this key.
    #[error(
        "the session admits only invited peers, and this invitation is for another key, was already used, \
         or was revoked; ask the session's creator for a new one"
    )]
    Refused,
    /// Its reply is invalid.
    #[error("{0}")]
    Answer(String),
    /// Its manifest needs a later release.
    #[error("{0}")]
    NeedsUpdate(String),
}

/// Progress of joining a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinProgress {
    /// The manifest is here and checked.
    Manifest {
        /// The session's name.
        name: String,
        /// The parent session and height, if it has one.
        parent: Option<(Hash, Height)>,
    },
    /// A file is being fetched.
    Fetching {
        /// Its name.
        name: String,
        /// Its length in bytes.
        length: u64,
    },
    /// Progress of all downloads together.
    Arrived {
        /// Bytes downloaded.
        bytes: u64,
        /// Total bytes.
        length: u64,
    },
    /// This site has very few rows.
    FewRows {
        /// The number of rows.
        rows: usize,
    },
    /// This peer will only follow.
    OnlyFollows {
        /// The reason.
        what: String,
        /// What to do in order to train.
        remedy: String,
    },
}

/// What to tell the user when an outage has begun, or ended.
pub fn outage_note(has_begun: bool) -> &'static str {
    match has_begun {
        true => "waiting for a connection to the session's peers; the download will continue by itself",
        false => "connected again; the download continues",
    }
}

/// A site with fewer rows than this gets a note.
const FEW_ROWS: usize = 30;

/// How this peer's own dataset is read.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    /// The columns to read, or none to detect them.
    pub columns: &'a [String],
    /// Receives each line about what was found.
    pub note: &'a (dyn Fn(&str) + Sync),
}

/// Stores as much of a session's model as it can get from outside the session. Downloads are charged to the `Traffic`.
pub type ModelSource<'a> = dyn Fn(Charter, Arc<BlobStore>, Arc<Traffic>) -> BoxFuture<'a, ()> + Sync + 'a;

/// What a caller adds to a join.
pub struct JoinHooks<'a, 'b> {
    pub progress: &'a mut (dyn FnMut(JoinProgress) + Send),
    /// Is told when the download begins to wait for a connection, and when it has one again.
    pub outage: &'a (dyn Fn(bool) + Sync),
    /// Is tried after the data folder's other sessions, and before the peers.
    pub model: Option<&'a ModelSource<'b>>,
}

impl Node {
    /// Fetches the manifest and the files of the invitation's session (or takes `data`, whose
    /// hashes must match) and makes its folder.
    pub fn join<'a, 'b: 'a>(
        &'a self,
        invitation: &'a Invitation,
        data: Vec<PathBuf>,
        reading: Reading<'a>,
        caps: Caps,
        hooks: JoinHooks<'a, 'b>,
    ) -> BoxFuture<'a, Result<Hash, NodeError>> {
        Box::pin(async move {
            let JoinHooks { progress, outage, model } = hooks;
            let session = invitation.session;
            if self.inner.folder.session(session).exists() {
                self.take_moved(session, data, reading).await?;
                return Ok(session);
            }
            let (manifest, peer) = self.fetch_manifest(invitation).await?;
            let charter = Charter::new(manifest.manifest().clone())?;
            let mut seats = invitation.seats.clone();
            seats.sort_unstable();
            let mut first_voters = charter.initial_seats();
            first_voters.sort_unstable();
            // Voters elected since then are checked against the chain.
            let grows =
                matches!(charter.manifest.committee, Committee::Elected { .. }) && invitation.height > 0;
            if seats != first_voters && !grows {
                return Err(NodeError::Committee);
            }
            check_size(&charter.manifest)?;
            if charter.manifest.model.is_external() && !data.is_empty() {
                return Err(NodeError::ExternalData);
            }
            let parent = charter.manifest.origin.parent().map(|parent| (parent.session, parent.height));
            progress(JoinProgress::Manifest { name: charter.manifest.name.clone(), parent });
            let scene = Scene::new(&charter, self.key(), caps);
            let issuer = charter.token_issuer().unwrap_or_default();
            let contributes = |ticket: Ticket| ticket.lets_contribute(charter.session, issuer, self.key());
            if let Some((what, remedy)) = scene.only_follows(
                &charter,
                member_ticket(&charter, invitation.ticket.as_ref()).is_some_and(contributes),
            ) && !self.inner.folder.session(session).has_no_data()
            {
                progress(JoinProgress::OnlyFollows { what, remedy });
            }
            let download = Download { invitation, peer, caps, progress: &mut *progress, outage };
            let fetched = self.fetch_files(&charter, download, data, reading, model).await;
            let (files, rows) = fetched.inspect_err(|_| self.discard_if_full(session))?;
            if let Some(rows @ ..FEW_ROWS) = rows {
                progress(JoinProgress::FewRows { rows });
            }
            let this = self.clone();
            let is_public = !charter.manifest.data.is_private();
            let made =
                tokio::task::spawn_blocking(move || super::create_folder(this.folder(), &manifest, &files))
                    .await;
            if is_public {
                // The files are stored as blobs now.
                let _ = std::fs::remove_dir_all(self.inner.folder.session(session).path().join(OWN_TEXTS));
            }
            made.map_err(|error| NodeError::Crashed(error.to_string()))?
                .inspect_err(|_| self.discard_if_full(session))
        })
    }

    /// Gets the session's files, and returns them with the rows of a site's own table. The user's `data` is checked before the
    /// model's long download, and before the folder is created, so that the user can retry with other files.
    async fn fetch_files(
        &self,
        charter: &Charter,
        download: Download<'_>,
        data: Vec<PathBuf>,
        reading: Reading<'_>,
        model: Option<&ModelSource<'_>>,
    ) -> Result<(SessionFiles, Option<usize>), NodeError> {
        let (manifest, blobs) = (&charter.manifest, self.inner.folder.session(charter.session).blobs());
        let Download { invitation, peer, caps, progress, outage } = download;
        let download = Download { invitation, peer, caps, progress: &mut *progress, outage };
        let mut downloader = Downloader::start(self, charter, download, !data.is_empty())?;
        if let Some(downloader) = &mut downloader {
            downloader.fetch_others().await?;
        }
        let path = |file: &DataFile| blobs.join(file.root.to_string());
        let data = match data.is_empty() {
            true => charter.texts().iter().map(path).collect(),
            false => self.own_texts(manifest, data, reading).await?,
        };
        let rows = self.check_table(manifest, &data, reading).await?;
        if let Some(mut downloader) = downloader {
            let (home, store) = (self.inner.folder.clone(), downloader.plane.store().clone());
            if downloader.lacks_model() {
                let (charter, store, data) = (charter.clone(), store.clone(), data.clone());
                let taking = move || {
                    folder::insert_data(&charter, &store, &data)
                        .map(|()| copies::take(&home, &charter, &store))
                };
                tokio::task::spawn_blocking(taking)
                    .await
                    .map_err(|error| NodeError::Crashed(error.to_string()))??;
            }
            if let Some(model) = model.filter(|_| downloader.lacks_model()) {
                model(charter.clone(), store, downloader.plane.traffic().clone()).await;
            }
            downloader.finish().await?;
        }
        let tokenizer = manifest.tokenizer.as_ref().map(path);
        Ok((SessionFiles { data, tokenizer, ..SessionFiles::default() }, rows))
    }

    /// Compares a site's own table with the session's schema, and returns its number of rows.
    async fn check_table(
        &self,
        manifest: &Manifest,
        files: &[PathBuf],
        reading: Reading<'_>,
    ) -> Result<Option<usize>, NodeError> {
        let folder = self.inner.folder.session(manifest.id());
        if files.is_empty() && folder.has_no_data() {
            return Ok(None);
        }
        let reader = TableReader::of(manifest, &folder)?;
        let Some(reader) = reader.filter(|_| manifest.data.is_private()) else { return Ok(None) };
        if files.is_empty() {
            return Err(NodeError::PrivateData);
        }
        let files = files.to_vec();
        let checking = tokio::task::spawn_blocking(move || reader.check(&files));
        let (rows, lines) = checking.await.map_err(|error| NodeError::Crashed(error.to_string()))??;
        lines.iter().for_each(|line| (reading.note)(line));
        Ok(Some(rows as usize))
    }

    /// Deletes the downloads of a failed join if they have filled the disk. Otherwise the next try resumes them.
    fn discard_if_full(&self, session: Hash) {
        let folder = self.inner.folder.session(session);
        if !folder.exists() && free_disk(self.inner.folder.path()).is_ok_and(|free| free < NEARLY_FULL) {
            let _ = std::fs::remove_dir_all(folder.blobs());
        }
    }

    /// Updates the paths of private data files that have moved, or restores the shards of a shared dataset.
    async fn take_moved(
        &self,
        session: Hash,
        data: Vec<PathBuf>,
        reading: Reading<'_>,
    ) -> Result<(), NodeError> {
        let folder = self.inner.folder.session(session);
        let manifest = folder.manifest()?;
        if data.is_empty() {
            return Ok(());
        }
        if folder.shard_index(&Charter::new(manifest.manifest().clone())?)?.is_some() {
            let index = self.own_texts(manifest.manifest(), data, reading).await;
            let adopted = index.and_then(|index| folder::adopt_shards(&folder, &index));
            let _ = std::fs::remove_dir_all(folder.path().join(OWN_TEXTS));
            return adopted;
        }
        if !manifest.manifest().data.is_private() {
            return Ok(());
        }
        self.check_table(manifest.manifest(), &data, reading).await?;
        let data = self.own_texts(manifest.manifest(), data, reading).await?;
        folder::keep_private_list(&BlobStore::open(folder.blobs())?, &data)?;
        // Delete the converted copies of the previous files.
        let old = std::fs::read_dir(folder.path().join(OWN_TEXTS)).into_iter().flatten().flatten();
        old.map(|entry| entry.path()).filter(|path| !data.contains(path)).for_each(|path| {
            let _ = std::fs::remove_file(path);
        });
        Ok(())
    }

    /// Converts a language model's dataset into the session's folder where necessary.
    async fn own_texts(
        &self,
        manifest: &Manifest,
        data: Vec<PathBuf>,
        reading: Reading<'_>,
    ) -> Result<Vec<PathBuf>, NodeError> {
        if !manifest.model.is_of_texts() && manifest.data.schema().is_none() || data.is_empty() {
            return Ok(data);
        }
        let folder = self.inner.folder.session(manifest.id());
        let (manifest, columns) = (manifest.clone(), reading.columns.to_vec());
        let encoding = TableSettings::read(&folder)?.encoding;
        let made = tokio::task::spawn_blocking(move || {
            preparation::for_session(
                &manifest,
                &folder.blobs(),
                &data,
                (&columns, encoding),
                &folder.path().join(OWN_TEXTS),
            )
        });
        let (files, notes) = made.await.map_err(|error| NodeError::Crashed(error.to_string()))??;
        notes.iter().for_each(|line| (reading.note)(line));
        Ok(files)
    }

    pub async fn fetch_manifest(
        &self,
        invitation: &Invitation,
    ) -> Result<(SignedManifest, PeerKey), NodeError> {
        if let Some(problem) = super::clock::problem(std::time::SystemTime::now()) {
            return Err(NodeError::Fetch { what: "the session".into(), reason: problem.into() });
        }
        let addresses = invitation.addresses.iter().filter_map(|address| address.parse().ok());
        let peers: Vec<(Option<PeerKey>, Multiaddr)> = addresses.map(|address| (None, address)).collect();
        let seed_addresses = self.keep(&peers);
        tokio::select! {
            answer = self.ask_around(invitation) => answer,
            () = seed_addresses.keep_knocking() => unreachable!("dialling continues until the manifest arrives"),
        }
    }

    /// A peer's latest control page. It is not verified, so it serves only for estimates.
    pub async fn fetch_control_page(&self, session: Hash, peer: PeerKey) -> Option<Vec<u8>> {
        let question = Message::GetSnapshot { since: Height::MAX }.to_bytes();
        let reply = tokio::time::timeout(OTHERS, self.inner.control.request(session, peer, question)).await;
        match Message::from_reply_bytes(&reply.ok()?.ok()?).ok()? {
            Message::Snapshot(offer) => Some(offer?.control),
            _ => None,
        }
    }

    /// Asks every peer that is or becomes connected for the session's manifest.
    async fn ask_around(&self, invitation: &Invitation) -> Result<(SignedManifest, PeerKey), NodeError> {
        let mut wrong: Option<Wrong> = None;
        let mut elsewhere: BTreeMap<PeerKey, Option<IpAddr>> = BTreeMap::new();
        let mut connected = self.inner.router.connected();
        let mut deadline = Instant::now() + ANSWER;
        loop {
            let peers = connected.borrow_and_update().clone();
            for (peer, seen) in peers {
                match self.ask_manifest(invitation, peer).await {
                    Ok(Some(manifest)) => return Ok((manifest, peer)),
                    // It may only just have been started.
                    Ok(None) => {
                        elsewhere.insert(peer, seen.address);
                    }
                    Err(reason) => {
                        if matches!(reason, Wrong::Refused | Wrong::NeedsUpdate(_)) {
                            deadline = deadline.min(Instant::now() + OTHERS);
                        }
                        wrong = Some(reason);
                    }
                }
            }
            let now = Instant::now();
            if now >= deadline {
                let mut tried = self.inner.router.tried();
                elsewhere.into_values().for_each(|ip| tried.elsewhere(ip));
                return Err(match wrong {
                    Some(reason) => {
                        NodeError::Fetch { what: "the manifest".into(), reason: reason.to_string() }
                    }
                    None => NodeError::Unreachable(tried.text(super::private_addresses_note(invitation))),
                });
            }
            let _ = tokio::time::timeout_at(deadline.min(now + ASK_AGAIN), connected.changed()).await;
        }
    }

    /// The manifest, if the peer runs the session.
    async fn ask_manifest(
        &self,
        invitation: &Invitation,
        peer: PeerKey,
    ) -> Result<Option<SignedManifest>, Wrong> {
        let session = invitation.session;
        let mut question = Message::GetManifest;
        loop {
            let reply =
                match ask_until_delivered(|| self.inner.control.request(session, peer, question.to_bytes()))
                    .await
                {
                    Ok(reply) => reply,
                    Err(RequestError::BadReply(reason)) => return Err(Wrong::Answer(reason)),
                    Err(_) => return Ok(None),
                };
            let answer =
                Message::from_reply_bytes(&reply).map_err(|error| Wrong::Answer(error.to_string()))?;
            question = match (answer, question, &invitation.ticket) {
                (Message::Manifest(bytes), ..) => {
                    return SignedManifest::open(&bytes, session).map(Some).map_err(|error| match error {
                        ManifestError::Wire(WireError::NeedsUpdate { reason, .. }) => {
                            Wrong::NeedsUpdate(reason)
                        }
                        error => Wrong::Answer(error.to_string()),
                    });
                }
                // The session answers only invited peers, so present the invitation and ask again.
                (Message::Refused, Message::GetManifest, Some(ticket)) => {
                    Message::Show(ticket.admit(session, self.key()))
                }
                (Message::Hello { .. }, Message::Show(_), _) => Message::GetManifest,
                (Message::Refused, ..) => return Err(Wrong::Refused),
                _ => return Err(Wrong::Answer("the peer sent an unexpected reply".into())),
            };
        }
    }
}
