//! The source of a session's genesis state: a seed, an imported model, or another session.
//!
//! A session that resumes from another one names its parent: the session, the height, the digest
//! certified there, and the two parts of that digest, which prove that the pages are the parent's.
//! Everything but the tensors starts afresh, except for two numbers: the position in the order of
//! training samples, and the number of tokens seen, which determines the learning rate. The sample order
//! itself follows from the manifest's seed, which is the parent's.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{DataFile, text};
use crate::agreed::block::Height;
use crate::agreed::membership::Progress;
use crate::agreed::state::{Page, State, digest_of};
use crate::basics::identity::Hash;

/// The most pages that an origin may name, which hold 34 billion values.
pub(super) const MAX_PAGES: usize = 1 << 17;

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
    /// Any of these, together with the files of a pretrained model.
    Model(Accompanied),
}

/// An origin together with the files of its pretrained model.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Accompanied {
    /// The page hashes of an imported model; empty if its parameters are frozen or there is a parent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pages: Vec<Hash>,
    /// The parent session's state, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<Parent>,
    /// The tokenizer settings and chat template from the model's folder, or the tensor table of an external model.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub companions: Option<DataFile>,
    /// The frozen base model, for LoRA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<DataFile>,
}

/// The state of another session from which this one resumes.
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
    /// The first position in the sample order that it had not leased.
    pub position: u64,
    /// Tokens that it had counted.
    pub tokens: u64,
    /// A random value, so that two sessions created from the same state have different ids.
    #[serde(with = "text::seed")]
    pub nonce: [u8; 32],
}

impl Parent {
    /// The `state` of `session` as the parent of a new session.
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
    /// Whether it names more pages than rules 4 and 5 allow.
    pub(super) fn is_large(&self) -> bool {
        self.pages().len() > 8000
    }

    /// The hashes of the pages that cannot be derived from the seed, which a joiner must fetch.
    pub fn pages(&self) -> &[Hash] {
        match self {
            Origin::Seed => &[],
            Origin::Imported(pages) => pages,
            Origin::Session(parent) => &parent.pages,
            Origin::Model(model) => model.parent.as_ref().map_or(&model.pages, |parent| &parent.pages),
        }
    }

    /// Adds the model's companion files and, for LoRA, the base model.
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

    /// The model's companion files: tokenizer settings and chat template.
    pub fn companions(&self) -> Option<&DataFile> {
        self.model()?.companions.as_ref()
    }

    /// The frozen base model, for LoRA.
    pub fn base(&self) -> Option<&DataFile> {
        self.model()?.base.as_ref()
    }

    fn model(&self) -> Option<&Accompanied> {
        match self {
            Origin::Model(model) => Some(model),
            Origin::Seed | Origin::Imported(_) | Origin::Session(_) => None,
        }
    }

    /// The session from which this one resumes.
    pub fn parent(&self) -> Option<&Parent> {
        match self {
            Origin::Session(parent) => Some(parent),
            Origin::Model(model) => model.parent.as_ref(),
            Origin::Seed | Origin::Imported(_) => None,
        }
    }

    /// The training progress before the first block.
    pub fn progress(&self) -> Progress {
        self.parent().map_or(Progress::default(), |parent| Progress {
            position: parent.position,
            tokens: parent.tokens,
        })
    }

    /// Whether the seed alone determines the genesis state.
    pub fn is_seed(&self) -> bool {
        *self == Origin::Seed
    }
}
