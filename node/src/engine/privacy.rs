//! Differential privacy of a site's updates: each update is clipped and Gaussian noise is added before it is
//! encoded.
//!
//! The noise comes from the operating system's randomness, never from the protocol's seeds. Each release is
//! recorded before it can be sent, so an update that is recomputed after a crash counts twice. The accountant
//! composes all updates as Gaussian mechanisms (Renyi DP at the best order), with the whole site as the unit
//! of privacy.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::session::contribute::worker::EngineFailure;
use rand::SeedableRng;
use rand::rngs::{StdRng, SysRng};
use rand_distr::{Distribution, StandardNormal};
use serde::{Deserialize, Serialize};

use crate::store::SessionFolder;

/// The file in a session's folder.
const FILE: &str = "privacy.json";

/// A site's differential privacy settings.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Terms {
    /// Deviation of the noise, in clips.
    pub noise: f64,
    /// The longest that an update is.
    pub clip: f64,
    /// The epsilon that all updates together may come to.
    pub budget: f64,
    /// The delta of the guarantee.
    pub delta: f64,
}

/// The accountant of one session's folder.
#[derive(Debug, Clone, PartialEq)]
pub struct Privacy {
    path: PathBuf,
    book: Book,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Book {
    #[serde(flatten)]
    terms: Terms,
    /// Updates that may have left.
    released: u64,
}

/// Why there is no such privacy.
#[derive(Debug, thiserror::Error)]
pub enum PrivacyError {
    /// The file cannot be read or written.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// A number that gives no privacy.
    #[error("{field} must be {allowed}, not {found}")]
    Field {
        /// The option.
        field: &'static str,
        /// Its value.
        found: f64,
        /// The allowed range.
        allowed: &'static str,
    },
    /// What left already left without it, or with other numbers.
    #[error(
        "this folder has already sent updates with different privacy settings: {0}. To change them, join \
         with a new folder (--dir)"
    )]
    Begun(String),
    /// The method sends something else than one update after the other.
    #[error(
        "differential privacy is not supported with this session's method, because its updates depend on \
         earlier ones (error feedback) or are one byte per sample. Use fedcompass, fedavg, muloco, \
         streaming-diloco or co2"
    )]
    Method,
}

impl Terms {
    /// The epsilon spent by this many updates.
    pub fn epsilon(&self, updates: u64) -> f64 {
        let (k, z) = (updates as f64, self.noise);
        k / (2.0 * z * z) + (2.0 * k * (1.0 / self.delta).ln()).sqrt() / z
    }

    /// Updates that the budget allows.
    pub fn updates(&self) -> u64 {
        // The root of the epsilon as a square of sqrt(k).
        let (a, b) = (0.5 / (self.noise * self.noise), (2.0 * (1.0 / self.delta).ln()).sqrt() / self.noise);
        let root = ((b * b + 4.0 * a * self.budget).sqrt() - b) / (2.0 * a);
        let about = (root * root) as u64;
        // The last digits of that are not those of `epsilon`.
        (about.saturating_sub(1)..=about + 1).rev().find(|k| self.epsilon(*k) <= self.budget).unwrap_or(0)
    }

    /// Refuses numbers that give no privacy.
    ///
    /// # Errors
    /// Which one.
    pub fn check(&self) -> Result<(), PrivacyError> {
        let need = |holds: bool, field, found, allowed| match holds {
            true => Ok(()),
            false => Err(PrivacyError::Field { field, found, allowed }),
        };
        let Terms { noise, clip, budget, delta } = *self;
        need((0.01..=1e6).contains(&noise), "--privacy-noise", noise, "between 0.01 and 1000000")?;
        need(clip > 0.0 && clip <= 1e6, "--privacy-clip", clip, "above 0 and at most 1000000")?;
        need(budget > 0.0 && budget <= 1e6, "--privacy-budget", budget, "above 0 and at most 1000000")?;
        need(delta > 0.0 && delta < 1.0, "delta", delta, "between 0 and 1")
    }

