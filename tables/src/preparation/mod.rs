//! Prepares a language model's dataset for a session.
//!
//! Plain text is kept where it can express the dataset, so that programs that know only rules 4 or 5 can join.
//! Otherwise the samples are tokenized into token files, which need rules 6.

mod existing;
mod plain_text;
pub mod sharding;
mod summary;
#[cfg(test)]
mod tests;
mod tokenizer;

use std::path::{Path, PathBuf};

use crate::TableError;
use crate::datasets::{Contents, Example, Files, Rejection, Source, Split};
use crate::texts::unused_path;
use driftless_compute::huggingface::{ChatTemplate, Companions};
use driftless_compute::sequences::{Encoder, Sample, Writer, is_token_file};
use driftless_compute::{DataError, Tokenizer};
use driftless_protocol::agreed::manifest::Features;

pub use existing::{OtherSamples, for_session};
use plain_text::{BETWEEN, NO_TEMPLATE};
pub use plain_text::{Reads, plain};
pub use summary::Summary;
pub use tokenizer::load_tokenizer;

/// A dataset as the user named it, with the parts of the model that read it.
pub struct Dataset<'a> {
    paths: &'a [PathBuf],
    columns: &'a [String],
    reads: Reads<'a>,
    tokenizer: Option<Tokenizer>,
    /// The chat template, or why conversations cannot be rendered.
    template: Result<ChatTemplate, String>,
    /// The pretrained model's BOS token, if it has one, and its EOS token if plain text would get another.
    begin: Vec<u32>,
    end: Option<u32>,
}

/// The files that a session stores for a dataset.
pub struct Prepared {
    pub files: Vec<PathBuf>,
    pub summary: Summary,
}

/// Documents are collected up to this size, and then tokenized on all cores.
const DOCUMENT_BYTES: usize = 2 << 20;

/// Receives each sample with its split.
type Each<'a> = dyn FnMut(&Sample, Split) -> std::io::Result<()> + 'a;

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> DataError {
    DataError::Other(error.into())
}

impl<'a> Dataset<'a> {
    pub fn new(paths: &'a [PathBuf], columns: &'a [String], reads: Reads<'a>) -> Result<Self, DataError> {
        if columns.len() > 2 {
            return Err(failed("--column takes one name, or two for a question and its answer"));
        }
        let tokenizer = reads.tokenizer.map(Tokenizer::load).transpose()?.map(Tokenizer::joining);
        let companions = reads.companions.map(Companions::load).transpose().map_err(failed)?;
        let template = companions.as_ref().map_or(Ok(None), ChatTemplate::of);
        let template = template.and_then(|template| template.ok_or_else(|| NO_TEMPLATE.into()));
        let (begin, end) = match (&tokenizer, &companions) {
            (Some(tokenizer), Some(companions)) => {
                let usual = tokenizer.end_of_text().and_then(|mark| tokenizer.id_of(mark));
                (
                    tokenizer.begin_of_text(),
                    companions.end_of_text(tokenizer).filter(|end| Some(*end) != usual),
                )
            }
            _ => (Vec::new(), None),
        };
        Ok(Dataset { paths, columns, reads, tokenizer, template, begin, end })
    }

    /// Separates documents as sessions with these features do.
    pub fn under(self, features: Features) -> Self {
        if features.token_datasets { self } else { Dataset { begin: Vec::new(), end: None, ..self } }
    }

