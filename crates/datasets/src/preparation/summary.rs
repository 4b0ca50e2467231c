//! Counts what a dataset holds and what is left out of it, and chooses its default context length.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::datasets::{Contents, Files, Split};
use driftless_compute::DataError;
use driftless_compute::huggingface::{Findings, Omission};
use driftless_compute::sequences::Sample;

/// The default context length is a multiple of this.
const STEP: usize = 16;
/// The most files that a line names.
const NAMED: usize = 8;
/// The most unread fields that are remembered.
const MOST_UNREAD: usize = 32;

/// The positions of a sample's first and last learned token. It fits if the context length is at least the last.
struct Extent {
    first: usize,
    last: usize,
    is_document: bool,
    is_validation: bool,
}

/// What was found in a dataset. Samples are measured only if they are tokenized.
#[derive(Default)]
pub struct Summary {
    pub(super) contents: Contents,
    paths: Vec<PathBuf>,
    files: Files,
    extents: Vec<Extent>,
    /// Whether the samples were assigned to their splits one by one.
    pub(super) is_split: bool,
    /// The learned tokens of the validation set.
    validation_tokens: usize,
    /// The tokens of all samples, and those that are learned if they fit.
    tokens: usize,
    learned: usize,
    conversations: usize,
    lacks_end_token: bool,
    /// The conversations of which the template leaves something out.
    omitted: BTreeMap<Omission, usize>,
    /// The fields of conversations that have no effect.
    unread: BTreeSet<String>,
    empty_questions: usize,
    /// The conversations with a BOS or an end token twice in a row.
    doubled: usize,
    /// The completions that a chat model learns without its template.
    bypassing: usize,
}

impl Summary {
    pub(super) fn new(paths: &[PathBuf]) -> Summary {
        Summary { paths: paths.to_vec(), ..Summary::default() }
    }

    pub(super) fn add_files(&mut self, files: Files) {
        self.files.read.extend(files.read);
        self.files.skipped.extend(files.skipped);
    }

    pub(super) fn add_sample(&mut self, sample: &Sample, split: Split) {
        let (first, last) =
            (sample.targets().next().unwrap_or(usize::MAX), sample.targets().last().unwrap_or(0));
        let is_validation = split == Split::Validation;
        self.extents.push(Extent { first, last, is_document: sample.is_document(), is_validation });
        self.validation_tokens += if is_validation { sample.targets().count() } else { 0 };
        self.tokens += sample.tokens().len();
        self.learned += sample.targets().count();
    }

    pub(super) fn add_completion(&mut self, prompt: &str, has_template: bool) {
        self.empty_questions += usize::from(prompt.trim().is_empty());
        self.bypassing += usize::from(has_template);
    }

    pub(super) fn count_doubled(&mut self, sample: &Sample, special: [Option<u32>; 2]) {
        let id = |token: u32| Some(token & (u32::MAX >> 1));
        let is_doubled = |pair: &[u32]| id(pair[0]) == id(pair[1]) && special.contains(&id(pair[0]));
        self.doubled += usize::from(sample.tokens().windows(2).any(is_doubled));
    }

    pub(super) fn add_conversation(&mut self, omitted: &[Omission], findings: Findings, has_end_token: bool) {
        self.unread.extend(findings.unread.into_iter().take(MOST_UNREAD.saturating_sub(self.unread.len())));
        self.empty_questions += usize::from(findings.has_empty_question);
        self.conversations += 1;
        self.lacks_end_token = !has_end_token;
        omitted.iter().for_each(|omission| *self.omitted.entry(*omission).or_default() += 1);
    }

    /// Whether any sample is a conversation.
    pub fn has_conversations(&self) -> bool {
        self.conversations > 0
    }

    /// Whether any sample is a conversation, or a prompt with its completion.
    pub fn has_prompts(&self) -> bool {
        self.extents.iter().any(|extent| !extent.is_document)
    }

    /// The shortest context length that holds every sample, up to `limit`. Private data gets a power of two that is at
    /// least twice as long, because the other sites' samples are unknown and the manifest is not secret.
    pub fn context(&self, limit: usize, is_private: bool) -> usize {
        let longest = self.extents.iter().map(|extent| extent.last.max(1)).max().unwrap_or(limit);
        Summary::room_for(longest, limit, is_private)
    }

