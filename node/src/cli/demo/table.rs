//! The demo's live table with one row per peer, or plain lines when there is no terminal.

use std::cell::Cell;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::totals::{Facts, Peer, Totals};
use crate::terminal::output::{Output, PLAIN_EVERY, is_verbose};
use crate::terminal::streams;
use driftless_protocol::basics::quantity::bytes;

/// Shows a demo's peers.
#[derive(Debug)]
pub(crate) struct Table {
    output: Output,
    live: Option<Live>,
    /// Whether to print lines instead.
    plain: bool,
    /// The time of the last such line, in seconds.
    printed: Cell<Option<f64>>,
}

#[derive(Debug)]
struct Live {
    all: MultiProgress,
    rows: Vec<ProgressBar>,
    total: ProgressBar,
}

impl Table {
    /// A table of `facts.peers` rows.
    pub(crate) fn new(output: Output, facts: Facts) -> Table {
        let live = output.is_live().then(|| Live::new(facts));
        Table { output, plain: live.is_none() && !output.is_json(), live, printed: Cell::new(None) }
    }

    /// No table: only notes.
    pub(crate) fn hidden() -> Table {
        Table { output: Output::new(false), live: None, plain: false, printed: Cell::new(None) }
    }

    /// Draws the totals.
    pub(crate) fn draw(&self, totals: &Totals) {
        if !streams::terminal_is_behind() {
            self.redraw(totals);
        }
    }

    fn redraw(&self, totals: &Totals) {
        let Some(live) = &self.live else { return };
        for (index, (row, peer)) in live.rows.iter().zip(&totals.peers).enumerate() {
            row.set_message(row_text(index, peer));
        }
        let speed: f64 = totals.peers.iter().map(|peer| peer.steps_per_second).sum();
        live.total.set_message(format!("{:.0} tokens/s", speed * totals.facts.tokens_per_step as f64));
        live.total.set_position(totals.tokens().min(totals.facts.stop_at));
    }

    /// Reports a block that every peer has applied.
    pub(crate) fn block(&self, totals: &Totals, height: u64, seconds: f64) {
        let Some(block) = totals.heights.get(&height) else { return };
        let is_due = self.printed.get().is_none_or(|printed| seconds >= printed + PLAIN_EVERY.as_secs_f64());
        if !self.plain || !(is_due || is_verbose() || block.agreed().is_none()) {
            return;
        }
        self.printed.set(Some(seconds));
        let digest = block
            .agreed()
            .map_or("DIFFERENT digests".into(), |digest| format!("same digest {}", digest.short()));
        let losses: Vec<f32> = totals.peers.iter().filter_map(|peer| peer.loss).collect();
        let loss = losses.iter().sum::<f32>() / losses.len().max(1) as f32;
        self.output.text(&format!(
            "{seconds:6.1} s  block {height}: {digest}, {} tokens, loss {loss:.3}",
            block.tokens
        ));
    }

    /// A line above the table.
    pub(crate) fn note(&self, text: &str) {
        match &self.live {
            // A drawing error must not end the demo.
            Some(live) => drop(live.all.println(driftless_output::printable(text))),
            None => self.output.note(text),
        }
    }

    /// Leaves the last state of the table where it is.
    pub(crate) fn finish(&mut self, totals: &Totals) {
        self.redraw(totals);
        if let Some(live) = self.live.take() {
            live.rows.iter().for_each(ProgressBar::abandon);
            live.total.finish_and_clear();
        }
    }
}

impl Live {
    fn new(facts: Facts) -> Live {
        let style = |template: &str| {
            ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
        };
        let all = MultiProgress::with_draw_target(streams::draw_target());
        let line = |text: String| {
            let bar = all.add(ProgressBar::new_spinner());
            bar.set_style(style("{wide_msg}"));
            bar.set_message(text);
            bar
        };
        let mut rows = vec![line(header())];
        rows.extend((0..facts.peers).map(|_| line(String::new())));
        let total = all.add(ProgressBar::new(facts.stop_at));
        total.set_style(style("{bar:20} {percent:>3}% of {len} tokens, {msg}, {eta} left"));
        // The header is drawn once and never set again.
        let header = rows.remove(0);
        header.abandon();
        Live { all, rows, total }
    }
}

fn header() -> String {
    columns(["peer", "state", "steps/s", "loss", "height", "sent", "received", "digest"].map(String::from))
}

fn row_text(index: usize, peer: &Peer) -> String {
    let speed = peer.steps_per_second;
    columns([
        index.to_string(),
        peer.state.chars().take(14).collect(),
        format!("{speed:.1}"),
        peer.loss.map_or("-".into(), |loss| format!("{loss:.3}")),
        peer.head.map_or("0".into(), |(height, _)| height.to_string()),
        bytes(peer.sent.total()),
        bytes(peer.received.total()),
        peer.head.map_or("-".into(), |(_, digest)| digest.short()),
    ])
}

fn columns(cells: [String; 8]) -> String {
    let [peer, state, steps, loss, height, sent, received, digest] = cells;
    format!("{peer:>4}  {state:<14}  {steps:>7}  {loss:>6}  {height:>6}  {sent:>8}  {received:>8}  {digest}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::demo::totals::tests::{block, facts};

    #[test]
    fn rows_line_up_with_the_header() {
        let mut totals = Totals::new(facts(1));
        totals.take(0, &block(7, b"state", 1_234_567), std::time::Duration::ZERO);
        let (header, row) = (header(), row_text(0, &totals.peers[0]));
        assert_eq!(header.find("digest"), row.rfind("  ").map(|at| at + 2), "{header}\n{row}");
        assert!(row.len() < 80, "{row}");
        assert!(row.contains("1.2 MB") && row.contains("     7  "), "{row}");
    }
}
