//! What a person is told of each report.

use super::{ParentState, Report};

impl ParentState {
    fn text(&self) -> String {
        let ParentState { session, height, digest, tokens } = self;
        format!(" on session {session} height {height} digest {digest}, after {tokens} tokens")
    }
}

impl Report {
    /// What a person is told; nothing of what a status line shows anyway.
    pub fn text(&self) -> Option<String> {
        let text = match self {
            Report::Trained { .. }
            | Report::Announced { .. }
            | Report::Fetching { .. }
            | Report::HeldOut { .. } => return None,
            Report::Started { key, addresses, .. } => match addresses.first() {
                Some(address) if addresses.len() > 1 => {
                    format!("peer {} listens on {address} and {} others", key.short(), addresses.len() - 1)
                }
                Some(address) => format!("peer {} listens on {address}", key.short()),
                None => format!("peer {} listens", key.short()),
            },
            Report::Founded { name, invitation, founded_on } => {
                let on = founded_on.as_ref().map(ParentState::text).unwrap_or_default();
                format!("founded {name}{on}. Others join with:\n\n  driftless join {invitation}\n")
            }
            Report::Joined { height } => format!("became a member at height {height}"),
            Report::Removed { height } => {
                format!("is no member any more since height {height}")
            }
            Report::Revoked { key, height } => {
                format!("{} has no place here any more since height {height}", key.short())
            }
            Report::Block { height, digest, counted, tokens, last, .. } => {
                let end = if *last { ", the last" } else { "" };
                let digest = digest.short();
                format!("block {height}: {counted} counted, {tokens} tokens so far, state {digest}{end}")
            }
            Report::Evaluated { height, loss, accuracy } => {
                let told = accuracy.map(|share| format!(", {:.1}% told right", 100.0 * share));
                format!("validation loss at height {height}: {loss:.4} nats{}", told.unwrap_or_default())
            }
            Report::Seats { height, seats, seated } => {
                let own = if *seated { "this peer is one of them" } else { "this peer is not one of them" };
                format!("since height {height} {seats} peers vote; {own}")
            }
            Report::Reset { generation, height, seats } => {
                format!(
                    "the founder starts the committee anew after height {height}: {seats} peers vote in \
                     generation {generation}, unless somebody shows a later block within ten seconds"
                )
            }
            Report::Paused { wait: Some(wait), .. } => format!("training waits: {}", wait.text()),
            Report::Paused { reason, .. } => format!("training waits: {reason}"),
            Report::Resumed => "training goes on".into(),
            Report::CatchingUp { height, target } => format!("catching up: block {height} of {target}"),
            Report::Ended { ending } => match ending.as_str() {
                "complete" => "the session is complete".into(),
                "left" => "left the session".into(),
                _ => "stopped; `driftless run` goes on".into(),
            },
            Report::Warning { text } => format!("warning: {text}"),
            Report::Error { text } => format!("error: {text}"),
        };
        Some(text)
    }
}
