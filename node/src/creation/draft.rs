//! A new session's manifest before it has its genesis digest and its signature.

use std::path::PathBuf;

use driftless_compute::Data;
use driftless_presets::TermsError;
use driftless_presets::settings::Settings;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Manifest, Origin, SignedManifest};
use driftless_protocol::agreed::state::State;
use driftless_protocol::basics::identity::Signer;

use super::config::NewSession;
use super::listing::list_file;
use super::outlook::Outlook;
use driftless_runtime::engine::parameters;
use driftless_runtime::session::node::SessionFiles;

/// A manifest that names its files. Once it has imported parameters, its model and its fragments are final.
pub(super) struct Draft {
    pub manifest: Manifest,
    /// Whether its end is only the default, and was not asked for.
    pub has_default_end: bool,
    /// The estimates for the expected peers, if a built-in model's settings were decided for them.
    pub settings: Option<Settings>,
    /// The bytes of memory for a table, which the planner does not know of.
    pub dataset_memory: u64,
    /// The creator's private table, as it will be trained on.
    pub own_rows: Option<Data>,
    pub outlook: Outlook,
    files: SessionFiles,
    /// A state with the initial parameters, unless they follow from the seed.
    imported: Option<State>,
}

impl Draft {
    /// Records the files and the `imported` parameters in the manifest.
    pub(super) fn new(
        mut manifest: Manifest,
        imported: Option<&[f32]>,
        mut files: SessionFiles,
    ) -> Result<Draft, TermsError> {
        let state_of = |parameters| -> Result<State, TermsError> {
            let charter = Charter::new(manifest.clone())?;
            Ok(charter.genesis_with(parameters::to_fragments(&charter, parameters)?))
        };
        let imported = imported.map(state_of).transpose()?;
        if let Some(state) = &imported {
            let arrays = state.arrays.first().into_iter().flatten();
            files.pages = arrays.flat_map(|array| array.pages().to_vec()).collect();
            manifest.origin = Origin::Imported(files.pages.iter().map(|page| page.hash()).collect());
        }
        let companions = files.companions.as_deref().map(list_file).transpose()?;
        let base = files.base.as_deref().map(list_file).transpose()?;
        manifest.origin = manifest.origin.with_files(companions, base);
        Ok(Draft {
            manifest,
            has_default_end: false,
            settings: None,
            dataset_memory: 0,
            own_rows: None,
            outlook: Outlook::default(),
            files,
            imported,
        })
    }

    /// Adds a whole pretrained model, once the fragments are final.
    pub(super) fn with_model(
        self,
        parameters: &[f32],
        companions: Option<PathBuf>,
    ) -> Result<Draft, TermsError> {
        Draft::new(self.manifest, Some(parameters), SessionFiles { companions, ..self.files })
    }

    /// Fills in the genesis digest and signs the manifest.
    pub(super) fn sign(self, creator: &Signer) -> Result<NewSession, TermsError> {
        let charter = Charter::new(self.manifest.clone())?;
        let state = match self.imported {
            Some(state) => State { control: charter.genesis_control().into(), ..state },
            None => charter.genesis_state(),
        };
        let manifest = SignedManifest::seal(Manifest { genesis: state.digest(), ..self.manifest }, creator)?;
        Ok(NewSession { manifest, files: self.files })
    }
}