    /// Whether plain text cannot express the dataset.
    pub fn needs_tokens(&self) -> Result<bool, DataError> {
        if !self.begin.is_empty() || self.end.is_some() || self.paths.iter().any(|path| is_token_file(path)) {
            return Ok(true);
        }
        for path in self.paths {
            for (file, split) in Files::of(path).map_err(failed)?.read {
                if split == Split::Validation || self.has_prompts(&file).map_err(failed)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a file has anything but documents.
    fn has_prompts(&self, file: &Path) -> Result<bool, TableError> {
        let (source, mut found) = (Source::open(file)?, false);
        if source.is_plain() {
            return Ok(false);
        }
        let read = source.read(self.columns, &mut Contents::default(), &mut |example| {
            found = !matches!(example, Example::Document { .. });
            if found { Err(Rejection::Content(String::new())) } else { Ok(()) }
        });
        if found { Ok(true) } else { read.map(|()| false) }
    }

    /// Writes into `folder` the files that differ from the user's.
    pub fn prepare(&self, folder: &Path) -> Result<Prepared, DataError> {
        if !self.needs_tokens()? {
            return self.as_plain_text(folder);
        }
        std::fs::create_dir_all(folder).map_err(|error| DataError::Io { path: folder.into(), error })?;
        let (mut files, mut summary) = (Vec::new(), Summary::new(self.paths));
        for path in self.paths {
            if is_token_file(path) {
                files.push(path.clone());
                continue;
            }
            let into = unused_path(path, "tokens", folder);
            let mut writer = Writer::create(&into, self.tokenizer.as_ref())?;
            self.read(path, &mut summary, &mut |sample, split| {
                writer.add(sample, split == Split::Validation)
            })?;
            writer.finish()?;
            files.push(into);
        }
        Ok(Prepared { files, summary })
    }

    fn as_plain_text(&self, folder: &Path) -> Result<Prepared, DataError> {
        let mut summary = Summary::new(self.paths);
        let files =
            plain_text::plain_of(self.paths, self.columns, self.reads, folder, &mut summary.contents)?;
        for path in self.paths {
            summary.add_files(Files::of(path).map_err(failed)?);
        }
        Ok(Prepared { files, summary })
    }

    /// Passes every sample to `each`, in the order of the files.
    pub fn samples(&self, each: &mut Each<'_>) -> Result<Summary, DataError> {
        let mut summary = Summary::new(self.paths);
        self.paths.iter().try_for_each(|path| self.read(path, &mut summary, each)).map(|()| summary)
    }

    fn read(&self, path: &Path, summary: &mut Summary, each: &mut Each<'_>) -> Result<(), DataError> {
        let (files, encoder) = (Files::of(path).map_err(failed)?, self.encoder()?);
        let (mut contents, mut is_empty) = (std::mem::take(&mut summary.contents), true);
        for (file, split) in &files.read {
            let (mut documents, mut bytes) = (Vec::new(), 0);
            // `None` is the end of the file.
            let mut add = |example: Option<Example<'_>>| {
                is_empty &= example.is_none();
                let other = match example {
                    Some(Example::Document { text, begins, ends }) => {
                        documents.push((text.to_owned(), begins, ends));
                        bytes += text.len() + 64;
                        if bytes < DOCUMENT_BYTES {
                            return Ok(());
                        }
                        None
                    }
                    Some(other) => Some(self.sample(&encoder, other, summary).map_err(Rejection::Content)?),
                    None => None,
                };
                let samples = encoder.documents(&std::mem::take(&mut documents));
                bytes = 0;
                for sample in
                    samples.map_err(|error| Rejection::Content(error.to_string()))?.iter().chain(&other)
                {
                    summary.add_sample(sample, *split);
                    each(sample, *split).map_err(Rejection::Disk)?;
                }
                Ok(())
            };
            let source = Source::open(file).map_err(failed)?;
            source.read(self.columns, &mut contents, &mut |example| add(Some(example))).map_err(failed)?;
            add(None).map_err(|rejection| match rejection {
                Rejection::Content(reason) => failed(format!("{}: {reason}", file.display())),
                Rejection::Disk(error) => {
                    failed(format!("cannot write the tokens of {}: {error}", file.display()))
                }
            })?;
        }
        if is_empty {
            return Err(failed(format!("{}: it contains no text", path.display())));
        }
        summary.contents = contents;
        summary.add_files(files);
        Ok(())
    }

    fn encoder(&self) -> Result<Encoder<'_>, DataError> {
        let end = match (self.end, &self.tokenizer) {
            (Some(end), _) => vec![end],
            (None, Some(tokenizer)) => tokenizer.encode(tokenizer.end_of_text().unwrap_or(BETWEEN))?,
            (None, None) => BETWEEN.bytes().map(u32::from).collect(),
        };
        Encoder::new(self.tokenizer.as_ref(), self.begin.clone(), end)
    }

    fn sample(
        &self,
        encoder: &Encoder<'_>,
        example: Example<'_>,
        summary: &mut Summary,
    ) -> Result<Sample, String> {
        let sample = match example {
            Example::Document { text, begins, ends } => encoder.document(text, begins, ends),
            Example::Completion(prompt, completion) => encoder.completion(prompt, completion),
            Example::Conversation(json) => {
                let template = self.template.as_ref().map_err(String::clone)?;
                let tokenizer = self
                    .tokenizer
                    .as_ref()
                    .ok_or("conversations need a tokenizer; pass the model's with --tokenizer")?;
                let rendered = template.conversation(json, tokenizer)?;
                summary.add_conversation(&rendered.omitted, template.end_token(tokenizer).is_some());
                encoder.conversation(&rendered.text, &rendered.learned)
            }
        };
        sample.map_err(|error| error.to_string())
    }
}
