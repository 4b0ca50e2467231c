//! The earlier name of `driftless-measure machines`.

include!("../launcher.rs");
