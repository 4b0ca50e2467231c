//! Downloads models and datasets by name from the Hugging Face Hub, into the cache that Python's libraries use too.

mod client;
mod listing;
mod name;
mod snapshot;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use driftless_compute::huggingface;
use driftless_datasets::datasets;
use driftless_network::bandwidth::Caps;
use driftless_network::blobs::Traffic;

use crate::error::CommandError;
use crate::terminal::output::Output;
use client::{Access, Client};
pub(crate) use name::Name;
use snapshot::Snapshot;

/// Which of a model's files are needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Files {
    /// The configuration, the tokenizer and the chat template.
    Settings,
    /// Those, the weights and the other companion files.
    All,
    /// The same and a processor's settings, whatever the architecture, unless the weights have more than this many bytes.
    ForPytorch { most: u64 },
}

/// Gives the URL of the proxy, if one is set.
type FindProxy = dyn Fn() -> Result<Option<String>, CommandError> + Send + Sync;

/// Turns names on the Hub into local paths. It reads no settings until it meets such a name.
pub(crate) struct Hub {
    proxy: Box<FindProxy>,
    output: Output,
    connection: OnceLock<Connection>,
}

/// The local paths of a dataset.
#[derive(Default)]
pub(crate) struct Fetched {
    pub paths: Vec<PathBuf>,
    /// The names of those that are from the Hub, each with its commit.
    pub pinned: Vec<String>,
}

impl Hub {
    pub(crate) fn new(proxy: Box<FindProxy>, output: Output) -> Hub {
        Hub { proxy, output, connection: OnceLock::new() }
    }

    /// The folder of a model: `from` itself, or the cached download if it is a name.
    pub(crate) async fn model(&self, from: &Path, files: Files) -> Result<PathBuf, CommandError> {
        match Name::of_model(from) {
            Some(name) => self.named_model(name, files).await,
            None => Ok(from.to_owned()),
        }
    }

    pub(crate) async fn named_model(&self, name: Name<'_>, files: Files) -> Result<PathBuf, CommandError> {
        self.connection()?.model(name, files).await
    }

    /// Downloads the configuration and the weights alone of a model that a session names, and returns its folder. The name is
    /// untrusted, so a model of more than this many `parameters` is refused first.
    pub(crate) async fn weights(
        &self,
        name: Name<'_>,
        parameters: usize,
        traffic: Arc<Traffic>,
    ) -> Result<PathBuf, CommandError> {
        self.connect(Some(traffic))?.weights(name, parameters).await
    }

    /// Downloads a model for a session that does not exist yet, within these `caps`, unless it has more than `most` bytes of weights.
    pub(crate) async fn in_advance(&self, name: Name<'_>, most: u64, caps: Caps) -> Result<(), CommandError> {
        let connection = self.connect(Some(Arc::new(Traffic::new(caps))))?;
        connection.model(name, Files::ForPytorch { most }).await.map(drop)
    }

    /// The name and the bytes of the weights that a model's `folder` in the cache still lacks.
    pub(crate) async fn missing_weights(&self, folder: &Path) -> Result<Option<(String, u64)>, CommandError> {
        let pinned = Name::pinned_model(folder).filter(|_| weight_bytes(folder).is_none());
        let Some(name) = pinned.as_deref().and_then(Name::of_pinned) else { return Ok(None) };
        let Connection { client: Some(client), cache, output } = self.connection()? else { return Ok(None) };
        let snapshot = Snapshot::find(name, cache, Some(client), *output).await?;
        let weights = weights_of(&snapshot).await?;
        let bytes = snapshot.size_of(&weights.iter().map(String::as_str).collect::<Vec<_>>());
        Ok(pinned.clone().map(|name| (name, bytes)).filter(|_| bytes > 0))
    }

    /// The same as [`Hub::model`] for the arguments of `--data`.
    pub(crate) async fn dataset(&self, data: &[PathBuf]) -> Result<Fetched, CommandError> {
        let mut fetched = Fetched::default();
        for path in data {
            let Some(name) = Name::of_dataset(path) else {
                fetched.paths.push(path.clone());
                continue;
            };
            let (path, pinned) = self.connection()?.dataset(name).await?;
            self.output.note(&format!("using {pinned}"));
            fetched.paths.push(path);
            fetched.pinned.push(pinned);
        }
        Ok(fetched)
    }

    fn connection(&self) -> Result<&Connection, CommandError> {
        match self.connection.get() {
            Some(connection) => Ok(connection),
            None => self.connect(None).map(|connection| self.connection.get_or_init(|| connection)),
        }
    }

