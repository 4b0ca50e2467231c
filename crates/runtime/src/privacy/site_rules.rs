//! The table `[site]` of a data folder's `config.toml`: the rules for all its sessions, which no flag, script or invitation loosens.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::text::explain;
use serde::Deserialize;

use super::{DEFAULT_DELTA, Disclosure, PrivacyError, Requirements, Terms};
use crate::store::{SessionFolder, StoreError};

/// A site's own rules. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct SiteRules {
    require_rows: Option<u64>,
    require_secure_aggregation: bool,
    /// The largest epsilon.
    require_privacy_budget: Option<f64>,
    withhold: BTreeSet<Disclosure>,
}

impl SiteRules {
    /// Reads those of a data folder.
    pub fn read(data_folder: &Path) -> Result<SiteRules, PrivacyError> {
        #[derive(Deserialize)]
        struct Config {
            #[serde(default)]
            site: SiteRules,
        }
        let path = data_folder.join("config.toml");
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(SiteRules::default()),
            text => text.map_err(|error| StoreError::io(&path, error))?,
        };
        let Config { site } =
            toml::from_str(&text).map_err(|error| PrivacyError::file(&path, explain(&text, &error)))?;
        let problem = site.withhold.iter().find_map(|kind| kind.name().parse::<Disclosure>().err());
        let is_positive = site.require_privacy_budget.is_none_or(|epsilon| epsilon > 0.0);
        match problem.or((!is_positive).then_some("require-privacy-budget must be above 0")) {
            Some(reason) => Err(PrivacyError::file(&path, reason)),
            None => Ok(site),
        }
    }

    /// Reads those of a session's data folder.
    pub fn of(session: &SessionFolder) -> Result<SiteRules, PrivacyError> {
        super::promise::data_folder(session.path()).map_or(Ok(SiteRules::default()), SiteRules::read)
    }

    /// The stricter of these rules and of a session's `requirements`.
    pub fn tighten(&self, requirements: Requirements) -> Requirements {
        Requirements {
            rows_per_update: requirements.rows_per_update.max(self.require_rows),
            secure_aggregation: requirements.secure_aggregation || self.require_secure_aggregation,
            withhold: &requirements.withhold | &self.withhold,
            ..requirements
        }
    }

    /// Checks that the site may train in a session, with this `budget`.
    pub fn check(&self, charter: &Charter, budget: Option<Terms>) -> Result<(), PrivacyError> {
        if *self != SiteRules::default() && !charter.manifest.data.is_private() {
            return Err(PrivacyError::SiteRule("they protect data only in a session with --private".into()));
        }
        self.check_budget(budget)?;
        self.tighten(Requirements::default()).check(charter, PeerKey::default()).map_err(
            |error| match error {
                PrivacyError::Unmet { flag, reason } => {
                    PrivacyError::SiteRule(format!("{}: {reason}", flag.trim_start_matches('-')))
                }
                other => other,
            },
        )
    }

    /// Checks that something may leave with this `budget`.
    pub fn check_budget(&self, budget: Option<Terms>) -> Result<(), PrivacyError> {
        match self.require_privacy_budget {
            Some(most)
                if !budget.is_some_and(|terms| terms.budget <= most && terms.delta <= DEFAULT_DELTA) =>
            {
                Err(PrivacyError::SiteRule(format!(
                    "require-privacy-budget: give a --privacy-budget of at most {most}, with a delta of at most {DEFAULT_DELTA:e}"
                )))
            }
            _ => Ok(()),
        }
    }
}
