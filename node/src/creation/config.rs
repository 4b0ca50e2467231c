//! Builds and signs a manifest from the creator's configuration, including its file list and genesis digest.

pub(crate) use super::listing::list_data;
pub(crate) use super::listing::{check_vocabulary, list_data_as, list_file, list_files};

use std::path::PathBuf;

use driftless_presets::defaults::combine_for;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{
    Admission, Data, DeadlineBounds, EXTENSIBLE_RULES, Manifest, Pacing, Preset,
};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::Combine;
use driftless_protocol::model::{Model, ModelError};
use rand::TryRng;
use rand::rngs::SysRng;

use super::draft::Draft;
use driftless_runtime::engine::shape_of;
pub(crate) use driftless_runtime::session::node::NewSession;
use driftless_runtime::session::node::SessionFiles;

pub(crate) use super::presets::{Overrides, preset_of};
pub(crate) use driftless_presets::TermsError;
pub(crate) use driftless_presets::defaults::clip_for;
pub(crate) use driftless_presets::defaults::{MOST_TOKENS, deadline_for};

/// The configuration that a session's creator chooses; the rest comes from the model's preset.
#[derive(Debug, Clone)]
pub struct SessionConfig {
    /// The session's name.
    pub name: String,
    /// Model, method, training.
    pub preset: Preset,
    /// The dataset's files.
    pub data: Vec<PathBuf>,
    /// Their tokenizer; bytes if there is none.
    pub tokenizer: Option<PathBuf>,
    /// Parameters to start from, in the engine's order.
    pub parameters: Option<Vec<f32>>,
    /// Who votes.
    pub committee: Committee,
    /// Who may join.
    pub admission: Admission,
    /// The aggregation rule.
    pub combine: Combine,
    /// Counted tokens at which the session ends.
    pub stop_at: Option<u64>,
    /// Bounds of slot deadlines.
    pub deadline: DeadlineBounds,
    /// Whether a slot waits for stragglers.
    pub pacing: Pacing,
}

/// 32 bytes of the operating system's randomness.
pub(crate) fn random_seed() -> Result<[u8; 32], TermsError> {
    let mut seed = [0; 32];
    SysRng.try_fill_bytes(&mut seed).map_err(|error| TermsError::Randomness(error.to_string()))?;
    Ok(seed)
}

/// Builds a manifest from `config` and signs it.
pub fn create(config: &SessionConfig, creator: &Signer) -> Result<NewSession, TermsError> {
    let seed = random_seed()?;
    let data = list_data(&config.data, config.tokenizer.as_deref(), &config.preset.model, seed)?;
    config.clone().draft(data, SessionFiles::default(), seed)?.sign(creator)
}

impl SessionConfig {
    /// The draft of a session on this data.
    pub(super) fn draft(self, data: Data, files: SessionFiles, seed: [u8; 32]) -> Result<Draft, TermsError> {
        let outline = self.outline(data);
        self.draft_from(outline, files, seed)
    }

    /// A manifest with the session's model, method and data, which shows how it would merge its updates.
    pub(super) fn outline(&self, data: Data) -> Manifest {
        let manifest = self.preset.clone().manifest(self.committee.clone(), data);
        Manifest { rules: EXTENSIBLE_RULES, combine: self.combine, ..manifest }
    }

    /// Completes an [`outline`](Self::outline), which may have gained settings that the initial state depends on.
    pub(super) fn draft_from(
        self,
        outline: Manifest,
        files: SessionFiles,
        seed: [u8; 32],
    ) -> Result<Draft, TermsError> {
        let manifest = Manifest {
            name: self.name,
            tokenizer: self.tokenizer.as_deref().map(list_file).transpose()?,
            seed,
            admission: self.admission,
            stop_at: self.stop_at,
            deadline: self.deadline,
            clip: clip_for(&self.committee, self.admission, &outline.method),
            pacing: self.pacing,
            ..outline
        };
        refuse_open_median(&manifest)?;
        let manifest =
            Manifest { max_lag: manifest.usual_max_lag(), combine: combine_for(&manifest), ..manifest };
        Draft::new(
            manifest,
            self.parameters.as_deref(),
            SessionFiles { data: self.data, tokenizer: self.tokenizer, ..files },
        )
    }
}