    /// Follows the environment variables of `huggingface_hub`.
    fn connect(&self, traffic: Option<Arc<Traffic>>) -> Result<Connection, CommandError> {
        let failed = |text: &str| CommandError::Failed(text.into());
        let (home, cache) = home()
            .zip(cache())
            .ok_or_else(|| failed("there is no home folder for downloads; set HF_HOME"))?;
        let output = self.output;
        if is_offline() {
            return Ok(Connection { client: None, cache, output });
        }
        let saved = || std::fs::read_to_string(path_in("HF_TOKEN_PATH").unwrap_or(home.join("token"))).ok();
        let token = variable("HF_TOKEN").or_else(saved).map(|token| token.trim().to_owned());
        let endpoint = variable("HF_ENDPOINT").unwrap_or("https://huggingface.co".into());
        let seconds = variable("HF_HUB_DOWNLOAD_TIMEOUT").and_then(|text| text.parse::<u32>().ok());
        let access = Access {
            endpoint: endpoint.parse().map_err(|_| failed("HF_ENDPOINT is not a URL"))?,
            token: token.filter(|token| !token.is_empty()),
            proxy: (self.proxy)()?,
            timeout: Duration::from_secs(seconds.unwrap_or(10).into()),
            wait: Duration::from_millis(500),
            traffic,
        };
        let client = Client::new(access, output)
            .map_err(|error| failed(&format!("cannot set up a client for the Hugging Face Hub: {error}")))?;
        Ok(Connection { client: Some(client), cache, output })
    }
}

fn home() -> Option<PathBuf> {
    let home = path_in("HF_HOME").or_else(|| Some(path_in("XDG_CACHE_HOME")?.join("huggingface")));
    home.or_else(|| Some(std::env::home_dir()?.join(".cache/huggingface")))
}

/// The folder of the downloads.
pub(crate) fn cache() -> Option<PathBuf> {
    path_in("HF_HUB_CACHE").or_else(|| Some(home()?.join("hub")))
}

