//! Formats events as text for the terminal.

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::membership::Noise;

use super::{ParentState, Report};
use driftless_runtime::store::validation::Metrics;

/// The unit and the epsilon of a declared privacy budget.
pub(crate) fn noise_parts(noise: Noise) -> (&'static str, f32) {
    (if noise.per_record { "record" } else { "site" }, f32::from_bits(noise.epsilon))
}

pub(crate) fn noise_text(member: PeerKey, unit: &str, epsilon: f32) -> String {
    let effect = if unit == "site" { ", which can keep a model of few sites from learning" } else { "" };
    format!("{} adds noise for an epsilon of {epsilon} per {unit}{effect}", member.short())
}

impl ParentState {
    fn text(&self) -> String {
        let ParentState { session, height, digest, tokens } = self;
        format!(" from session {session} height {height} digest {digest}, after {tokens} tokens")
    }
}

impl Report {
    /// The event as text, or `None` if the progress line already covers it.
    pub(crate) fn text(&self) -> Option<String> {
        let text = match self {
            Report::Trained { .. }
            | Report::Announced { .. }
            | Report::Fetching { .. }
            | Report::HeldOut { .. } => return None,
            Report::Started { key, addresses, .. } => match addresses.first() {
                Some(address) if addresses.len() > 1 => {
                    format!(
                        "peer {} listens on {address} and {} other addresses",
                        key.short(),
                        addresses.len() - 1
                    )
                }
                Some(address) => format!("peer {} listens on {address}", key.short()),
                None => format!("peer {} listens", key.short()),
            },
            Report::Created { name, invitation, parent } => {
                let on = parent.as_ref().map(ParentState::text).unwrap_or_default();
                format!(
                    "created session {name}{on}. Others can join with:\n\n  driftless join {invitation}\n"
                )
            }
            Report::Joined { height } => format!("became a member at height {height}"),
            Report::Removed { height } => {
                format!("this peer's membership ended at height {height}")
            }
            Report::Revoked { key, height } => {
                format!("access for {} was revoked at height {height}", key.short())
            }
            Report::Changed { height, change } => format!("after height {height}, {change}"),
            Report::Block { height, digest, counted, tokens, last, .. } => {
                let end = if *last { " (final block)" } else { "" };
                let digest = digest.short();
                format!("block {height}: {counted} counted, progress {tokens}, state {digest}{end}")
            }
            Report::Evaluated { height, loss, accuracy } => {
                let accuracy_text = accuracy.map(|share| format!(", accuracy {:.1}%", 100.0 * share));
                format!(
                    "validation loss at height {height}: {loss:.4} nats{}",
                    accuracy_text.unwrap_or_default()
                )
            }
            Report::Validated { height, sites, rows, loss, accuracy, balanced_accuracy, auc } => {
                let (accuracy, balanced_accuracy, auc) = (*accuracy, *balanced_accuracy, *auc);
                let metrics = Metrics { accuracy, balanced_accuracy, auc, ..Metrics::default() };
                let (scores, plural) = (metrics.scores(*sites), if *sites == 1 { "" } else { "s" });
                format!(
                    "validation loss at height {height}: {loss:.4}{scores}, on {rows} samples of {sites} site{plural}"
                )
            }
            Report::AddsNoise { member, unit, epsilon } => noise_text(*member, unit, *epsilon),
            Report::Seats { height, seats, seated } => {
                let own = if *seated { "this peer is one of them" } else { "this peer is not one of them" };
                format!("from height {height} there are {seats} voters; {own}")
            }
            Report::Reset { generation, height, seats } => {
                format!(
                    "the creator is resetting the committee after height {height}: generation {generation} \
                     will have {seats} voters, unless a peer shows a later block within ten seconds"
                )
            }
            Report::Paused { wait: Some(wait), .. } => format!("training is waiting: {}", wait.text()),
            Report::Paused { reason, .. } => format!("training is waiting: {reason}"),
            Report::Resumed => "training has resumed".into(),
            Report::CatchingUp { height, target } => format!("catching up: block {height} of {target}"),
            Report::Ended { ending } => match ending.as_str() {
                "complete" => "the session is complete".into(),
                "left" => "left the session".into(),
                _ => "stopped; resume with `driftless run`".into(),
            },
            Report::Warning { text } => format!("warning: {text}"),
            Report::Error { text } => format!("error: {text}"),
        };
        Some(text)
    }
}
