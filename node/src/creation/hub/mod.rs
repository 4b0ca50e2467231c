//! Downloads models by name from the Hugging Face Hub, into the cache that Python's libraries use too.

use std::io::Write;
use std::path::{Path, PathBuf};

use driftless_compute::huggingface;
use hf_hub::api::RepoInfo;
use hf_hub::api::tokio::{Api, ApiBuilder, ApiError};
use hf_hub::{Cache, Repo, RepoType};
use reqwest::StatusCode;

use crate::error::CommandError;
use crate::terminal::output::Output;

/// Which of a model's files are needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Files {
    /// The configuration, the tokenizer and the chat template.
    Settings,
    /// Those and the weights.
    All,
}

/// The `OWNER/NAME` that `from` is, unless it looks like a local path.
pub(crate) fn model_name(from: &Path) -> Option<&str> {
    let name = from.to_str()?;
    let (owner, model) = name.split_once('/')?;
    let is_part = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphanumeric())
            && part.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
    };
    // A typo inside an existing folder is not sent to the Hub.
    (is_part(owner) && is_part(model) && !Path::new(owner).exists()).then_some(name)
}

/// The folder of a model: `from` itself, or the cached download if it is a [`model_name`].
pub(crate) async fn model_folder(from: &Path, files: Files, output: Output) -> Result<PathBuf, CommandError> {
    match model_name(from) {
        Some(name) => Hub::from_environment(output)?.fetch(name, files, output).await,
        None => Ok(from.to_owned()),
    }
}

fn api_builder(cache: Cache) -> ApiBuilder {
    // The HTTP client needs a provider. This fails only if the process has one already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    ApiBuilder::from_cache(cache)
}

/// A client of the Hub and its cache.
struct Hub {
    /// `None` in offline mode.
    api: Option<Api>,
    cache: Cache,
}

impl Hub {
    /// Follows the environment variables of `huggingface_hub`.
    fn from_environment(output: Output) -> Result<Hub, CommandError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let home = variable("HF_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(Path::new(&variable("XDG_CACHE_HOME")?).join("huggingface")));
        let home = home.or_else(|| Some(std::env::home_dir()?.join(".cache/huggingface")));
        let home = home.ok_or_else(|| {
            CommandError::Failed("there is no home folder for downloaded models; set HF_HOME".into())
        })?;
        let default = Cache::new(home.join("hub"));
        let cache = variable("HF_HUB_CACHE").map_or_else(|| default.clone(), |path| Cache::new(path.into()));
        if variable("HF_HUB_OFFLINE")
            .is_some_and(|value| ["1", "on", "yes", "true"].contains(&value.to_lowercase().as_str()))
        {
            return Ok(Hub { api: None, cache });
        }
        let mut builder =
            api_builder(default).with_cache_dir(cache.path().clone()).with_progress(output.is_live());
        if let Some(token) = variable("HF_TOKEN") {
            builder = builder.with_token(Some(token.trim().into()));
        }
        if let Some(endpoint) = variable("HF_ENDPOINT") {
            builder = builder.with_endpoint(endpoint.trim_end_matches('/').into());
        }
        let api = builder.build().map_err(|error| {
            CommandError::Failed(format!("cannot set up a client for the Hugging Face Hub: {error}"))
        })?;
        Ok(Hub { api: Some(api), cache })
    }

