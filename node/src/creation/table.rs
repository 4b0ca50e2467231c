//! Creates the manifest of a session on a table, for `new` and `demo`.

use std::path::PathBuf;

use driftless_protocol::agreed::manifest::{Admission, Data, Manifest, Rows, STRICT_RULES, Schema};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::Clip;
use driftless_tables::Described;

use super::config::{self, NewSession, SessionConfig, TermsError};
use super::tables;

/// The updates of sites with different patients differ in length, and the usual clip would bias their mean.
const SITE_CLIP: Clip = Clip { factor: 8.0 };

/// Builds and signs the manifest. The table must have been read under rules 6, with this seed.
pub(crate) fn create(
    config: &SessionConfig,
    schema: Schema,
    rows: Rows,
    seed: [u8; 32],
    creator: &Signer,
) -> Result<NewSession, TermsError> {
    let NewSession { manifest, files } =
        config::create_with_data(config, Data::Table { schema, rows }, seed, creator)?;
    let manifest = manifest.manifest().clone();
    let has_invited_sites = manifest.data.is_private() && manifest.admission != Admission::Open;
    let clip = manifest.clip.map(|usual| if has_invited_sites { SITE_CLIP } else { usual });
    config::complete(Manifest { rules: STRICT_RULES, clip, ..manifest }, None, files, creator)
}

/// The manifest's entry for files that all peers share.
pub(crate) fn shared(
    paths: &[PathBuf],
    sheet: Option<&str>,
    samples_per_epoch: u64,
) -> Result<Rows, TermsError> {
    let files = config::list_files(paths)?;
    Ok(match sheet {
        Some(name) => Rows::Sheet { name: name.into(), files, samples_per_epoch },
        None => Rows::Shared { files, samples_per_epoch },
    })
}

/// An inferred schema as text, with the columns that it leaves out. `statistics` names a column's centre and scale.
pub(crate) fn lines(described: &Described, statistics: [&str; 2]) -> Vec<String> {
    let left_out =
        described.left_out.iter().map(|out| format!("ignoring column {}: {}", out.name, out.reason));
    tables::lines_with(&described.schema, statistics).into_iter().chain(left_out).collect()
}
