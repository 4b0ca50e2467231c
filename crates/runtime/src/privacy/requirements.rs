//! `requirements.toml`: what the user insists on before anything of its data goes to a session.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Manifest, Pacing, STRICT_RULES};
use driftless_protocol::method::fedcompass::LeastSteps;
use serde::{Deserialize, Serialize};

use super::{Disclosure, PrivacyError};
use crate::store::{SessionFolder, StoreError};

pub(super) const FILE: &str = "requirements.toml";

/// A site's requirements of one session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Requirements {
    /// Only invited peers may see anything.
    pub closed: bool,
    /// Updates are masked, under rules that hold against a dishonest coordinator.
    pub secure_aggregation: bool,
    /// The fewest rows that an update is computed from.
    pub rows_per_update: Option<u64>,
    /// The key that signed the manifest.
    pub creator: Option<PeerKey>,
    /// Unless it is empty: the only keys, besides `creator`, that may be members or voters while this site sends updates.
    pub sites: Vec<PeerKey>,
    /// The folder has a privacy budget. Recording that here keeps a lost `privacy.json` from switching the noise off.
    pub privacy_budget: bool,
    /// What does not leave, although the session asks for it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub withhold: BTreeSet<Disclosure>,
}

impl Requirements {
    /// Reads a folder's requirements. Without the file there are none.
    pub fn read(folder: &SessionFolder) -> Result<Requirements, PrivacyError> {
        let path = folder.path().join(FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                toml::from_str(&text).map_err(|error| PrivacyError::file(&path, explain(&text, &error)))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Requirements::default()),
            Err(error) => Err(StoreError::io(&path, error).into()),
        }
    }

    /// Stores them durably, unless the folder has them already.
    pub fn write(&self, folder: &SessionFolder) -> Result<(), PrivacyError> {
        if Requirements::read(folder)? == *self {
            return Ok(());
        }
        let text =
            toml::to_string(self).map_err(|error| PrivacyError::file(&folder.path().join(FILE), error))?;
        super::promise::make(folder)?;
        Ok(folder.put(FILE, text.as_bytes())?)
    }

    /// Records that the folder has a privacy budget.
    pub(super) fn note_budget(folder: &SessionFolder) -> Result<(), PrivacyError> {
        Requirements { privacy_budget: true, ..Requirements::read(folder)? }.write(folder)
    }

    /// These requirements, and the `earlier` ones where these state nothing.
    pub fn or(self, earlier: Requirements) -> Requirements {
        Requirements {
            closed: self.closed || earlier.closed,
            secure_aggregation: self.secure_aggregation || earlier.secure_aggregation,
            rows_per_update: self.rows_per_update.or(earlier.rows_per_update),
            creator: self.creator.or(earlier.creator),
            sites: if self.sites.is_empty() { earlier.sites } else { self.sites },
            privacy_budget: self.privacy_budget || earlier.privacy_budget,
            withhold: &self.withhold | &earlier.withhold,
        }
    }

    /// All keys that may take part, if the user pinned them.
    pub(crate) fn expected_keys(&self) -> Option<Vec<PeerKey>> {
        (!self.sites.is_empty()).then(|| self.sites.iter().copied().chain(self.creator).collect())
    }

    /// Checks a session whose manifest `creator` signed.
    pub fn check(&self, charter: &Charter, creator: PeerKey) -> Result<(), PrivacyError> {
        let unmet = |flag, reason: String| Err(PrivacyError::Unmet { flag, reason });
        let (rules, rows) = (charter.manifest.rules, rows_per_update(&charter.manifest));
        if let Some(expected) = self.creator.filter(|expected| *expected != creator) {
            return unmet("--expect-creator", format!("it was created by {creator}, not by {expected}"));
        }
        if self.closed && !charter.is_closed() {
            let who = if charter.features.is_public() { "connects" } else { "was ever invited" };
            return unmet("--require-closed", format!("any peer that {who} can fetch its updates"));
        }
        if self.secure_aggregation && !charter.is_masked() {
            return unmet("--require-secure-aggregation", "other peers see each site's update".into());
        }
        if self.secure_aggregation && !charter.features.round_keys {
            let reason = format!(
                "it uses rules {rules}, under which a dishonest coordinator can recover a single update. Ask its creator for a \
                 new session, with rules {STRICT_RULES} or higher"
            );
            return unmet("--require-secure-aggregation", reason);
        }
        if self.withhold.contains(&Disclosure::Gradients)
            && charter.is_masked()
            && charter.manifest.gradients().is_some()
        {
            let reason = "it sums masked gradients, and without this site's, a sum could be that of one other site. Ask its creator for \
                          a session with drift_correction=False";
            return unmet("--withhold gradients", reason.into());
        }
        match self.rows_per_update {
            // The sums of an exact fit cover all rows.
            Some(least) if rows < least && !charter.manifest.method.is_exact() => unmet(
                "--require-rows",
                format!("an update may be computed from {rows} rows, fewer than {least}"),
            ),
            _ => Ok(()),
        }
    }
}

/// The fewest rows, or windows of text, that the manifest plans for one update. A row that is sampled twice counts twice.
pub fn rows_per_update(manifest: &Manifest) -> u64 {
    if manifest.method.is_lockstep() {
        return 1;
    }
    let steps = match (manifest.method.fedcompass().map(|compass| compass.least_steps), manifest.pacing) {
        (Some(LeastSteps::Steps(steps)), _) => steps,
        // A site that is slow enough is assigned a single step.
        (Some(LeastSteps::Auto), _) => 1,
        (None, Pacing::Proportional { minimum, .. }) => minimum,
        (None, Pacing::Uniform | Pacing::Decoupled { .. }) => manifest.method.period(),
    };
    u64::from(steps) * u64::from(manifest.training.batch)
}
