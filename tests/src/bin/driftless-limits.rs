//! The earlier name of `driftless-measure limits`.

include!("../launcher.rs");
