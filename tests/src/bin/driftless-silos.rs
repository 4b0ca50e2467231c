//! The earlier name of `driftless-measure silos`.

include!("../launcher.rs");
