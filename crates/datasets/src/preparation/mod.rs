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
mod validation;

use std::path::{Path, PathBuf};

use crate::TableError;
use crate::datasets::{Contents, Example, Files, Rejection, Source, Split};
use crate::decoding::TextEncoding;
use crate::texts::unused_path;
use driftless_compute::huggingface::{ChatTemplate, Companions};
use driftless_compute::sequences::{Encoder, Sample, Writer, is_token_file};
use driftless_compute::{DataError, Tokenizer};
use driftless_protocol::agreed::manifest::{Features, HeldOut};

pub use existing::{OtherSamples, for_session};
use plain_text::{BETWEEN, NO_TEMPLATE};
pub use plain_text::{Reads, plain};
pub use summary::Summary;
pub use tokenizer::load_tokenizer;
use validation::{Amount, Chooser};

/// A dataset as the user named it, with the parts of the model that read it.
pub struct Dataset<'a> {
    paths: &'a [PathBuf],
    columns: &'a [String],
    encoding: TextEncoding,
    reads: Reads<'a>,
    tokenizer: Option<Tokenizer>,
    /// The chat template, or why conversations cannot be rendered.
    template: Result<ChatTemplate, String>,
    /// The pretrained model's BOS token, if it has one, and its EOS token if plain text would get another.
    begin: Vec<u32>,
    end: Option<u32>,
    /// What is held out unless there is a validation split; by default the last tenth.
    held_out: Option<HeldOut>,
    /// A validation split that the user has named apart from the dataset.
    validation: Option<&'a Path>,
}

