//! The earlier name of `driftless-measure torture`.

include!("../launcher.rs");