/// Rejects a median or trimmed mean in an open session, where a Sybil attack could control it.
pub(crate) fn refuse_open_median(manifest: &Manifest) -> Result<(), TermsError> {
    let counts_heads = matches!(manifest.combine, Combine::Median | Combine::TrimmedMean { .. });
    match counts_heads && manifest.admission == Admission::Open {
        true => Err(TermsError::Unused {
            option: "--open",
            reason: "cannot be combined with a median or trimmed mean, which an attacker with many keys could \
                 control",
        }),
        false => Ok(()),
    }
}

/// Fills in the genesis digest (and an imported model's pages) and signs.
pub fn complete(
    manifest: Manifest,
    imported: Option<&[f32]>,
    files: SessionFiles,
    creator: &Signer,
) -> Result<NewSession, TermsError> {
    Draft::new(manifest, imported, files)?.sign(creator)
}

/// The named model's shape as the engine has it; for benchmarks.
pub(crate) fn engine_shape(name: &str) -> Result<driftless_compute::Shape, ModelError> {
    Ok(shape_of(&Model::named(name)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::agreed::charter::Charter;
    use driftless_runtime::engine::parameters;
    use std::path::Path;

    fn config(data: Vec<PathBuf>) -> SessionConfig {
        let key = Signer::from_seed([1; 32]).key();
        SessionConfig {
            pacing: Pacing::Uniform,
            name: "test".into(),
            preset: Manifest::preset("gpt:tiny").unwrap(),
            data,
            tokenizer: None,
            parameters: None,
            committee: Committee::SoleVoter { key },
            admission: Admission::Invitation { issuer: key },
            combine: Combine::Mean,
            stop_at: None,
            deadline: DeadlineBounds::default(),
        }
    }

    #[test]
    fn a_new_manifest_names_its_files_and_its_genesis() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("text.txt");
        std::fs::write(&path, "some text ".repeat(500)).unwrap();
        let created = create(&config(vec![path]), &Signer::from_seed([1; 32])).unwrap();
        let manifest = created.manifest.manifest();
        let Data::Public { files, samples_per_epoch } = &manifest.data else { panic!("public data") };
        assert_eq!((files[0].name.as_str(), files[0].length, *samples_per_epoch), ("text.txt", 5000, 69));
        let charter = Charter::new(manifest.clone()).unwrap();
        assert_eq!(charter.genesis_state().digest(), manifest.genesis);
    }

    #[test]
    fn an_imported_model_becomes_pages() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("text.txt");
        std::fs::write(&path, "some text ".repeat(500)).unwrap();
        let count = Model::named("gpt:tiny").unwrap().parameters() as usize;
        let parameters: Vec<f32> = (0..count).map(|index| index as f32).collect();
        let config = SessionConfig { parameters: Some(parameters.clone()), ..config(vec![path]) };
        let created = create(&config, &Signer::from_seed([1; 32])).unwrap();
        assert_eq!(created.files.pages.len(), created.manifest.manifest().origin.pages().len());
        let charter = Charter::new(created.manifest.manifest().clone()).unwrap();
        let state = charter.genesis_with(parameters::to_fragments(&charter, &parameters).unwrap());
        assert_eq!(state.digest(), charter.manifest.genesis);
        assert_eq!(parameters::from_state(&charter, &state).unwrap(), parameters);
    }

    #[test]
    fn missing_empty_and_short_files_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("text.txt");
        let error = |path: &Path| {
            create(&config(vec![path.to_owned()]), &Signer::from_seed([1; 32])).unwrap_err().to_string()
        };
        assert!(error(&path).ends_with("text.txt: no such file"), "{}", error(&path));
        std::fs::write(&path, "").unwrap();
        assert!(error(&path).ends_with("text.txt: the file is empty"));
        std::fs::write(&path, "short").unwrap();
        assert!(error(&path).contains("text.txt: too short"));
        assert!(matches!(create(&config(Vec::new()), &Signer::from_seed([1; 32])), Err(TermsError::NoData)));
    }
}