/// The files that a session stores for a dataset.
pub struct Prepared {
    /// Their paths.
    pub files: Vec<PathBuf>,
    /// What was read.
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
    /// The dataset in these files. `columns` names one column of texts, or those of a question and its answer.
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
        Ok(Dataset {
            paths,
            columns,
            encoding: TextEncoding::default(),
            reads,
            tokenizer,
            template,
            begin,
            end,
            held_out: None,
            validation: None,
        })
    }

    /// Reads text files in this encoding instead of UTF-8.
    pub fn encoded_in(self, encoding: Option<TextEncoding>) -> Self {
        Dataset { encoding: encoding.unwrap_or_default(), ..self }
    }

    /// Holds this out instead of the last tenth, unless the dataset has a validation split.
    pub fn holding_out(self, held_out: Option<HeldOut>) -> Self {
        Dataset { held_out, ..self }
    }

    /// Adds a file or a folder as the validation split.
    pub fn validated_on(self, validation: Option<&'a Path>) -> Self {
        Dataset { validation, ..self }
    }

    /// Whether the dataset decides its validation set itself: with a validation split, or as a session's token file.
    pub fn is_split(&self) -> Result<bool, DataError> {
        let has_split = self.files()?.iter().any(|(_, split)| *split == Split::Validation);
        Ok(has_split || self.paths.iter().any(|path| is_token_file(path)))
    }

    /// Whether it has conversations or completions.
    pub fn has_prompts(&self) -> Result<bool, DataError> {
        for (file, _) in self.files()? {
            if self.file_has_prompts(&file).map_err(failed)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn files(&self) -> Result<Vec<(PathBuf, Split)>, DataError> {
        let all = self
            .paths
            .iter()
            .filter(|path| !is_token_file(path))
            .map(|path| Files::of(path).map(|files| files.read));
        Ok(all.collect::<Result<Vec<_>, _>>().map_err(failed)?.concat())
    }

    /// Counts the records, if some are to be chosen from them.
    fn chooser(&self) -> Result<Option<Chooser>, DataError> {
        let Some(size) = self.held_out else { return Ok(None) };
        if self.is_split()? {
            return Ok(None);
        }
        let size = if self.validation.is_some() { HeldOut::Records(0) } else { size };
        let all = if size == HeldOut::Records(0) { Amount::default() } else { self.amount()? };
        Chooser::new(size, all).map(Some).map_err(failed)
    }

    fn amount(&self) -> Result<Amount, DataError> {
        let mut all = Amount::default();
        for (file, _) in self.files()? {
            let count = &mut |example: Example<'_>| {
                all.add(example);
                Ok(())
            };
            Source::open(&file, self.encoding)
                .and_then(|source| source.read(self.columns, &mut Contents::default(), count))
                .map_err(failed)?;
        }
        Ok(all)
    }

    /// What to hold out of a dataset whose tenth is more than validation needs. A text that is read as bytes is stored as it is, and
    /// so keeps its tenth.
    pub fn less_than_a_tenth(&self) -> Result<Option<HeldOut>, DataError> {
        Ok(if self.tokenizer.is_some() { self.amount()?.enough() } else { None })
    }

    /// Each path with the split of all its files, if that is not for them to say.
    fn parts(&self) -> impl Iterator<Item = (&'a Path, Option<Split>)> {
        let named = self.validation.map(|path| (path, Some(Split::Validation)));
        self.paths.iter().map(|path| (path.as_path(), None)).chain(named)
    }

    /// Separates documents as sessions with these features do.
    pub fn under(self, features: Features) -> Self {
        if features.token_datasets { self } else { Dataset { begin: Vec::new(), end: None, ..self } }
    }

    /// Whether plain text cannot express the dataset.
    pub fn needs_tokens(&self) -> Result<bool, DataError> {
        let has_own_tokens = !self.begin.is_empty() || self.end.is_some();
        Ok(has_own_tokens
            || self.held_out.is_some()
            || self.validation.is_some()
            || self.is_split()?
            || self.has_prompts()?)
    }

    /// Whether a file has anything but documents.
    fn file_has_prompts(&self, file: &Path) -> Result<bool, TableError> {
        let (source, mut found) = (Source::open(file, self.encoding)?, false);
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
        let mut chooser = self.chooser()?;
        for (path, split) in self.parts() {
            if is_token_file(path) {
                files.push(path.to_owned());
                continue;
            }
            let into = unused_path(path, "tokens", folder);
            let writer = Writer::create(&into, self.tokenizer.as_ref())?;
            let mut writer = if chooser.is_some() { writer.with_final_split() } else { writer };
            self.read(path, split, chooser.as_mut(), &mut summary, &mut |sample, split| {
                writer.add(sample, split == Split::Validation)
            })?;
            writer.finish()?;
            files.push(into);
        }
        Ok(Prepared { files, summary })
    }

    fn as_plain_text(&self, folder: &Path) -> Result<Prepared, DataError> {
        let mut summary = Summary::new(self.paths);
        let files = plain_text::plain_of(
            self.paths,
            (self.columns, self.encoding),
            self.reads,
            folder,
            &mut summary.contents,
        )?;
        for path in self.paths {
            summary.add_files(Files::of(path).map_err(failed)?);
        }
        Ok(Prepared { files, summary })
    }

    /// Passes every sample to `each`, in the order of the files.
    pub fn samples(&self, each: &mut Each<'_>) -> Result<Summary, DataError> {
        let (mut summary, mut chooser) = (Summary::new(self.paths), self.chooser()?);
        for (path, split) in self.parts() {
            self.read(path, split, chooser.as_mut(), &mut summary, each)?;
        }
        Ok(summary)
    }

    fn read(
        &self,
        path: &Path,
        split: Option<Split>,
        mut chooser: Option<&mut Chooser>,
        summary: &mut Summary,
        each: &mut Each<'_>,
    ) -> Result<(), DataError> {
        let (mut files, encoder) = (Files::of(path).map_err(failed)?, self.encoder()?);
        files.read.iter_mut().for_each(|(_, own)| *own = split.unwrap_or(*own));
        let (mut contents, mut is_empty) = (std::mem::take(&mut summary.contents), true);
        summary.is_split |= chooser.is_some();
        for (file, split) in &files.read {
            let (mut documents, mut splits, mut bytes) = (Vec::new(), Vec::new(), 0);
            // `None` is the end of the file.
            let mut add = |example: Option<Example<'_>>, split: Split| {
                is_empty &= example.is_none();
                splits.push(split);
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
                let samples = samples.map_err(|error| Rejection::Content(error.to_string()))?;
                bytes = 0;
                for (sample, split) in samples.iter().chain(&other).zip(splits.drain(..)) {
                    summary.add_sample(sample, split);
                    each(sample, split).map_err(Rejection::Disk)?;
                }
                Ok(())
            };
            let assign = &mut |example: Example<'_>| {
                let chooser = chooser.as_mut().filter(|_| *split == Split::Training);
                let ((first, split), rest) =
                    chooser.map_or(((example, *split), None), |chooser| chooser.assign(example));
                add(Some(first), split)?;
                rest.map_or(Ok(()), |rest| add(Some(rest), Split::Validation))
            };
            Source::open(file, self.encoding)
                .and_then(|source| source.read(self.columns, &mut contents, assign))
                .map_err(failed)?;
            add(None, *split).map_err(|rejection| match rejection {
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
            Example::Completion(prompt, completion) => {
                summary.add_completion(prompt, self.template.is_ok());
                encoder.completion(prompt, completion)
            }
            Example::Conversation(json) => {
                let template = self.template.as_ref().map_err(String::clone)?;
                let tokenizer = self
                    .tokenizer
                    .as_ref()
                    .ok_or("conversations need a tokenizer; pass the model's with --tokenizer")?;
                let (rendered, findings) = template.conversation(json, tokenizer)?;
                let end_token = template.end_token(tokenizer);
                summary.add_conversation(&rendered.omitted, findings, end_token.is_some());
                let special = [self.begin.first().copied(), end_token];
                encoder
                    .conversation(&rendered.text, &rendered.learned)
                    .inspect(|sample| summary.count_doubled(sample, special))
            }
        };
        sample.map_err(|error| error.to_string())
    }
}
