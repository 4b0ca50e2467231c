//! What a session's genesis state is made of.
//!
//! A session that is founded on another one names it: which session, at which height, the digest that
//! was certified there, and the two parts of that digest, so that the pages can be no others than the
//! parent's. What is not a tensor begins anew, but for two numbers: where the order of training samples
//! goes on, and how many tokens the model has seen, which is where its learning rate stands. The order
//! itself follows from the manifest's seed, which is the parent's.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{DataFile, text};
use crate::agreed::block::Height;
use crate::agreed::membership::Progress;
use crate::agreed::state::{Page, State, digest_of};
use crate::basics::identity::Hash;

/// Where the genesis state comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Origin {
    /// The seed alone.
    #[default]
    Seed,
    /// An imported model: roots of the pages of its outer parameters, in digest order.
    Imported(Vec<Hash>),
    /// Another session's state.
    Session(Parent),
    /// Any of these, with files of the model that others trained.
    Model(Accompanied),
}

/// A beginning, and what belongs to its model.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Accompanied {
    /// As of an imported model; empty where nothing of it is trained, or with a parent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pages: Vec<Hash>,
    /// As of another session's state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<Parent>,
    /// What the model's folder said of tokens and chats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub companions: Option<DataFile>,
    /// The model itself, where its adapters are trained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<DataFile>,
}

/// The state of another session that this one was founded on.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Parent {
    /// The other session's id.
    pub session: Hash,
    /// The height of the state.
    pub height: Height,
    /// Its digest, as that session's voters certified it.
    pub digest: Hash,
    /// Hash of its control page.
    pub control: Hash,
    /// Roots of its pages, all arrays, in digest order.
    pub pages: Vec<Hash>,
    /// The first position in the order of samples that it had granted to nobody.
    pub position: u64,
    /// Tokens that it had counted.
    pub tokens: u64,
    /// Drawn when the session was founded: two foundings on one state are two sessions.
    #[serde(with = "text::seed")]
    pub nonce: [u8; 32],
}

impl Parent {
    /// The `state` of `session` as something to found on.
    pub fn of(session: Hash, state: &State, nonce: [u8; 32]) -> Parent {
        Parent {
            session,
            height: state.control.height,
            digest: state.digest(),
            control: state.control.hash(),
            pages: state.pages().map(Page::hash).collect(),
            position: state.control.pool.next,
            tokens: state.control.counted_tokens,
            nonce,
        }
    }

    /// Whether the digest is that of the control page and the pages.
    pub(super) fn adds_up(&self) -> bool {
        self.digest == digest_of(std::iter::once(self.control).chain(self.pages.iter().copied()))
    }
}

impl Origin {
    /// Roots of the pages that are no function of the seed: whoever joins needs them.
    pub fn pages(&self) -> &[Hash] {
        match self {
            Origin::Seed => &[],
            Origin::Imported(pages) => pages,
            Origin::Session(parent) => &parent.pages,
            Origin::Model(model) => model.parent.as_ref().map_or(&model.pages, |parent| &parent.pages),
        }
    }

    /// The same with what came with the model, and with the model where its adapters are trained.
    #[must_use]
    pub fn with_files(self, companions: Option<DataFile>, base: Option<DataFile>) -> Origin {
        if companions.is_none() && base.is_none() {
            return self;
        }
        let model = match self {
            Origin::Seed => Accompanied::default(),
            Origin::Imported(pages) => Accompanied { pages, ..Accompanied::default() },
            Origin::Session(parent) => Accompanied { parent: Some(parent), ..Accompanied::default() },
            Origin::Model(model) => model,
        };
        Origin::Model(Accompanied { companions, base, ..model })
    }

    /// What came with the model.
    pub fn companions(&self) -> Option<&DataFile> {
        self.model()?.companions.as_ref()
    }

    /// The model whose adapters are trained.
    pub fn base(&self) -> Option<&DataFile> {
        self.model()?.base.as_ref()
    }

    fn model(&self) -> Option<&Accompanied> {
        match self {
            Origin::Model(model) => Some(model),
            Origin::Seed | Origin::Imported(_) | Origin::Session(_) => None,
        }
    }

    /// The session that this one was founded on.
    pub fn parent(&self) -> Option<&Parent> {
        match self {
            Origin::Session(parent) => Some(parent),
            Origin::Model(model) => model.parent.as_ref(),
            Origin::Seed | Origin::Imported(_) => None,
        }
    }

    /// What was done before the first block.
    pub fn progress(&self) -> Progress {
        self.parent().map_or(Progress::default(), |parent| Progress {
            position: parent.position,
            tokens: parent.tokens,
        })
    }

    /// For a manifest's text, which says nothing of the usual.
    pub(super) fn is_seed(&self) -> bool {
        *self == Origin::Seed
    }
}
