//! What a foreground node shows: a panel that is redrawn on a terminal, and elsewhere a line every few seconds.

use std::time::{Duration, Instant};

use driftless_output::printable;
use driftless_protocol::session::event::Waiting;
use driftless_protocol::{Hash, PeerKey};

use super::Foreground;
use super::hosted::Hosted;
use super::shown::state;
use crate::terminal::log_file;
use crate::terminal::output::{PLAIN_EVERY, duration, is_verbose};
use crate::terminal::report::{Line, Report};
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::session::wait::Matter;
use driftless_runtime::store::validation::scores;

const COLUMNS: usize = 80;
const BAR: usize = 20;
/// The interval between two status lines in the log file.
const LOG_EVERY: Duration = Duration::from_secs(600);

/// Lets a status through at an interval, and only if something has happened.
#[derive(Default)]
pub(super) struct Repeats(Option<(Instant, String)>);

impl Repeats {
    fn is_due(&mut self, every: Duration, progress: &str) -> bool {
        let is_due = self.0.as_ref().is_none_or(|(at, before)| at.elapsed() >= every && before != progress);
        if is_due {
            self.0 = Some((Instant::now(), progress.into()));
        }
        is_due
    }
}

impl Foreground {
    /// Prints an event. As text, it names its session if there are several.
    pub(crate) fn say(&self, line: Line) {
        let is_routine = matches!(
            line.report,
            Report::Block { last: false, .. }
                | Report::Evaluated { .. }
                | Report::Validated { .. }
                | Report::CatchingUp { .. }
        );
        self.output.object(&line);
        if is_verbose() || !is_routine {
            self.say_as_text(&line);
        }
    }

    pub(super) fn say_as_text(&self, line: &Line) {
        let hosted = self.sessions.values().find(|hosted| Some(&hosted.id) == line.session.as_ref());
        let Some(text) = line.report.text().map(|text| self.labelled(hosted, &text)) else { return };
        // An invitation is a secret, and the driver logs its own warnings.
        if !matches!(line.report, Report::Created { .. } | Report::Warning { .. }) {
            log_file::write(&text);
        }
        if !self.output.is_json() {
            self.progress.above(&text);
        }
    }

    fn labelled(&self, hosted: Option<&Hosted>, text: &str) -> String {
        match hosted.filter(|_| self.sessions.len() > 1) {
            Some(hosted) => {
                text.lines().map(|line| format!("{}: {line}", hosted.name())).collect::<Vec<_>>().join("\n")
            }
            None => text.into(),
        }
    }

    /// Prints a text about a session. With `--json` it is only logged, since events have reported the same.
    pub(super) fn tell(&self, session: Hash, text: &str) {
        let text = self.labelled(self.sessions.get(&session), text);
        log_file::write(&text);
        if !self.output.is_json() {
            self.progress.above(&text);
        }
    }

    pub(super) fn draw(&mut self) {
        for session in self.live() {
            let Some(hosted) = self.sessions.get_mut(&session) else { continue };
            hosted.record(&self.node);
            let news = [hosted.news_of_waits(), hosted.take_conclusion()];
            news.iter().flatten().for_each(|text| self.tell(session, text));
        }
        // Before training begins and after it has finished, there is no progress to show.
        let has_progress = |hosted: &&Hosted| {
            hosted.is_live()
                && !hosted.is_finished()
                && hosted.status().is_none_or(|status| !hosted.awaits_members(&status))
        };
        let shown = self.sessions.values().filter(has_progress);
        let sessions: Vec<Phrases> = shown.map(|hosted| Phrases::of(hosted, self.node.key())).collect();
        let progress: String =
            sessions.iter().map(|phrases| format!("{} {}", phrases.state, phrases.work)).collect();
        let lines = || sessions.iter().map(Phrases::line).collect::<Vec<_>>().join("\n");
        if self.output.is_live() {
            let columns = usize::from(console::Term::stderr().size().1).min(COLUMNS);
            self.progress.set(0, None, panel(&sessions, columns));
        } else if !self.output.is_json()
            && !sessions.is_empty()
            && self.printed.is_due(PLAIN_EVERY, &progress)
        {
            self.output.status(&lines());
        }
        if !sessions.is_empty() && self.logged.is_due(LOG_EVERY, &progress) {
            log_file::write(&lines());
        }
    }
}

impl Hosted {
    /// What to tell the user about a wait that has begun or ended. After training has finished, only that is news.
    fn news_of_waits(&mut self) -> Option<String> {
        let status = self.status()?;
        if self.is_finished() && status.wait.as_ref().is_none_or(|wait| wait.matter != Matter::Converged) {
            return None;
        }
        let is_explained = status.wait.is_some() || status.status.waiting == Waiting::No;
        is_explained.then(|| self.waits.news(status.wait.as_ref()))?
    }
}

