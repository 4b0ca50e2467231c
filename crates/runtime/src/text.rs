//! Formatting that both the runtime and the command line use in messages.

use std::time::Duration;

/// Quotes a value as one shell word.
pub fn quoted(word: impl ToString) -> String {
    let word = word.to_string();
    if cfg!(windows) {
        // A path cannot contain a double quote there, and a backslash escapes nothing.
        return format!("\"{word}\"");
    }
    shlex::try_quote(&word).map_or_else(|_| word.clone(), Into::into)
}

/// Formats a duration in hours, minutes and seconds.
pub fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {:02} min", seconds / 3600, seconds % 3600 / 60),
    }
}
