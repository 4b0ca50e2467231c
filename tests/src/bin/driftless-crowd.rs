//! The earlier name of `driftless-measure crowd`.

include!("../launcher.rs");
