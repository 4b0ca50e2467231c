//! Gets a joiner the session's pretrained model without its peers: from a folder, the Hugging Face cache or the Hub.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_network::blobs::{BlobStore, Traffic};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_runtime::session::node::{local_copies, model_files};
use driftless_runtime::store::{Folder, SessionFolder};
use serde::{Deserialize, Serialize};

use crate::creation::hub::{self, Files, Hub, Name};
use crate::creation::original;
use crate::error::CommandError;

/// Where the user lets the model come from. The command decides it, because a running node may have another environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ModelSources {
    /// The folder that the user has named.
    folder: Option<PathBuf>,
    cache: Option<PathBuf>,
    /// Whether the Hub may be asked. By default, a site with private data does not tell it which model it trains.
    uses_hub: Option<bool>,
}

/// The first source that will be tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Nearest {
    Session,
    Cache,
    Folder,
    Hub,
    Peers,
}

/// How the model is expected to come.
pub(crate) struct Expected {
    pub source: Nearest,
    pub text: String,
    /// The bytes that the peers need not send.
    pub saved: u64,
    /// The bytes from the Hub, which stay in its cache.
    pub from_hub: u64,
}

impl ModelSources {
    pub(crate) fn new(folder: Option<&Path>, uses_hub: Option<bool>) -> ModelSources {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.into());
        ModelSources {
            folder: folder.map(absolute),
            cache: hub::cache().as_deref().map(absolute),
            uses_hub: if hub::is_offline() { Some(false) } else { uses_hub },
        }
    }

    /// Whether a session with a shared dataset would get its model from the Hub, unless the cache has it.
    pub(crate) fn prefers_hub(&self) -> bool {
        self.folder.is_none() && self.uses_hub != Some(false)
    }

    fn uses_hub(&self, manifest: &Manifest) -> bool {
        self.uses_hub.unwrap_or(!manifest.data.is_private())
    }

    /// `None` unless the session begins with a pretrained model.
    pub(crate) fn expected(&self, home: &Folder, charter: &Charter) -> Option<Expected> {
        let manifest = &charter.manifest;
        if let Some(recipe) = &manifest.recipe {
            let (source, text, from_hub) = match (self.local(manifest), original::name(manifest)) {
                (Some((source, folder)), _) => (source, folder.display().to_string(), 0),
                (None, name) => {
                    (Nearest::Hub, format!("{} on the Hugging Face Hub", name?), recipe.model_bytes)
                }
            };
            return Some(Expected { source, text, saved: 0, from_hub });
        }
        let (shape, name) =
            (original::shape(manifest).filter(|_| original::is_needed(manifest))?, original::name(manifest));
        let (files, copies) = (model_files(charter), local_copies(home, charter));
        let whole =
            manifest.origin.base().map_or(files.iter().map(|file| file.length).sum(), |base| base.length);
        let expected =
            |source, text: String, saved, from_hub| Some(Expected { source, text, saved, from_hub });
        if copies.first().is_some_and(|(first, _)| Some(first) == files.first()) {
            let saved = copies.iter().map(|(file, _)| file.length).sum();
            return expected(Nearest::Session, "another session in the data folder".into(), saved, 0);
        }
        match (&self.folder, name) {
            (_, Some(name)) if !original::cached(manifest, self.cache.as_deref()).is_empty() => {
                expected(Nearest::Cache, format!("{name} in the Hugging Face cache"), whole, 0)
            }
            (Some(folder), _) => expected(Nearest::Folder, folder.display().to_string(), whole, 0),
            (None, Some(name)) if self.uses_hub(manifest) => {
                // Nearly all models are published in 16 bits.
                let bytes = (2 * shape.parameter_count() as u64)
                    .max(manifest.origin.base().map_or(0, |base| base.length));
                expected(
                    Nearest::Hub,
                    format!("{name} on the Hugging Face Hub (--no-hub asks the peers instead)"),
                    whole,
                    bytes,
                )
            }
            (None, Some(name)) if self.uses_hub.is_none() => expected(
                Nearest::Peers,
                format!("the peers (--hub gets {name} from the Hugging Face Hub instead)"),
                0,
                0,
            ),
            (None, _) => {
                expected(Nearest::Peers, "the peers (--base names a folder that has it already)".into(), 0, 0)
            }
        }
    }

    /// The named folder, or else the cache's complete copy, of a model that only PyTorch can train.
    fn local(&self, manifest: &Manifest) -> Option<(Nearest, PathBuf)> {
        let cached = || {
            let pinned = manifest.hub_model.as_deref()?;
            let name = Name::of_pinned(pinned)?;
            let folder = name.folder_in(self.cache.as_ref()?).join("snapshots").join(name.revision);
            hub::weight_bytes(&folder).map(|_| (Nearest::Cache, folder))
        };
        self.folder.clone().map(|folder| (Nearest::Folder, folder)).or_else(cached)
    }

    /// Refuses a session of such a model, unless this machine can get it. The peers do not serve it.
    pub(crate) fn check_for_pytorch(&self, manifest: &Manifest) -> Result<(), CommandError> {
        let remedy = match original::name(manifest) {
            _ if self.local(manifest).is_some() => return Ok(()),
            Some(_) if self.uses_hub(manifest) => return Ok(()),
            Some(name) if self.uses_hub.is_none() => {
                format!("--hub downloads {name} from the Hugging Face Hub, or give its folder with --base")
            }
            Some(name) => format!("give a folder that has {name} with --base"),
            None => "get the model's folder from the session's creator, and give it with --base".into(),
        };
        Err(CommandError::Failed(format!(
            "the peers of this session do not serve its pretrained model; {remedy}"
        )))
    }

    /// The folder of such a model, which is downloaded if need be.
    pub(crate) async fn for_pytorch(
        &self,
        hub: &Hub,
        manifest: &Manifest,
        most: u64,
    ) -> Result<PathBuf, CommandError> {
        self.check_for_pytorch(manifest)?;
        let pinned = manifest.hub_model.as_deref().unwrap_or_default();
        match (self.local(manifest), Name::of_pinned(pinned)) {
            (Some((Nearest::Folder, folder)), _) => Ok(folder),
            (Some((_, folder)), _) if !self.uses_hub(manifest) => Ok(folder),
            (_, Some(name)) => hub.named_model(name, Files::ForPytorch { most }).await,
            (_, None) => Err(CommandError::Failed("the session does not name its pretrained model".into())),
        }
    }

    /// Stores the model from the first source that has it. `note` gets each activity and each failure.
    pub(crate) async fn fetch(
        &self,
        hub: &Hub,
        session: &SessionFolder,
        charter: Charter,
        blobs: Arc<BlobStore>,
        traffic: Arc<Traffic>,
        note: &(dyn Fn(&str) + Sync),
    ) {
        let (charter, mut has_failed) = (Arc::new(charter), false);
        let manifest = &charter.manifest;
        let has_base = manifest.origin.base().is_some_and(|base| blobs.contains(&base.root));
        let Some(shape) = original::shape(manifest).filter(|_| original::is_needed(manifest) && !has_base)
        else {
            return;
        };
        let is_stored = async |folder: PathBuf| {
            note(&format!("preparing the model from {}", folder.display()));
            let (charter, blobs, from) = (charter.clone(), blobs.clone(), folder.clone());
            let stored = tokio::task::spawn_blocking(move || original::store(&from, &charter, &blobs)).await;
            let stored = stored
                .map_err(|error| error.to_string())
                .and_then(|stored| stored.map_err(|error| error.to_string()));
            stored
                .inspect_err(|reason| note(&format!("note: {} cannot be used: {reason}", folder.display())))
                .is_ok()
        };
        let local: Vec<PathBuf> = original::cached(manifest, self.cache.as_deref())
            .into_iter()
            .chain(self.folder.clone())
            .collect();
        for folder in &local {
            if is_stored(folder.clone()).await {
                // A later export looks for the original weights there.
                if self.folder.as_ref() == Some(folder)
                    && let Err(error) = original::remember(session, folder)
                {
                    note(&format!("note: {error}"));
                }
                return;
            }
            has_failed = true;
        }
        let pinned = manifest.hub_model.as_deref().unwrap_or_default();
        let is_untried = |name: &Name<'_>| !local.iter().any(|folder| folder.ends_with(name.revision));
        if let Some(name) = Name::of_pinned(pinned).filter(|name| self.uses_hub(manifest) && is_untried(name))
        {
            note(&format!("fetching {name} from the Hugging Face Hub"));
            match hub.weights(name, shape.parameter_count(), traffic).await.map_err(|error| error.to_string())
            {
                Ok(folder) if is_stored(folder.clone()).await => return,
                Ok(_) => {}
                Err(reason) => note(&format!("note: the Hub's copy cannot be used: {reason}")),
            }
            has_failed = true;
        }
        if has_failed {
            note("note: the model comes from the session's peers instead");
        }
    }
}
