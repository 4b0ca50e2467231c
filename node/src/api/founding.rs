//! Builds a manifest from a creator's files and options: presets, text datasets and tables.

#[doc(inline)]
pub use driftless_presets::{presets, step_size, tables};

#[doc(hidden)]
pub use crate::succession;
#[doc(hidden)]
pub use driftless_runtime::session::node::SessionFiles as FoundingFiles;

/// Builds and signs a manifest from the creator's configuration, including its file list and genesis digest.
pub mod terms {
    pub use crate::creation::config::{
        MOST_TOKENS, NewSession as Founding, Overrides, SessionConfig as Terms, TermsError, complete,
        create as found, create_with_data as found_on, create_with_files as found_with, deadline_for,
        engine_shape, list_data, preset_for, preset_of, random_seed as draw_seed, tokens_of_slots,
    };
}

/// Converts text datasets in other formats to plain text before a session lists them.
pub mod texts {
    #[doc(inline)]
    pub use driftless_tables::preparation::{Reads, load_tokenizer as tokenizer, plain};
}

/// Default hyperparameters for fine-tuning, chosen so that a pretrained model does not forget.
pub mod tuning {
    pub use crate::creation::tuning::{EPOCHS, METHOD, apply, preset, set_period};
}
