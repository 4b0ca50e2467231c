//! A summary as labelled figures, for `status`, the dashboard and the end of a run.

use super::{Finish, Peer, Summary, Validation};
use driftless_runtime::store::validation::Metrics;

/// The text names this many members with the most tokens.
const MAX_NAMED: usize = 4;

/// A label and its text.
pub(crate) type Figure = (String, String);

/// The figures as indented lines, and the `commands` that use the model.
pub(crate) fn lines(figures: &[Figure], commands: &[String]) -> String {
    let mut lines = Vec::from_iter(figures.iter().map(|(label, text)| format!("  {label:8} {text}")));
    lines.extend((!commands.is_empty()).then(|| "Use the model with:".to_owned()));
    lines.extend(commands.iter().map(|command| format!("  {command}")));
    lines.join("\n")
}

impl Finish {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Finish::Complete => "complete",
            Finish::Converged => "finished, since the validation loss has stopped improving",
        }
    }
}

impl Validation {
    fn text(&self, summary: &Summary) -> String {
        let Validation { accuracy, balanced_accuracy, auc, .. } = *self;
        let named = summary.named_metrics.clone();
        let scores = Metrics { accuracy, balanced_accuracy, auc, named, ..Metrics::default() }
            .scores(self.sites.unwrap_or(1));
        let head =
            if summary.height > self.height { format!(" of {}", summary.height) } else { String::new() };
        let basis = match self.rows.zip(self.sites) {
            Some((rows, 1)) => format!(", on {rows} samples"),
            Some((rows, sites)) => format!(", on {rows} samples of {sites} sites"),
            None => String::new(),
        };
        // The loss of a regression is the mean squared error of the scaled label.
        let error =
            summary.label_scale.map(|scale| format!(", RMSE {:.3}", self.loss.sqrt() * f64::from(scale)));
        let error = error.unwrap_or_default();
        format!("validation loss {:.3}{error}{scores} (at height {}{head}{basis})", self.loss, self.height)
    }
}

impl Peer {
    fn label(&self) -> String {
        let name = self.name.as_ref().map_or(String::new(), |name| format!("{name} "));
        format!("{name}{}{}", self.key.short(), if self.own { " (you)" } else { "" })
    }
}

impl Summary {
    /// What the session counts.
    pub(crate) fn unit(&self) -> &str {
        self.unit.as_deref().unwrap_or("tokens")
    }

    /// The progress, the result, and who has contributed to it.
    pub(crate) fn figures(&self) -> Vec<Figure> {
        let goal = self
            .stop_at
            .filter(|_| self.finished.is_none())
            .map_or(String::new(), |goal| format!(" of {goal}"));
        let share = match self.own() {
            Some(Peer { weight: Some(weight), .. }) => format!("{:.1}% by rows", 100.0 * weight),
            Some(Peer { share, tokens, .. }) => format!("{:.1}%, {tokens} {}", 100.0 * share, self.unit()),
            None => format!("0.0%, 0 {}", self.unit()),
        };
        let figures = [
            (self.unit(), Some(format!("{}{goal}", self.tokens))),
            ("model", self.result.map(|result| result.text(self))),
            ("my share", Some(share)),
            ("shares", (self.contributors > 0).then(|| self.shares())),
        ];
        figures.into_iter().filter_map(|(label, text)| Some((label.into(), text?))).collect()
    }

    fn shares(&self) -> String {
        let is_weighted = self.peers.iter().any(|peer| peer.weight.is_some());
        let one = |peer: &Peer| match if is_weighted { peer.weight } else { Some(peer.share) } {
            Some(share) => format!("{} {:.0}%", peer.label(), 100.0 * share),
            None => peer.label(),
        };
        let named = self.peers.iter().take(self.contributors.min(MAX_NAMED)).map(one);
        let others =
            (self.contributors > MAX_NAMED).then(|| format!("and {} more", self.contributors - MAX_NAMED));
        named.chain(others).collect::<Vec<_>>().join(", ")
    }
}
