//! Prepares a peer's own files for a session that exists already.

use std::path::{Path, PathBuf};

use driftless_compute::DataError;
use driftless_protocol::agreed::manifest::{Held, Manifest};

use super::load_tokenizer;
use super::plain_text::{self, Reads};
use super::{Dataset, Prepared, failed, sharding};

/// The given files are not the dataset that the session shares.
#[derive(Debug, thiserror::Error)]
#[error(
    "the files given with --data do not give the session's samples; omit --data to download them. For all members to train on \
     their own data, the session must be created with --private"
)]
pub struct OtherSamples;

/// Prepares this peer's own files for an existing session, whose tokenizer and settings are in `blobs`. Returns them
/// with the notes for the user.
pub fn for_session(
    manifest: &Manifest,
    blobs: &Path,
    paths: &[PathBuf],
    (columns, encoding): (&[String], Option<crate::TextEncoding>),
    folder: &Path,
) -> Result<(Vec<PathBuf>, Vec<String>), DataError> {
    let listed = match manifest.data.held() {
        Held::ByAll { files, .. } => files,
        Held::ByEach { .. } => &[],
    };
    let is_listed = |path: &PathBuf| plain_text::is_listed(path, listed);
    let others: Vec<PathBuf> = paths.iter().filter(|path| !is_listed(path)).cloned().collect();
    if others.is_empty() {
        return Ok((paths.to_vec(), Vec::new()));
    }
    if let Some(schema) = manifest.data.schema() {
        if listed.is_empty() {
            return Ok((others, Vec::new()));
        }
        let shared = crate::write_shared(
            paths,
            schema,
            &crate::Reading { encoding, ..crate::Reading::of(manifest, manifest.data.sheet()) },
            folder,
        )
        .map_err(failed)?;
        return if is_listed(&shared) { Ok((vec![shared], Vec::new())) } else { Err(failed(OtherSamples)) };
    }
    let [tokenizer, companions] = [manifest.tokenizer.as_ref(), manifest.origin.companions()]
        .map(|file| file.map(|file| blobs.join(file.root.to_string())));
    let reads = Reads { tokenizer: tokenizer.as_deref(), companions: companions.as_deref() };
    let features = manifest.features();
    let (dataset, is_old) = (
        Dataset::new(&others, columns, reads)?
            .encoded_in(encoding)
            .under(features)
            .holding_out(manifest.validation),
        !features.token_datasets,
    );
    let Prepared { mut files, summary } =
        if is_old { dataset.as_plain_text(folder) } else { dataset.prepare(folder) }?;
    let is_sharded = !is_old && sharding::is_sharded(listed);
    if is_sharded {
        let note = |text: &str| tracing::info!("{text}");
        let tokenizer = reads.tokenizer.map(|path| load_tokenizer(path, companions.is_some(), note));
        let context = manifest.model.context();
        files = vec![sharding::write(&files, tokenizer.transpose()?.as_ref(), context, folder, note)?];
    }
    if !is_old && !listed.is_empty() && !files.iter().all(is_listed) {
        return Err(failed(OtherSamples));
    }
    let mut notes = summary.notes(manifest.model.context() as usize)?;
    notes.extend(listed.is_empty().then(|| summary.held_out(manifest.model.context() as usize)));
    if is_old && dataset.needs_tokens()? {
        notes.push(format!(
            "warning: this session has rules {}, under which a validation split is not read, conversations attend to \
             each other, and tool calls and reasoning fields are not learned; a new session does better",
            manifest.rules
        ));
    }
    if is_sharded {
        return Ok((files, notes));
    }
    let mut converted = files.into_iter();
    let files = paths
        .iter()
        .filter_map(|path| if others.contains(path) { converted.next() } else { Some(path.clone()) });
    Ok((files.collect(), notes))
}
