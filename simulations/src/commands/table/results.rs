//! A file of finished runs, so that a table that takes hours can resume where it stopped.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;

use driftless_protocol::Hash;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::table::runs::Outcome;

/// A line of the file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Run<O = Outcome> {
    pub row: String,
    pub model: String,
    pub seed: u64,
    #[serde(flatten)]
    pub outcome: O,
    /// The manifest's id, which changes with any hyperparameter, the dataset or the seed.
    pub session: Hash,
    /// How the program trained it; see [`crate::fingerprint`]. The runs of earlier releases have none, and are never reused.
    pub fingerprint: Option<Hash>,
}

/// An append-only JSON Lines file.
pub(super) struct Results<O = Outcome> {
    file: File,
    runs: Vec<Run<O>>,
    /// Whether a run that is missing or stale may be trained.
    pub may_train: bool,
}

impl<O: Clone + Serialize + DeserializeOwned> Results<O> {
    /// Opens the file. A truncated line is skipped; a file with other content is refused and left
    /// unchanged.
    pub(super) fn open(path: &Path) -> io::Result<Results<O>> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let (mut text, mut runs) = (String::new(), Vec::new());
        file.read_to_string(&mut text)?;
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            match serde_json::from_str(line) {
                Ok(run) => runs.push(run),
                Err(error) if error.is_eof() => {}
                Err(_) => {
                    return Err(io::Error::other(format!(
                        "line {number} is not a result of this table: specify another file"
                    )));
                }
            }
        }
        if !text.is_empty() && !text.ends_with('\n') {
            writeln!(file)?;
        }
        Ok(Results { file, runs, may_train: true })
    }

    /// The outcome of a run with these settings, if it was trained as this program would train it.
    ///
    /// # Errors
    /// There is none, and it may not be trained.
    pub(super) fn find(&self, session: Hash, fingerprint: Hash) -> Result<Option<O>, String> {
        let mut stored = self.runs.iter().filter(|run| run.session == session);
        if let Some(run) = stored.clone().find(|run| run.fingerprint == Some(fingerprint)) {
            return Ok(Some(run.outcome.clone()));
        }
        if !self.may_train {
            return Err("no stored run is current for these settings, this code and this type of CPU; \
                        train it without --no-training"
                .into());
        }
        if let Some(Run { row, seed, .. }) = stored.next() {
            eprintln!(
                "{row}, seed {seed}: training again, because the stored run is from other code or another type of CPU"
            );
        }
        Ok(None)
    }

    pub(crate) fn add(&self, run: &Run<O>) -> io::Result<()> {
        // One write, so that lines of two threads do not mix.
        (&self.file).write_all((serde_json::to_string(run)? + "\n").as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_found_again_behind_a_line_that_was_cut_off() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, r#"{"row":"mul"#).unwrap();
        let outcome = Outcome { loss: 1.5, accuracy: None, tokens: 9, contributions: 2, bytes: 4 };
        let [session, code, other] = [b"a", b"b", b"c"].map(|name| Hash::of(name));
        let run =
            Run { row: "a".into(), model: "b".into(), seed: 1, outcome, session, fingerprint: Some(code) };
        Results::open(file.path()).unwrap().add(&run).unwrap();
        let mut again = Results::open(file.path()).unwrap();
        assert_eq!(again.find(session, code), Ok(Some(outcome)));
        assert_eq!((again.find(other, code), again.find(session, other)), (Ok(None), Ok(None)));
        again.may_train = false;
        assert_eq!(again.find(session, code), Ok(Some(outcome)));
        assert!(again.find(other, code).is_err() && again.find(session, other).is_err());

        std::fs::write(&file, "my notes").unwrap();
        assert!(Results::<Outcome>::open(file.path()).is_err());
        assert_eq!(std::fs::read(&file).unwrap(), b"my notes");
    }
}
