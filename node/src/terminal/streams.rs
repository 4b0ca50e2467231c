//! Standard output and standard error as byte streams.
//!
//! A command that only prints a result waits for its reader, as any program does. A command that runs a node must not:
//! after `stop_blocking` everything goes through a [`Spool`], and `drain` writes out the rest at the end.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use driftless_network::spool::Spool;
use driftless_output::printable;
use indicatif::{ProgressBar, ProgressDrawTarget, TermLike, WeakProgressBar};

/// How many bytes of each stream wait for a reader before the oldest lines are dropped.
const BACKLOG: usize = 16 << 20;
/// How long the warning about unwritten output waits for a reader of standard error.
const LAST_WARNING: Duration = Duration::from_secs(1);

static SPOOLS: OnceLock<Spools> = OnceLock::new();
static JSON: AtomicBool = AtomicBool::new(false);
static LOST: OnceLock<String> = OnceLock::new();
static PROGRESS: Mutex<Option<WeakProgressBar>> = Mutex::new(None);

struct Spools {
    stdout: Spool,
    stderr: Spool,
}

/// Records whether standard output carries JSON, so that a notice of dropped lines has the same form.
pub(crate) fn set_json(json: bool) {
    JSON.store(json, Ordering::Relaxed);
}

/// From now on no write to [`Stdout`] or [`Stderr`] waits for a reader.
pub(crate) fn stop_blocking() -> io::Result<()> {
    if SPOOLS.get().is_some() {
        return Ok(());
    }
    let json = JSON.load(Ordering::Relaxed);
    let stdout = Spool::start(BlockingStdout, BACKLOG, move |lines| dropped(lines, json))?;
    // One queue keeps the order of lines that go to one terminal or file.
    let stderr = match driftless_platform::has_one_output() {
        true => stdout.clone(),
        false => Spool::start(io::stderr(), BACKLOG, |lines| dropped(lines, false))?,
    };
    SPOOLS.get_or_init(|| Spools { stdout, stderr });
    Ok(())
}

/// Waits until the readers have taken all output, or until `give_up` resolves.
pub(crate) async fn drain(give_up: impl Future<Output = ()>) {
    crate::terminal::log_file::flush().await;
    let Some(Spools { stdout, stderr }) = SPOOLS.get() else { return };
    tokio::select! {
        _ = async { tokio::join!(stdout.drained(), stderr.drained()) } => return,
        () = give_up => {}
    }
    let lines = stdout.unwritten();
    if lines > 0 {
        stderr.push(format!("{}\n", dropped(lines, false)).as_bytes());
        let _ = tokio::time::timeout(LAST_WARNING, stderr.drained()).await;
    }
}

/// The line that stands in for dropped lines. As JSON it is a `warning` event with one more field.
fn dropped(lines: u64, json: bool) -> String {
    let text = format!("{lines} lines of output were dropped because they were not read in time");
    match json {
        true => serde_json::json!({ "event": "warning", "text": text, "dropped_lines": lines }).to_string(),
        false => format!("warning: {text}"),
    }
}

/// Standard output. A failed write does not end a session, but the command fails in the end.
pub(crate) struct Stdout;

impl Stdout {
    /// The error that lost output, if there was one. A reader that closes its end early, as `head` does, is no error.
    pub(crate) fn lost() -> Option<&'static String> {
        LOST.get()
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match SPOOLS.get() {
            Some(spools) => spools.stdout.push(bytes),
            None => BlockingStdout.write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if SPOOLS.get().is_some() { Ok(()) } else { BlockingStdout.flush() }
    }
}

struct BlockingStdout;

impl Write for BlockingStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // All under one lock, so that the lines of two threads do not mix.
        io::stdout().write_all(bytes).inspect_err(remember).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush().inspect_err(remember)
    }
}

fn remember(error: &io::Error) {
    if !matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::Interrupted) {
        LOST.get_or_init(|| error.to_string());
    }
}

