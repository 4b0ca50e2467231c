//! A stored session for tests, here and in the commands.

use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{
    Announcement, Block, Certificate, CertifiedBlock, Closing, Counted, Height, Item, Payload, Slot, Step,
    Vote, Work,
};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, Manifest, SignedManifest};
use driftless_protocol::agreed::state::State;
use driftless_protocol::agreed::transition::{self, CandidateJob, Parent};
use driftless_protocol::basics::identity::{Domain, Scope, Signer};
use driftless_protocol::method::Method;
use driftless_protocol::model::{GptShape, Model};
use driftless_protocol::session::event::{Record, Snapshot};

use crate::store::{Folder, Options, SessionFolder, SessionStore};

/// A sole-voter run, stored as a node would store it.
pub struct Run {
    pub dir: tempfile::TempDir,
    pub voter: Signer,
    pub charter: Arc<Charter>,
    pub(crate) store: SessionStore,
    pub state: State,
    pub(crate) head: Hash,
}

impl Run {
    pub(crate) fn new() -> Run {
        let dir = tempfile::tempdir().unwrap();
        let voter = Signer::from_seed([1; 32]);
        let mut preset = Manifest::preset("gpt:tiny").unwrap();
        preset.model = Model::Gpt(GptShape { layers: 2, heads: 1, width: 4, context: 8, vocabulary: 256 });
        let Method::StreamingDiLoCo(method) = &mut preset.method else { unreachable!() };
        method.fragments = 2;
        let data = Data::Private { max_tokens_per_slot: 1 << 20 };
        let manifest = preset.manifest(Committee::SoleVoter { key: voter.key() }, data);
        let manifest = Manifest { name: "verified".into(), ..manifest };
        let genesis = Charter::new(manifest.clone()).unwrap().genesis_state().digest();
        let manifest = Manifest { genesis, ..manifest };
        let charter = Arc::new(Charter::new(manifest.clone()).unwrap());
        let signed = SignedManifest::seal(manifest, &voter).unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        let store = SessionStore::create(&folder, &signed, &charter, Options::default()).unwrap();
        let (state, head) = (charter.genesis_state(), charter.session);
        Run { dir, voter, charter, store, state, head }
    }

    /// A run of this many blocks.
    pub fn of(heights: Height) -> Run {
        let mut run = Run::new();
        (0..heights).for_each(|_| run.add_block());
        run
    }

    pub fn add_block(&mut self) {
        let closing = self.closing();
        let (block, next) = self.block(vec![Item::Close(closing)]);
        self.keep(block, next);
    }

    pub(crate) fn keep(&mut self, block: Block, next: State) {
        let certified = certify(&self.voter, self.charter.session, block);
        self.head = certified.block.hash();
        self.state = next;
        self.store.persist(&Record::Block(certified), true).unwrap();
    }

    /// The next slot, with the sole voter's contribution.
    pub(crate) fn closing(&mut self) -> Closing {
        let before = self.state.control.height;
        let slot = Slot { stream: (before % 2) as u16, ordinal: (before / 2) as u32 };
        let values = vec![0.25; self.charter.lengths[usize::from(slot.stream)]];
        let mut bytes = Vec::new();
        self.charter.manifest.method.codec().unwrap().encode(&values, 1, &mut bytes).unwrap();
        let (root, length) = (Hash::of(&bytes), bytes.len() as u64);
        self.store.persist(&Record::Blob { root, bytes }, true).unwrap();
        let work = Work { steps: 1, tokens: 8, ..Work::default() };
        let base = self.state.base(&self.charter.manifest.method, slot).digest();
        let announcement = Announcement { slot, base, payload: Payload::Blob { root, length }, work };
        let signed = self.voter.seal(Domain::Announcement, scope(self.charter.session), announcement);
        let Announcement { payload, work, .. } = signed.content;
        Closing { slot, counted: vec![Counted { member: 0, payload, work, signature: signed.signature }] }
    }

    /// The block with these items, and the state after it.
    pub(crate) fn block(&self, items: Vec<Item>) -> (Block, State) {
        let parent = Parent { state: &self.state, hash: self.head };
        let plan = transition::check(&self.charter, parent, &items).unwrap();
        let job = CandidateJob::new(0, self.charter.clone(), self.state.clone(), plan);
        let reader = self.store.reader();
        let next = job.run(&mut |root| reader.blob(root).map_err(|error| error.to_string())).unwrap();
        let height = self.state.control.height + 1;
        (Block { height, generation: 0, parent: self.head, items, digest: next.digest() }, next)
    }

    /// The last block as it is on disk.
    pub fn last(&self) -> CertifiedBlock {
        self.store.reader().read_blocks(self.state.control.height, 1, 1 << 20).unwrap().remove(0)
    }

    pub fn snapshot(&mut self, block: CertifiedBlock, state: State) {
        self.store.persist(&Record::Snapshot(Snapshot { block: Some(block), state }), true).unwrap();
    }

    pub fn folder(&self) -> SessionFolder {
        self.store.folder().clone()
    }
}

pub(crate) fn scope(session: Hash) -> Scope {
    Scope { session, generation: 0 }
}

pub(crate) fn certify(signer: &Signer, session: Hash, block: Block) -> CertifiedBlock {
    let vote = Vote { height: block.height, attempt: 0, step: Step::Precommit, block: Some(block.hash()) };
    let signature = signer.sign(Domain::Vote, scope(session), &vote);
    CertifiedBlock { block, certificate: Certificate { attempt: 0, precommits: vec![(0, signature)] } }
}
