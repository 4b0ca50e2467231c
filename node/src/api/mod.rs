//! The public paths of items that are defined elsewhere. Nothing else in this crate uses them.

pub mod founding;
pub(crate) mod released;
pub(crate) mod runtime;
pub mod succession;