    /// The same for the conversations and completions alone, which lose what is cut off. Documents are only divided.
    pub fn context_of_prompts(&self, limit: usize, is_private: bool) -> usize {
        let prompts = self.extents.iter().filter(|extent| !extent.is_document);
        Summary::room_for(prompts.map(|extent| extent.last).fold(1, usize::max), limit, is_private)
    }

    fn room_for(longest: usize, limit: usize, is_private: bool) -> usize {
        limit.min(if is_private { (2 * longest).next_power_of_two() } else { longest.next_multiple_of(STEP) })
    }

    /// The packed rows of this context length that hold about this many samples; at least one.
    pub fn rows_for(&self, samples: u32, context: usize) -> u32 {
        let lengths = self
            .extents
            .iter()
            .map(|extent| if extent.is_document { context } else { context.min(extent.last + 1) });
        let mean = lengths.sum::<usize>() as f64 / self.extents.len().max(1) as f64;
        (f64::from(samples) * mean / context as f64).round().max(1.0) as u32
    }

    /// The lines that describe the dataset at this context length, followed by the warnings.
    ///
    /// # Errors
    /// Fails if no sample has a token to learn within the context.
    pub fn notes(&self, context: usize) -> Result<Vec<String>, DataError> {
        Ok([self.description(context), self.warnings(), self.misfits(context)?].concat())
    }

    /// The line that says what a session with this context length validates on.
    pub fn held_out(&self, context: usize) -> String {
        let held_out = || self.extents.iter().zip(1..).filter(|(extent, _)| extent.is_validation);
        let (count, split) = (held_out().count(), self.names_of(Split::Validation));
        let what = match count {
            0 if self.is_split => "nothing is held out, so there is no validation loss".into(),
            0 => "the last tenth is held out".into(),
            _ if !split.is_empty() => return format!("data: the validation split is {split} ({count})"),
            _ if held_out().all(|(extent, _)| extent.is_document) => {
                format!(
                    "{} of the {} tokens are held out for validation, and are not trained on",
                    self.validation_tokens, self.learned
                )
            }
            _ => {
                let numbers: Vec<String> =
                    held_out().take(3).map(|(_, number): (_, usize)| number.to_string()).collect();
                format!(
                    "{count} of the {} samples are held out for validation, and are not trained on (number {}{})",
                    self.extents.len(),
                    numbers.join(", "),
                    if count > 3 { " and so on, all over the dataset" } else { "" }
                )
            }
        };
        let is_lost =
            count > 0 && held_out().all(|(extent, _)| !extent.is_document && extent.first > context);
        let lost = if is_lost { ", but none of them fits, so there is no validation loss" } else { "" };
        format!("data: {what}{lost}; see `new --validation`")
    }

    fn names_of(&self, wanted: Split) -> String {
        names(self.files.read.iter().filter(|(_, split)| *split == wanted).map(|(path, _)| path))
    }

    fn description(&self, context: usize) -> Vec<String> {
        let formats: Vec<String> =
            self.contents.formats.iter().map(|(format, count)| format!("{format} ({count})")).collect();
        let mut lines = Vec::new();
        if !formats.is_empty() {
            lines.push(format!("data: {}, from {}", formats.join(", "), self.names_of(Split::Training)));
        }
        if !self.files.skipped.is_empty() {
            lines.push(format!("data: not read: {}", names(&self.files.skipped)));
        }
        let mut lengths: Vec<usize> = self.extents.iter().map(|extent| extent.last + 1).collect();
        lengths.sort_unstable();
        if let (Some(least), Some(most)) = (lengths.first(), lengths.last()) {
            lines.push(format!(
                "data: {} tokens, of which {} are learned; samples have {least} to {most} tokens (median {}), and the \
                 context length is {context}",
                self.tokens,
                self.learned,
                lengths[lengths.len() / 2],
            ));
        }
        lines
    }

