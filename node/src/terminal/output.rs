//! Terminal output: results go to standard output, everything else to standard error.
//!
//! With `--json`, standard output carries only one object per line. Progress is a redrawn line on a terminal,
//! and an occasional plain line elsewhere.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use driftless_output::printable;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::terminal::hints;
use crate::terminal::report::Line;
use crate::terminal::streams::{self, Stderr, Stdout};
pub(crate) use driftless_runtime::text::duration;

/// Interval between progress lines when there is no terminal.
pub(crate) const PLAIN_EVERY: Duration = Duration::from_secs(5);

static VERBOSE: AtomicBool = AtomicBool::new(false);

/// Records whether `-v` was given.
pub(crate) fn set_verbose(is_verbose: bool) {
    VERBOSE.store(is_verbose, Ordering::Relaxed);
}

/// Whether to print a line for every block.
pub(crate) fn is_verbose() -> bool {
    VERBOSE.load(Ordering::Relaxed)
}

/// A command's output mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Output {
    json: bool,
}

impl Output {
    /// Lines of JSON, or text.
    pub(crate) fn new(json: bool) -> Output {
        Output { json }
    }

    /// Whether `--json` was given.
    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    /// Whether progress can be drawn.
    pub(crate) fn is_live(&self) -> bool {
        !self.json && io::stderr().is_terminal()
    }

    /// A result: an object with `--json`, else the text.
    pub(crate) fn result(&self, object: &impl Serialize, text: impl FnOnce() -> String) {
        if self.json { self.object(object) } else { say(Stdout, &text()) }
    }

    /// An object, with `--json`; nothing else otherwise.
    pub(crate) fn object(&self, object: &impl Serialize) {
        if !self.json {
            return;
        }
        match serde_json::to_string(object) {
            Ok(text) => say(Stdout, &text),
            Err(error) => say(Stderr, &format!("cannot serialize the output as JSON: {error}")),
        }
    }

    /// A result's text; nothing with `--json`.
    pub(crate) fn text(&self, text: &str) {
        if !self.json {
            say(Stdout, text);
        }
    }

    /// Prints a note to standard error.
    pub(crate) fn note(&self, text: &str) {
        crate::terminal::log_file::write(text);
        self.status(text);
    }

    /// Prints a line to standard error, and not to the log file.
    pub(crate) fn status(&self, text: &str) {
        streams::above_progress(|| say(Stderr, &hints::with_dir(text)));
    }

    /// Prints a node's event as JSON or as text.
    pub(crate) fn line(&self, line: &Line, progress: &Progress) {
        if self.json {
            return self.object(line);
        }
        if let Some(text) = line.report.text() {
            progress.above(&text);
        }
    }
}

/// Writes a line. Any text may contain something that another peer chose, so control characters are escaped.
fn say(mut to: impl Write, text: &str) {
    // One write, so that a line is queued or dropped as a whole.
    let _ = to.write_all(format!("{}\n", printable(text)).as_bytes()).and_then(|()| to.flush());
}

/// A progress bar or line.
#[derive(Debug)]
pub(crate) struct Progress {
    bar: Option<ProgressBar>,
    printed: Option<Instant>,
    /// Time and position of the first update, so that earlier work does not distort the estimate.
    begun: Option<(Instant, u64)>,
    plain: bool,
}

impl Progress {
    /// Progress towards `total`, if that is known.
    pub(crate) fn new(output: Output, total: Option<u64>) -> Progress {
        let style = match total {
            Some(_) => "{bar:12} {percent:>3}%  {eta} left  {wide_msg}",
            None => "{spinner}  {elapsed}  {wide_msg}",
        };
        Progress::styled(output, total, style)
    }

    /// Lines that are redrawn as a whole.
    pub(crate) fn panel(output: Output) -> Progress {
        Progress::styled(output, None, "{msg}")
    }

    fn styled(output: Output, total: Option<u64>, style: &str) -> Progress {
        let bar = output.is_live().then(|| {
            let bar = ProgressBar::with_draw_target(total, streams::draw_target());
            bar.set_style(
                ProgressStyle::with_template(style).unwrap_or_else(|_| ProgressStyle::default_bar()),
            );
            streams::set_progress(&bar);
            bar
        });
        Progress { bar, printed: None, begun: None, plain: !output.is_json() }
    }

    /// A progress line that is never shown.
    pub(crate) fn hidden() -> Progress {
        Progress { bar: None, printed: None, begun: None, plain: false }
    }

    pub(crate) fn is_hidden(&self) -> bool {
        self.bar.is_none() && !self.plain
    }

    /// Updates the progress.
    pub(crate) fn set(&mut self, position: u64, total: Option<u64>, message: String) {
        if let Some(bar) = &self.bar {
            if streams::terminal_is_behind() {
                return;
            }
            if let Some(total) = total {
                bar.set_length(total);
            }
            if self.begun.is_none() {
                self.begun = Some((Instant::now(), position));
                bar.set_position(position);
                bar.reset_eta();
            }
            bar.set_position(position);
            bar.set_message(printable(&message).into_owned());
            return;
        }
        if !self.plain || self.printed.is_some_and(|printed| printed.elapsed() < PLAIN_EVERY) {
            return;
        }
        self.printed = Some(Instant::now());
        let (begun, first) = *self.begun.get_or_insert((Instant::now(), position));
        let left = total.and_then(|total| {
            left(begun.elapsed(), position - first.min(position), total - first.min(total))
        });
        let left = left.map_or(String::new(), |left| format!(", {} left", duration(left)));
        say(Stderr, &format!("{message}{left}"));
    }

    /// A line above the progress.
    pub(crate) fn above(&self, text: &str) {
        let text = &hints::with_dir(text);
        match &self.bar {
            Some(bar) => bar.suspend(|| say(Stdout, text)),
            None => say(Stdout, text),
        }
    }

    /// Removes the progress bar.
    pub(crate) fn clear(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }
}

fn left(elapsed: Duration, position: u64, total: u64) -> Option<Duration> {
    let share = position as f64 / total as f64;
    (share > 0.0 && share <= 1.0).then(|| elapsed.mul_f64((1.0 - share) / share))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_control_character_is_printed_and_json_keeps_its_value() {
        let (text, mut printed) = ("\x1b]0;title\x07\u{9b}2J\x7f", Vec::new());
        say(&mut printed, text);
        say(&mut printed, &serde_json::to_string(text).unwrap());
        let printed = String::from_utf8(printed).unwrap();
        assert!(!printed.replace('\n', "").contains(char::is_control), "{printed:?}");
        assert_eq!(serde_json::from_str::<String>(printed.lines().nth(1).unwrap()).unwrap(), text);
    }

    #[test]
    fn times_are_short() {
        let texts = [0, 61, 3_700].map(|seconds| duration(Duration::from_secs(seconds)));
        assert_eq!(texts, ["0 s", "1 min 01 s", "1 h 01 min"]);
        assert_eq!(left(Duration::from_secs(10), 1, 4), Some(Duration::from_secs(30)));
        assert_eq!(left(Duration::from_secs(10), 0, 4), None);
    }
}