/// A session's status as phrases.
#[derive(Debug, Default)]
struct Phrases {
    name: String,
    state: String,
    /// The fraction that is done, if the session has an end.
    done: Option<f64>,
    /// The tokens so far, and the time that is left.
    work: String,
    training: String,
    own_part: String,
}

impl Phrases {
    fn of(hosted: &Hosted, own: PeerKey) -> Phrases {
        let name = hosted.name().to_owned();
        let Some(status) = hosted.status() else {
            return Phrases { name, state: hosted.state(), ..Phrases::default() };
        };
        let (core, stop_at, (own_tokens, share)) = (&status.status, hosted.stop_at(), hosted.share_of(own));
        let goal = stop_at.map(|goal| format!(" of {}", count(goal))).unwrap_or_default();
        let unit = hosted.summary.unit();
        let left = hosted.time_left().map(|left| format!(", {} left", duration(left))).unwrap_or_default();
        let loss = status
            .loss
            .filter(|loss| *loss > 0.0)
            .map(|loss| format!("loss {loss:.3}, "))
            .unwrap_or_default();
        let validation = hosted.summary.result.map_or(String::new(), |result| {
            format!(
                "validation {:.3}{}, ",
                result.loss,
                scores(result.accuracy, result.balanced_accuracy, result.auc)
            )
        });
        let share = hosted.summary.own().and_then(|own| own.weight).unwrap_or(share);
        let members = if core.members == 1 { "1 member".into() } else { format!("{} members", core.members) };
        Phrases {
            name,
            state: state(&status, stop_at).unwrap_or_else(|wait| wait.what.clone()),
            done: stop_at.map(|goal| (core.tokens as f64 / goal as f64).min(1.0)),
            work: format!("{}{goal} {unit}{left}", count(core.tokens)),
            training: format!(
                "{loss}{validation}{:.1} steps/s, {members}, {} connected",
                status.steps_per_second, status.connected
            ),
            own_part: format!(
                "my share {:.0}% ({} {unit}), {} sent, {} received",
                100.0 * share,
                count(own_tokens),
                bytes(status.bytes_sent),
                bytes(status.bytes_received)
            ),
        }
    }

    fn line(&self) -> String {
        let parts = [&self.work, &self.training, &self.own_part, &self.state]
            .into_iter()
            .filter(|part| !part.is_empty());
        format!("{}: {}", self.name, parts.map(String::as_str).collect::<Vec<_>>().join("; "))
    }

    fn rows(&self) -> Vec<String> {
        let bar = self.done.map(|done| {
            let full = (done * BAR as f64) as usize;
            format!("{}{} {:.0}%  ", "█".repeat(full), "░".repeat(BAR - full), (100.0 * done).floor())
        });
        let details = [bar.unwrap_or_default() + &self.work, self.training.clone(), self.own_part.clone()];
        let details = details.into_iter().filter(|row| !row.is_empty()).map(|row| format!("  {row}"));
        std::iter::once(format!("{}: {}", self.name, self.state)).chain(details).collect()
    }
}

fn panel(sessions: &[Phrases], columns: usize) -> String {
    let help = match sessions {
        [] => "Ctrl-C stops.",
        _ => "Ctrl-C stops. In another terminal: driftless dashboard, invite, pause or set",
    };
    let rows = sessions.iter().flat_map(Phrases::rows).chain([help.to_owned()]);
    let fitted = |row: String| {
        console::truncate_str(&printable(&row).replace(['\n', '\t'], " "), columns.max(2) - 1, "…")
            .into_owned()
    };
    rows.map(fitted).collect::<Vec<_>>().join("\n")
}

/// A count with three digits, such as `1.54M`.
pub(crate) fn count(number: u64) -> String {
    let power = (number.saturating_add(number / 1999).max(1).ilog10() / 3).min(4);
    let value = number as f64 / 1000f64.powi(power as i32);
    let decimals = if power == 0 { 0 } else { usize::from(value < 99.95) + usize::from(value < 9.995) };
    format!("{value:.decimals$}{}", ["", "k", "M", "G", "T"][power as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_panel_fits_whatever_the_names_are() {
        let phrases = Phrases {
            name: "二\n\u{1b}[2J".repeat(20),
            state: "training".into(),
            done: Some(0.499),
            work: format!("{} of {} tokens", count(999), count(1_536_000)),
            ..Phrases::default()
        };
        let panel = panel(&[phrases], COLUMNS);
        let rows: Vec<&str> = panel.lines().collect();
        assert!(rows.len() == 3 && rows.iter().all(|row| console::measure_text_width(row) < 80), "{panel}");
        assert_eq!(rows[1], "  █████████░░░░░░░░░░░ 49%  999 of 1.54M tokens");
        assert!(!panel.contains('\u{1b}'));
    }
}