/// Standard error, for notes and progress.
#[derive(Debug)]
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match SPOOLS.get() {
            Some(spools) => spools.stderr.push(bytes),
            None => io::stderr().write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log's writer. Log records quote what other peers sent, so control characters are escaped.
#[derive(Debug)]
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        crate::terminal::log_file::write(&text);
        above_progress(|| Stderr.write_all(printable(&text).as_bytes())).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Records the progress display that is on the terminal.
pub(crate) fn set_progress(bar: &ProgressBar) {
    *PROGRESS.lock().unwrap_or_else(PoisonError::into_inner) = Some(bar.downgrade());
}

/// Runs `print` while the progress display is hidden, which would otherwise be redrawn over the new lines.
pub(crate) fn above_progress<T>(print: impl FnOnce() -> T) -> T {
    let bar =
        PROGRESS.lock().unwrap_or_else(PoisonError::into_inner).as_ref().and_then(WeakProgressBar::upgrade);
    match bar {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

/// Whether the terminal has yet to take earlier output. Redrawing progress then would only push lines out of the queue.
pub(crate) fn terminal_is_behind() -> bool {
    SPOOLS.get().is_some_and(|spools| spools.stderr.is_behind())
}

/// Where progress bars are drawn: on the terminal behind [`Stderr`].
pub(crate) fn draw_target() -> ProgressDrawTarget {
    // On Windows, this question also turns the console's escape sequences on.
    let lacks_escapes = cfg!(windows) && !console::Term::stderr().features().colors_supported();
    match lacks_escapes || ProgressDrawTarget::stderr().is_hidden() {
        true => ProgressDrawTarget::hidden(),
        false => ProgressDrawTarget::term_like_with_hz(Box::new(Terminal::default()), 20),
    }
}

/// Collects a frame of text and ANSI cursor movements, and writes it to [`Stderr`] in one piece.
#[derive(Debug, Default)]
struct Terminal {
    frame: Mutex<String>,
}

impl Terminal {
    fn move_cursor(&self, cells: usize, direction: char) -> io::Result<()> {
        if cells == 0 { Ok(()) } else { self.write_str(&format!("\x1b[{cells}{direction}")) }
    }
}

impl TermLike for Terminal {
    fn width(&self) -> u16 {
        console::Term::stderr().size().1
    }

    fn height(&self) -> u16 {
        console::Term::stderr().size().0
    }

    fn move_cursor_up(&self, cells: usize) -> io::Result<()> {
        self.move_cursor(cells, 'A')
    }

    fn move_cursor_down(&self, cells: usize) -> io::Result<()> {
        self.move_cursor(cells, 'B')
    }

    fn move_cursor_right(&self, cells: usize) -> io::Result<()> {
        self.move_cursor(cells, 'C')
    }

    fn move_cursor_left(&self, cells: usize) -> io::Result<()> {
        self.move_cursor(cells, 'D')
    }

    fn write_line(&self, text: &str) -> io::Result<()> {
        self.write_str(&format!("{text}\n"))
    }

    fn write_str(&self, text: &str) -> io::Result<()> {
        self.frame.lock().unwrap_or_else(PoisonError::into_inner).push_str(text);
        Ok(())
    }

    fn clear_line(&self) -> io::Result<()> {
        self.write_str("\r\x1b[2K")
    }

    fn flush(&self) -> io::Result<()> {
        let frame = std::mem::take(&mut *self.frame.lock().unwrap_or_else(PoisonError::into_inner));
        Stderr.write_all(frame.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::report::{Line, Report};

    #[test]
    fn the_notice_of_dropped_lines_is_a_warning_that_any_reader_of_events_understands() {
        let notice = dropped(7, true);
        assert!(matches!(serde_json::from_str::<Line>(&notice).unwrap().report, Report::Warning { .. }));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&notice).unwrap()["dropped_lines"], 7);
    }
}
