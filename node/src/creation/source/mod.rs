//! What a session starts from. Each source has the options that only it can use, and builds the manifest from them.

mod adapter;
mod exact;
pub(crate) mod manifest_file;
pub(crate) mod model;
mod new_tokens;
mod other_data;
pub(crate) mod parent;
pub(crate) mod pretrained;
pub(crate) mod recipe;
pub(crate) mod schema;
mod scope;
pub(crate) mod script;
pub(crate) mod table;
pub(crate) mod texts;

pub(crate) use scope::Scope;

/// What a session starts from.
pub(crate) enum Source {
    /// A language model, or a tabular model with all its sizes and without a schema.
    Untrained(model::Untrained),
    Pretrained(pretrained::Pretrained),
    /// A table, whose schema gives the model its sizes.
    Table(table::TableModel),
    /// A model that a script trains.
    Script(script::Script),
    /// Another session's latest state.
    Parent(parent::Parent),
    Manifest(manifest_file::ManifestFile),
}
