//! The earlier name of `driftless-measure pooled`.

include!("../launcher.rs");
