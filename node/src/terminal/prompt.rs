//! Asks the user a question on the terminal.

use std::io::{IsTerminal, stdin};

use crate::terminal::output::Output;

/// Whether a person can answer. Scripts are never asked.
pub(crate) fn is_possible(output: Output) -> bool {
    output.is_live() && stdin().is_terminal()
}

/// Returns whether the answer is yes.
pub(crate) async fn confirm(question: &str, output: Output) -> bool {
    output.status(&format!("{question} [y/N]"));
    let (sender, answer) = tokio::sync::oneshot::channel();
    // The runtime would wait for a blocking task after Ctrl-C.
    std::thread::spawn(move || sender.send(stdin().lines().next()));
    matches!(answer.await, Ok(Some(Ok(line))) if ["y", "yes"].contains(&line.trim().to_lowercase().as_str()))
}
