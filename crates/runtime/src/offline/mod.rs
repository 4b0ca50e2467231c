//! Reconstructs a session's latest state from its folder, read-only, whether or not a node is running.
//!
//! It loads the newest snapshot and applies every later block from its blobs, exactly as a peer does,
//! checking certificates and digests.

#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
pub mod site_statistics;
pub mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_compute::{LanguageShape, Shape, huggingface};
use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{CertifiedBlock, Height, Rollback};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::election::Sitting;
use driftless_protocol::agreed::manifest::{Held, Manifest};
use driftless_protocol::agreed::state::{PAGE_BYTES, State};
use driftless_protocol::agreed::transition::{self, CandidateError, CandidateJob, Invalid, Parent};
use driftless_protocol::model::layout::LayoutError;
use driftless_protocol::session::event::Snapshot;

use crate::engine::{EngineSetupError, check_size, parameters, shape_of, trained_shape_of};
use crate::session::node::{NodeError, genesis_state};
use crate::store::{ChainReader, Folder, SessionFolder, StoreError, newest_snapshot, plain, states};

/// Attempts to read, since a running node may delete files in the meantime.
const TRIES: usize = 3;

/// A session as its folder holds it.
#[derive(Debug, Clone)]
pub struct Offline {
    /// Its folder.
    pub folder: SessionFolder,
    /// Its constitution.
    pub charter: Arc<Charter>,
    /// The newest state that the files lead to.
    pub state: State,
    /// The number of later blocks whose contributions are not stored here.
    pub missing: u64,
}

