//! The earlier name of `driftless-measure throttled`.

include!("../launcher.rs");