/// Whether the environment forbids requests to the Hub.
pub(crate) fn is_offline() -> bool {
    variable("HF_HUB_OFFLINE")
        .is_some_and(|value| ["1", "on", "yes", "true"].contains(&&*value.to_lowercase()))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The path in a variable, which may begin with `~`.
fn path_in(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(variable(name)?);
    path.strip_prefix("~").ok().and_then(|rest| Some(std::env::home_dir()?.join(rest))).or(Some(path))
}

struct Connection {
    /// `None` in offline mode.
    client: Option<Client>,
    cache: PathBuf,
    output: Output,
}

impl Connection {
    /// Downloads what the cache lacks of a model, and returns its folder.
    async fn model(&self, name: Name<'_>, files: Files) -> Result<PathBuf, CommandError> {
        let snapshot = Snapshot::find(name, &self.cache, self.client.as_ref(), self.output).await?;
        let (names, folder): (Vec<String>, _) =
            (snapshot.files().map(String::from).collect(), snapshot.folder());
        let has = |file: &str| names.iter().any(|name| name == file);
        let is_adapter = ADAPTER.iter().all(|file| has(file)) && !has(CONFIG);
        if is_adapter {
            snapshot.fetch(&ADAPTER).await?;
        } else if let Some(reason) = huggingface::unsupported_format(&names) {
            return Err(CommandError::Failed(format!("{name}: {reason}")));
        }
        let is_setting = |file: &&String| match file.as_str() {
            "vocab.json" | "merges.txt" | "added_tokens.json" => !has("tokenizer.json"),
            file if huggingface::is_vocabulary(file) => false,
            file => {
                huggingface::is_exported(file) && !file.starts_with("model") && !file.starts_with("adapter_")
            }
        };
        snapshot.fetch(&names.iter().filter(is_setting).map(String::as_str).collect::<Vec<_>>()).await?;
        let is_extra = |file: &&String| {
            let is_copy = huggingface::is_vocabulary(file) || huggingface::is_licence(file);
            let is_template = file.starts_with("additional_chat_templates/") && file.ends_with(".jinja");
            let is_of_processor =
                matches!(files, Files::ForPytorch { .. }) && OF_PROCESSOR.contains(&file.as_str());
            is_template || is_of_processor || (is_copy && files != Files::Settings)
        };
        for file in names.iter().filter(is_extra) {
            // A cache that lacks these is still enough to train offline.
            if let Err(error) = snapshot.fetch(&[file.as_str()]).await {
                self.output.note(&format!("warning: exports will lack one of the model's files: {error}"));
            }
        }
        match files {
            Files::All if !is_adapter => {
                // Refuse an unsupported model before the long download.
                huggingface::read_shape(&folder)?;
                fetch_weights(&snapshot, u64::MAX).await?;
            }
            Files::ForPytorch { most } => fetch_weights(&snapshot, most).await?,
            Files::All | Files::Settings => {}
        }
        snapshot.keep().map(|()| folder)
    }

    async fn weights(&self, name: Name<'_>, parameters: usize) -> Result<PathBuf, CommandError> {
        let snapshot = Snapshot::find(name, &self.cache, self.client.as_ref(), self.output).await?;
        let other = || CommandError::Failed(format!("{name} is a larger model than the session's"));
        if snapshot.size_of(&[CONFIG, INDEX]) > SETTINGS_BYTES {
            return Err(other());
        }
        snapshot.fetch(&[CONFIG]).await?;
        if huggingface::read_shape(&snapshot.folder())?.parameter_count() > parameters {
            return Err(other());
        }
        // A tied head may be stored too, and nearly double a small model.
        fetch_weights(&snapshot, 8 * parameters as u64 + SETTINGS_BYTES).await?;
        snapshot.keep().map(|()| snapshot.folder())
    }

    /// Downloads the files that would be read of a dataset. Returns its path, and its name with the commit.
    async fn dataset(&self, name: Name<'_>) -> Result<(PathBuf, String), CommandError> {
        let snapshot = Snapshot::find(name, &self.cache, self.client.as_ref(), self.output).await?;
        let folder = snapshot.folder();
        let is_wanted =
            |file: &&str| Path::new(file).starts_with(name.path) && !format!("/{file}").contains("/.");
        let mut files: Vec<&str> = snapshot.files().filter(is_wanted).collect();
        let path = folder.join(name.path).components().collect::<PathBuf>();
        if files.is_empty() {
            return Err(CommandError::Failed(format!(
                "the dataset {name} has no file or folder {:?}",
                name.path
            )));
        }
        if files != [name.path] {
            if let Some(card) = files.iter().find(|file| folder.join(file) == path.join("README.md")) {
                snapshot.fetch(&[card]).await?;
            }
            let all = files.iter().map(|file| folder.join(file)).collect();
            let selected = datasets::Files::among(&path, all).map_err(|error| {
                let example = format!("{}/PATH", Name { path: "", ..name }.pinned(name.revision));
                CommandError::Failed(format!("{error}. A part of a dataset on the Hub is named {example}"))
            })?;
            let read: std::collections::BTreeSet<PathBuf> =
                selected.read.into_iter().map(|(file, _)| file).collect();
            let skipped = files.extract_if(.., |file| !read.contains(&folder.join(file)));
            let skipped: Vec<&str> = skipped.filter(|file| !file.ends_with("README.md")).collect();
            if let Some(first) = skipped.chunks(5).next() {
                let (count, names) = (skipped.len(), first.join(", "));
                self.output
                    .note(&format!("note: other files of {name} are not used ({count}), such as {names}"));
            }
        }
        snapshot.fetch(&files).await?;
        snapshot.keep().map(|()| (path, name.pinned(snapshot.commit())))
    }
}

const CONFIG: &str = "config.json";
const INDEX: &str = "model.safetensors.index.json";
const ADAPTER: [&str; 2] = ["adapter_config.json", "adapter_model.safetensors"];
const OF_PROCESSOR: [&str; 5] = [
    "processor_config.json",
    "preprocessor_config.json",
    "video_preprocessor_config.json",
    "audio_tokenizer_config.json",
    "chat_template.json",
];
/// The most that a model's configuration, index and headers take.
const SETTINGS_BYTES: u64 = 8 << 20;

/// The files with a model's weights.
async fn weights_of(snapshot: &Snapshot<'_>) -> Result<Vec<String>, CommandError> {
    let (has, single) = (|file: &str| snapshot.files().any(|name| name == file), "model.safetensors");
    if has(single) || !has(INDEX) {
        return Ok(vec![single.into()]);
    }
    snapshot.fetch(&[INDEX]).await?;
    Ok(huggingface::listed_weights(&snapshot.folder().join(INDEX))?.into_iter().collect())
}

/// Downloads a model's weights, unless they have more than `most` bytes.
async fn fetch_weights(snapshot: &Snapshot<'_>, most: u64) -> Result<(), CommandError> {
    let weights = weights_of(snapshot).await?;
    let weights: Vec<&str> = weights.iter().map(String::as_str).collect();
    match snapshot.size_of(&weights) > most {
        true => Err(CommandError::Failed("its weights are larger than the session's model".into())),
        false => snapshot.fetch(&weights).await,
    }
}

/// The bytes of the weights in a model's folder, unless one of their files is missing.
pub(crate) fn weight_bytes(folder: &Path) -> Option<u64> {
    let size = |file: &str| folder.join(file).metadata().ok().map(|file| file.len());
    let listed =
        || huggingface::listed_weights(&folder.join(INDEX)).ok()?.iter().map(|file| size(file)).sum();
    size("model.safetensors").or_else(listed)
}

fn is_weights(file: &str) -> bool {
    file.ends_with(".safetensors")
}

#[cfg(test)]
mod tests;