/// Why a folder's state cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The files.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The model's layout.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// A block without a quorum's signatures.
    #[error("block {0} of this folder has no valid certificate")]
    NotCertified(Height),
    /// A block that does not follow from the state before it.
    #[error("block {height} of this folder is not valid: {reason}")]
    Invalid {
        /// Its height.
        height: Height,
        /// The reason.
        reason: Invalid,
    },
    /// The state after a block cannot be computed.
    #[error("the state after block {height} of this folder cannot be computed: {reason}")]
    Candidate {
        /// Its height.
        height: Height,
        /// The reason.
        reason: CandidateError,
    },
    /// The state after a block is not the one that was certified.
    #[error("the state after block {height} has digest {}, but {} was certified", found.short(), expected.short())]
    Digest {
        /// The block's height.
        height: Height,
        /// The certified digest.
        expected: Hash,
        /// The digest here.
        found: Hash,
    },
    /// The genesis state is not the manifest's, or a page of an imported model is not here.
    #[error(transparent)]
    Genesis(#[from] Box<NodeError>),
    /// The model does not fit into this machine's memory.
    #[error(transparent)]
    TooLarge(#[from] EngineSetupError),
    /// No session matches.
    #[error("{0}")]
    NoSession(String),
    /// The dataset is not in the folder.
    #[error("the session's data file {0} is not in this folder")]
    NoText(String),
}

impl Offline {
    /// Whether the session has an end, which this state has not reached.
    pub fn is_unfinished(&self) -> bool {
        let control = &self.state.control;
        self.charter.stop_at(control).is_some()
            && !self.charter.is_complete(control)
            && !control.has_converged()
    }

    /// Whether other peers may have trained on towards the end. No block is decided without a sole voter, and a running node catches up.
    pub fn may_be_behind(&self) -> bool {
        let me = self.folder.data_folder().and_then(|data| data.identity().ok()?);
        let is_sole_voter = me.is_some_and(|me| self.state.control.seats == [me.key()]);
        self.is_unfinished() && !is_sole_voter && !self.folder.is_in_use()
    }

    /// Reads the newest state of a session's folder.
    pub fn load(folder: SessionFolder) -> Result<Offline, OfflineError> {
        let manifest = folder.manifest()?;
        let charter = Charter::new(manifest.manifest().clone())
            .map_err(|source| StoreError::Manifest { file: folder.manifest_path(), source })?;
        let charter = Arc::new(charter);
        let mut tries = 0;
        loop {
            tries += 1;
            let newest = newest_snapshot(&folder, &charter).map_err(OfflineError::from);
            match newest.and_then(|start| replay(&folder, &charter, start, Height::MAX)) {
                // A running node replaced what was being read: begin again with what is there now.
                Err(OfflineError::Store(StoreError::NotFound { .. })) if tries < TRIES => {}
                result => {
                    let (state, missing) = result?;
                    return Ok(Offline { folder, charter, state, missing });
                }
            }
        }
    }

    /// The outer parameters in the engine's order.
    pub fn parameters(&self) -> Result<Vec<f32>, OfflineError> {
        Ok(parameters::from_state(&self.charter, &self.state)?)
    }

    /// The model of one of its states, with LoRA adapters merged in.
    pub fn model(&self, state: &State) -> Result<(Shape, Vec<f32>), OfflineError> {
        let shape = shape_of(&self.charter.manifest.model);
        let parameters = parameters::from_state(&self.charter, state)?;
        let adapted = shape.language().filter(|language| language.adapters.is_some());
        let (Some(adapted), Some(path)) = (adapted, self.base()) else { return Ok((shape, parameters)) };
        let whole = Shape::from(LanguageShape { adapters: None, ..adapted });
        let base = huggingface::load_weights(&path, &whole).map_err(EngineSetupError::from)?;
        Ok((whole, trained_shape_of(&self.charter.manifest.model).merged(base, &parameters)))
    }

    /// The genesis state.
    pub fn beginning(&self) -> Result<State, OfflineError> {
        genesis(&self.folder, &self.charter)
    }

    /// The block that led to the state, with its certificate.
    pub fn certified(&self) -> Result<Option<CertifiedBlock>, OfflineError> {
        for found in ChainReader::open(&self.folder, self.charter.session)? {
            let found = found?;
            if found.block.block.height == self.state.control.height {
                return Ok(Some(found.block));
            }
        }
        Ok(states::read(&self.folder, &self.charter, self.state.control.height)?.and_then(|kept| kept.block))
    }

    /// The files of the session's dataset.
    pub fn texts(&self) -> Result<Vec<PathBuf>, OfflineError> {
        match self.charter.manifest.data.held() {
            Held::ByAll { files, .. } => files
                .iter()
                .map(|file| {
                    let path = self.folder.blobs().join(file.root.to_string());
                    if path.is_file() { Ok(path) } else { Err(OfflineError::NoText(file.name.clone())) }
                })
                .collect(),
            Held::ByEach { .. } => {
                let paths = self.folder.private_data().ok().filter(|paths| !paths.is_empty());
                paths.ok_or_else(|| OfflineError::NoText("(private)".into()))
            }
        }
    }

    /// The session's tokenizer.
    pub fn tokenizer(&self) -> Option<PathBuf> {
        let file = self.charter.manifest.tokenizer.as_ref()?;
        Some(self.folder.blobs().join(file.root.to_string()))
    }

    /// The token and chat template settings of its pretrained model.
    pub fn companions(&self) -> Option<PathBuf> {
        let file = self.charter.manifest.origin.companions()?;
        Some(self.folder.blobs().join(file.root.to_string()))
    }

    /// The LoRA base model.
    pub fn base(&self) -> Option<PathBuf> {
        let file = self.charter.manifest.origin.base()?;
        Some(self.folder.blobs().join(file.root.to_string()))
    }
}

/// Finds the session folder that `argument` names: a folder, or a session of `dir`.
pub fn find(dir: &Path, argument: Option<&str>) -> Result<SessionFolder, OfflineError> {
    let Some(text) = argument else { return pick(&Folder::open(dir)?, None) };
    let path = Path::new(text);
    // A demo's own folder holds a manifest as well.
    if path.join("manifest").is_file() && path.join("chain").is_dir() {
        // Make the path absolute, so that the data folder's lock can be found.
        let path = path.canonicalize().map_err(|error| StoreError::io(path, error))?;
        return Ok(SessionFolder::at(&path));
    }
    if path.is_dir() {
        return pick(&Folder::open(path)?, None);
    }
    pick(&Folder::open(dir)?, Some(text))
}

/// Whether `typed` selects this session: by its name, or by at least 4 digits of its id.
pub fn names(typed: &str, id: &str, name: &str) -> bool {
    let by_id = typed.len() >= 4 && id.len() >= 4 && (id.starts_with(typed) || typed.starts_with(id));
    by_id || (typed == name && !name.is_empty())
}

/// The single session of a folder that matches `name`, a name or an id prefix.
pub fn pick(folder: &Folder, name: Option<&str>) -> Result<SessionFolder, OfflineError> {
    let all = folder.sessions()?;
    let fits = |session: &SessionFolder| match name {
        None => true,
        Some(text) => {
            let name = session.manifest().map(|manifest| manifest.manifest().name.clone());
            names(text, session.prefix().unwrap_or_default(), &name.unwrap_or_default())
        }
    };
    let fitting: Vec<&SessionFolder> = all.iter().filter(|session| fits(session)).collect();
    let list = || {
        let line = |session: &SessionFolder| {
            let name = session.manifest().map_or("(damaged)".into(), |m| m.manifest().name.clone());
            format!("\n  {}  {name}", session.prefix().unwrap_or(""))
        };
        all.iter().map(line).collect::<String>()
    };
    match (fitting.as_slice(), name) {
        ([one], _) => Ok((*one).clone()),
        ([], _) if all.is_empty() => {
            let text = format!(
                "there is no session in {}; create one with `driftless new` or join one with `driftless \
                 join`",
                folder.path().display()
            );
            Err(OfflineError::NoSession(text))
        }
        ([], name) => {
            let text =
                format!("no session here is called {:?}; the sessions are:{}", name.unwrap_or(""), list());
            Err(OfflineError::NoSession(text))
        }
        (_, None) => {
            Err(OfflineError::NoSession(format!("there are several sessions; name one of them:{}", list())))
        }
        (_, Some(name)) => {
            Err(OfflineError::NoSession(format!("{name:?} matches several sessions:{}", list())))
        }
    }
}

/// Applies the blocks from a snapshot, or else from the genesis state, up to a height. Also returns how many could not be applied.
pub fn replay(
    folder: &SessionFolder,
    charter: &Arc<Charter>,
    start: Option<Snapshot>,
    until: Height,
) -> Result<(State, u64), OfflineError> {
    let (mut state, mut head) = match start {
        Some(snapshot) => {
            let head = snapshot.block.as_ref().map_or(charter.session, |block| block.block.hash());
            (snapshot.state, head)
        }
        None => (genesis(folder, charter)?, charter.session),
    };
    let mut missing = 0;
    for found in ChainReader::open(folder, charter.session)? {
        let found = found?;
        if !(state.control.height + 1..=until).contains(&found.block.block.height) {
            continue;
        }
        if missing == 0
            && let Some(next) = apply(folder, charter, &state, head, &found.block)?
        {
            state = next;
            head = found.hash;
        } else {
            missing += 1;
        }
    }
    Ok((state, missing))
}

/// The state after `certified`; `None` if a contribution or a block before it is not here.
pub(crate) fn apply(
    folder: &SessionFolder,
    charter: &Arc<Charter>,
    state: &State,
    head: Hash,
    certified: &CertifiedBlock,
) -> Result<Option<State>, OfflineError> {
    let block = &certified.block;
    let height = block.height;
    if height != state.control.height + 1 {
        return Ok(None);
    }
    if !Sitting::of(&state.control).certifies(charter, certified) {
        return Err(OfflineError::NotCertified(height));
    }
    let parent = Parent { state, hash: head };
    let checked =
        transition::continues(parent, block).and_then(|()| transition::check(charter, parent, &block.items));
    let plan = checked.map_err(|reason| OfflineError::Invalid { height, reason })?;
    let job = CandidateJob::new(0, charter.clone(), state.clone(), plan);
    // Where the contributions were kept, this also checks the voters' mean.
    let has_all = block.blobs().all(|root| folder.blobs().join(root.to_string()).is_file());
    let job = if has_all { job } else { job.applying_result(block) };
    let mut read =
        |root: &Hash| read_contribution(folder, charter, root).ok_or_else(|| "not here".to_string());
    let next = match job.run(&mut read) {
        Ok(next) => next,
        Err(CandidateError::Missing { .. }) => return Ok(None),
        Err(reason) => return Err(OfflineError::Candidate { height, reason }),
    };
    let (expected, found) = (block.digest, next.digest());
    if found == expected { Ok(Some(next)) } else { Err(OfflineError::Digest { height, expected, found }) }
}

pub(crate) fn genesis(folder: &SessionFolder, charter: &Charter) -> Result<State, OfflineError> {
    check_size(&charter.manifest)?;
    let read = |root: &Hash| {
        let page = |folder: &Path| read_blob(folder, root, PAGE_BYTES as u64);
        let bytes = page(&folder.pages()).or_else(|| page(&folder.blobs()));
        bytes.ok_or_else(|| format!("page {} is not in this folder", root.short()))
    };
    Ok(genesis_state(charter, read).map_err(Box::new)?)
}

/// A contribution, a piece of a result or a rollback's parameters, if it is here whole.
pub(crate) fn read_contribution(folder: &SessionFolder, charter: &Charter, root: &Hash) -> Option<Vec<u8>> {
    let longest = charter.lengths.iter().max().copied().unwrap_or(0);
    let longest_blob = |manifest: &Manifest| {
        let piece = manifest.combine.encoding().map_or(0, |encoding| encoding.piece_bytes(longest));
        (manifest.method.blob_bytes(longest) + manifest.wide_bytes()).max(piece)
    };
    let fast = charter.manifest.with_fast_rounds().as_ref().map_or(0, longest_blob);
    let statistics = 4 * charter.manifest.statistics;
    let update = longest_blob(&charter.manifest).max(fast).max(statistics);
    read_blob(&folder.blobs(), root, update.max(Rollback::max_length(charter)))
}

/// Reads a blob of at most `most` bytes, checking its hash.
fn read_blob(folder: &Path, root: &Hash, most: u64) -> Option<Vec<u8>> {
    let bytes = plain::read(&folder.join(root.to_string()), most).ok()?;
    (Hash::of(&bytes) == *root).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn a_session_is_named_by_its_name_or_the_beginning_of_its_id() {
        let id = "0123456789abcdef";
        for typed in ["plays", "0123", id, "0123456789abcdef0123"] {
            assert!(names(typed, id, "plays"), "{typed}");
        }
        for typed in ["play", "012", "", "1234", "0124"] {
            assert!(!names(typed, id, "plays"), "{typed}");
        }
        assert!(!names("", "", "") && !names("abcd", "", ""), "a damaged session has neither");
    }
}
