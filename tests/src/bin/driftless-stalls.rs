//! The earlier name of `driftless-measure stalls`.

include!("../launcher.rs");