    /// Refuses numbers that give no privacy, and sessions whose updates noise does not hide.
    ///
    /// # Errors
    /// Which.
    pub fn check_for(&self, manifest: &Manifest) -> Result<(), PrivacyError> {
        self.check()?;
        let method = &manifest.method;
        match method.feedback().is_some() || method.estimates().is_some() || method.one_byte().is_some() {
            true => Err(PrivacyError::Method),
            false => Ok(()),
        }
    }
}

impl Privacy {
    /// The accountant of a folder, if its updates are to be private.
    ///
    /// # Errors
    /// A file that cannot be read: nothing may leave without it.
    pub fn open(folder: &Path) -> Result<Option<Privacy>, PrivacyError> {
        let path = folder.join(FILE);
        let failed = |reason: String| PrivacyError::File { path: path.clone(), reason };
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(error.to_string())),
            Ok(bytes) => {
                let book = serde_json::from_slice(&bytes).map_err(|error| failed(error.to_string()))?;
                Ok(Some(Privacy { path, book }))
            }
        }
    }

    /// Promises it to a folder that has sent nothing yet; `fresh` says whether that is so.
    ///
    /// # Errors
    /// Numbers or a method that give none, or updates that left otherwise.
    pub fn promise(
        folder: &Path,
        terms: Terms,
        manifest: &Manifest,
        fresh: bool,
    ) -> Result<Privacy, PrivacyError> {
        terms.check_for(manifest)?;
        match Privacy::open(folder)? {
            Some(privacy) if privacy.book.terms == terms => Ok(privacy),
            Some(privacy) => Err(PrivacyError::Begun(privacy.to_string())),
            None if !fresh => Err(PrivacyError::Begun("no differential privacy".into())),
            None => {
                let privacy = Privacy { path: folder.join(FILE), book: Book { terms, released: 0 } };
                privacy.write()?;
                Ok(privacy)
            }
        }
    }

    /// Updates that may have left, and the epsilon that they come to.
    pub fn used(&self) -> (u64, f64) {
        (self.book.released, self.book.terms.epsilon(self.book.released))
    }

    /// The settings.
    pub fn terms(&self) -> Terms {
        self.book.terms
    }

    /// Clips an update and adds noise, if the budget allows for one more.
    pub(crate) fn protect(&mut self, update: &mut [f32]) -> Result<(), EngineFailure> {
        let Terms { noise, clip, budget, .. } = self.book.terms;
        let next = self.book.released + 1;
        if self.book.terms.epsilon(next) > budget {
            return Err(EngineFailure::Spent(format!("the privacy budget is used up ({self})")));
        }
        let other = |error: &dyn std::fmt::Display| EngineFailure::Other(error.to_string());
        let mut random = StdRng::try_from_rng(&mut SysRng).map_err(|error| other(&error))?;
        // Before the update can go anywhere.
        self.book.released = next;
        self.write().map_err(|error| other(&error))?;
        let length = update.iter().map(|value| f64::from(*value).powi(2)).sum::<f64>().sqrt();
        if !length.is_finite() {
            return Err(EngineFailure::NotFinite("the update".into()));
        }
        let scale = (clip / length).min(1.0);
        for value in update {
            let normal: f64 = StandardNormal.sample(&mut random);
            *value = (f64::from(*value) * scale + normal * noise * clip) as f32;
        }
        Ok(())
    }

    fn write(&self) -> Result<(), PrivacyError> {
        let failed = |reason: String| PrivacyError::File { path: self.path.clone(), reason };
        let bytes = serde_json::to_vec(&self.book).map_err(|error| failed(error.to_string()))?;
        let folder = SessionFolder::at(self.path.parent().unwrap_or(Path::new(".")));
        folder.put(FILE, &bytes).map_err(|error| failed(error.to_string()))
    }
}

