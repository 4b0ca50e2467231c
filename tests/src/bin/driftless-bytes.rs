//! The earlier name of `driftless-measure bytes`.

include!("../launcher.rs");