    fn warnings(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.contents.unused.is_empty() {
            let columns: Vec<&str> = self.contents.unused.iter().map(String::as_str).collect();
            lines.push(format!(
                "note: these columns are not read: {}; --column selects others",
                columns.join(", ")
            ));
        }
        if !self.unread.is_empty() {
            let fields: Vec<&str> = self.unread.iter().map(String::as_str).collect();
            lines.push(format!(
                "note: these fields of the conversations are read neither by Driftless nor by the model's chat template: {}",
                fields.join(", ")
            ));
        }
        if self.bypassing > 0 {
            lines.push(format!(
                "note: prompts and completions that are strings ({}) are learned without the model's chat template, which `chat` \
                 applies; --column prompt,completion makes conversations of them",
                self.bypassing
            ));
        }
        if self.doubled > 0 {
            lines.push(format!(
                "warning: conversations have a special token twice in a row ({}); remove it from their messages, since the chat \
                 template adds it",
                self.doubled
            ));
        }
        if self.empty_questions > 0 {
            lines.push(format!(
                "note: records with an empty question are trained on ({})",
                self.empty_questions
            ));
        }
        if self.contents.empty > 0 {
            lines.push(format!("note: records with an empty text are skipped ({})", self.contents.empty));
        }
        if self.contents.empty_answers > 0 {
            lines.push(format!(
                "warning: records with an empty answer are trained on ({}); remove them unless that is intended",
                self.contents.empty_answers
            ));
        }
        let is_held_out = |path: &&PathBuf| {
            let split = path.file_name().and_then(|name| Split::named_by(Path::new(name)));
            path.is_file() && split.is_some_and(|split| split != Split::Training)
        };
        let held_out = names(self.paths.iter().filter(is_held_out));
        if !held_out.is_empty() && self.paths.len() > 1 {
            lines.push(format!("warning: splits are kept apart only if --data names their folder, so {held_out} is used like the other files"));
        }
        for (omission, count) in &self.omitted {
            let what = match omission {
                Omission::Message => "text of a message",
                Omission::Reasoning => "reasoning",
                Omission::ToolCall => "tool calls",
                Omission::Tools => "the tool definitions",
            };
            lines.push(format!(
                "warning: the model's chat template leaves {what} out of {count} of the {} conversations",
                self.conversations
            ));
        }
        if self.lacks_end_token {
            lines.push(
                "warning: the model's chat template does not end answers with a special token, so generation may not stop"
                    .into(),
            );
        }
        lines
    }

    /// The warning about samples that are longer than the context. A long document is merely cut into pieces.
    fn misfits(&self, context: usize) -> Result<Vec<String>, DataError> {
        let prompts = || self.extents.iter().filter(|extent| !extent.is_document);
        let (all, needed) = (prompts().count(), prompts().map(|extent| extent.last).max().unwrap_or(0));
        let empty = prompts().filter(|extent| extent.last == 0).count();
        let long = prompts().filter(|extent| extent.last > context).count();
        let lost = prompts().filter(|extent| extent.last > context && extent.first > context).count();
        let what = if all == self.conversations { "conversations" } else { "samples" };
        let remedy = format!(
            "a session that is created with --context {needed} holds them all, if the model allows it"
        );
        if lost > 0 && lost + empty == self.extents.len() {
            let reason = format!(
                "{}: all {lost} {what} are longer than the context length of {context} before their first token to learn; {remedy}",
                names(&self.paths)
            );
            return Err(DataError::Other(reason.into()));
        }
        let long = (long > 0).then(|| {
            format!(
                "warning: {long} of {all} {what} are longer than the context length of {context}: {} are cut off, and \
                 {lost} are left out because no answer fits; {remedy}",
                long - lost
            )
        });
        let empty = (empty > 0)
            .then(|| format!("warning: {empty} of {all} {what} have no token to learn and are left out"));
        Ok(long.into_iter().chain(empty).collect())
    }
}

/// The first few paths, and the number of the others.
fn names<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> String {
    let names: Vec<String> = paths.into_iter().map(|path| path.display().to_string()).collect();
    match names.len().saturating_sub(NAMED) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..NAMED].join(", ")),
    }
}