impl std::fmt::Display for Privacy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Terms { noise, clip, budget, delta } = self.book.terms;
        let (updates, epsilon) = self.used();
        write!(
            f,
            "epsilon {epsilon:.2} of {budget} at delta {delta:e} after {updates} updates, with clipping \
             norm {clip} and noise multiplier {noise}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::method::MethodName;

    fn terms(noise: f64, budget: f64) -> Terms {
        Terms { noise, clip: 1.0, budget, delta: 1e-5 }
    }

    fn manifest(method: MethodName) -> Manifest {
        let preset = Manifest::preset("mlp:64-32-10").unwrap().with_method(method);
        let committee = driftless_protocol::agreed::committee::Committee::Steward { key: Default::default() };
        preset.manifest(
            committee,
            driftless_protocol::agreed::manifest::Data::Private { max_tokens_per_slot: 1 },
        )
    }

    /// F8 of the specification of FedCompass.
    #[test]
    fn the_accountant_composes_gaussian_mechanisms() {
        assert!((terms(4.0, 1.0).epsilon(20) - 5.98992).abs() < 1e-4);
        assert!((terms(1.0, 1.0).epsilon(10) - 20.17427).abs() < 1e-4);
        for budget in [0.5, 1.3, 5.98992, 6.0, 40.0] {
            let allowed = terms(4.0, budget).updates();
            assert!(terms(4.0, budget).epsilon(allowed) <= budget, "{budget}");
            assert!(terms(4.0, budget).epsilon(allowed + 1) > budget, "{budget}");
        }
    }

    #[test]
    fn releases_are_recorded_and_none_exceeds_the_budget() {
        let folder = tempfile::tempdir().unwrap();
        let compass = manifest(MethodName::FedCompass);
        let promise = |terms, fresh| Privacy::promise(folder.path(), terms, &compass, fresh);
        assert!(matches!(promise(terms(4.0, 3.0), false), Err(PrivacyError::Begun(_))));
        let mut privacy = promise(terms(4.0, 3.0), true).unwrap();
        let allowed = privacy.terms().updates();
        assert!(allowed >= 2);
        for _ in 0..allowed {
            // A process that starts again knows what the one before released.
            privacy = Privacy::open(folder.path()).unwrap().unwrap();
            privacy.protect(&mut [0.5; 4]).unwrap();
        }
        let mut update = [0.5; 4];
        let refused = Privacy::open(folder.path()).unwrap().unwrap().protect(&mut update).unwrap_err();
        assert!(
            matches!(&refused, EngineFailure::Spent(text) if text.contains("of 3 at delta 1e-5")),
            "{refused}"
        );
        assert_eq!(update, [0.5; 4]);
        assert!(matches!(promise(terms(4.0, 9.0), true), Err(PrivacyError::Begun(_))), "a larger budget");
        let feedback = manifest(MethodName::SparseLoCo);
        assert!(matches!(
            Privacy::promise(folder.path(), terms(4.0, 3.0), &feedback, true),
            Err(PrivacyError::Method)
        ));
    }

    #[test]
    fn an_update_is_clipped_and_its_noise_has_the_configured_variance() {
        let folder = tempfile::tempdir().unwrap();
        let terms = Terms { noise: 0.5, clip: 2.0, budget: 1e6, delta: 1e-5 };
        let mut privacy =
            Privacy::promise(folder.path(), terms, &manifest(MethodName::FedAvg), true).unwrap();
        let mut update = vec![1.0_f32; 40_000];
        privacy.protect(&mut update).unwrap();
        let mean = update.iter().map(|value| f64::from(*value)).sum::<f64>() / 4e4;
        let variance = update.iter().map(|value| (f64::from(*value) - mean).powi(2)).sum::<f64>() / 4e4;
        // 200 long, it is clipped to 2: each value is .01. The deviations of mean and variance are .005 and .007.
        assert!((mean - 0.01).abs() < 0.03 && (variance - 1.0).abs() < 0.05, "{mean} {variance}");
        let mut again = vec![1.0_f32; 40_000];
        privacy.protect(&mut again).unwrap();
        assert_ne!(update, again);
    }
}