    /// Downloads what the cache lacks of the model's newest commit, and returns that commit's folder.
    async fn fetch(&self, name: &str, files: Files, output: Output) -> Result<PathBuf, CommandError> {
        let cached = self.cache.model(name.into());
        let known = cached.get("config.json").and_then(|config| Some(config.parent()?.to_owned()));
        let Some(api) = &self.api else {
            let reason = format!(
                "{name} is not a folder and not in {}, and HF_HUB_OFFLINE is set",
                self.cache.path().display()
            );
            return known.ok_or(CommandError::Failed(reason));
        };
        let RepoInfo { siblings, sha } = match (api.model(name.into()).info().await, known) {
            (Ok(info), _) => info,
            (Err(error), Some(known)) => {
                output.note(&format!(
                    "note: using the cached copy of {name}, because the Hub did not answer: {error}"
                ));
                return Ok(known);
            }
            (Err(error), None) => return Err(failed(name, &error)),
        };
        if sha.is_empty() || !sha.chars().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(CommandError::Failed(format!(
                "cannot download {name}: the Hub named an invalid commit"
            )));
        }
        let names: Vec<String> = siblings.into_iter().map(|file| file.rfilename).collect();
        if let Some(reason) = huggingface::unsupported_format(&names) {
            return Err(CommandError::Failed(format!("{name}: {reason}")));
        }
        let folder = cached.pointer_path(&sha);
        let commit = api.repo(Repo::with_revision(name.into(), RepoType::Model, sha.clone()));
        for file in needed(&names, files).into_iter().filter(|file| !folder.join(file).exists()) {
            if is_weights(file) {
                // Refuse an unsupported model before the long download.
                huggingface::read_shape(&folder)?;
                output.note(&format!("downloading {file} of {name} to {}", self.cache.path().display()));
            }
            let downloaded = match commit.download(file).await {
                Err(ApiError::MissingHeader(_)) => {
                    download_whole(api, &commit.url(file), &folder, file).await
                }
                done => done.map(drop),
            };
            downloaded.map_err(|error| failed(name, &error))?;
        }
        cached.create_ref(&sha).map_err(|source| CommandError::File { path: folder.clone(), source })?;
        Ok(folder)
    }
}

/// Downloads a file in one request, straight into a commit's folder. `hf-hub` needs metadata in the answer to a range
/// request, which some mirrors leave out.
async fn download_whole(api: &Api, url: &str, folder: &Path, file: &str) -> Result<(), ApiError> {
    let mut response = api.client().get(url).send().await?.error_for_status()?;
    std::fs::create_dir_all(folder)?;
    let mut partial = tempfile::NamedTempFile::new_in(folder)?;
    while let Some(chunk) = response.chunk().await? {
        partial.write_all(&chunk)?;
    }
    partial.as_file().sync_all()?;
    partial.persist(folder.join(file)).map_err(|failure| failure.error)?;
    Ok(())
}

fn is_weights(file: &str) -> bool {
    file.ends_with(".safetensors")
}

/// The files of a repository that an import reads, with the weights last.
fn needed(names: &[String], files: Files) -> Vec<&str> {
    let has = |file: &str| names.iter().any(|name| name == file);
    let is_needed = |name: &&str| match *name {
        "vocab.json" | "merges.txt" | "added_tokens.json" => !has("tokenizer.json"),
        name if is_weights(name) && files == Files::Settings => false,
        name if name.starts_with("model") && name != "model.safetensors" && has("model.safetensors") => false,
        name => huggingface::is_exported(name) && !name.starts_with("adapter_"),
    };
    let mut needed: Vec<&str> = names.iter().map(String::as_str).filter(is_needed).collect();
    needed.sort_by_key(|name| is_weights(name));
    needed
}

fn failed(name: &str, error: &ApiError) -> CommandError {
    let status = if let ApiError::RequestError(error) = error { error.status() } else { None };
    CommandError::Failed(match status {
        Some(status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)) => format!(
            "{name}: there is no such folder, and the Hugging Face Hub answered {status}. Check the name; for a \
             private or gated model, accept its terms and set HF_TOKEN"
        ),
        _ => {
            let causes =
                std::iter::successors(Some(error as &dyn std::error::Error), |&error| error.source());
            let cause = causes.last().map(ToString::to_string).unwrap_or_default();
            format!(
                "{name}: there is no such folder, and the download from the Hugging Face Hub failed: {cause}"
            )
        }
    })
}

#[cfg(test)]
mod tests;
