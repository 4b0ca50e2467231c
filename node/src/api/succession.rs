//! Creates a session that continues from the latest certified state of another session.

pub use crate::creation::successor::{
    SuccessionError, SuccessionOptions, SuccessionOptions as Wishes, create as found_on, read_parent,
};
