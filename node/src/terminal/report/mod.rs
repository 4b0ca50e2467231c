//! The events that a node reports, as JSON lines and as text.
//!
//! `run`, `new`, `join` and the peers of `demo` write one [`Line`] per event. `demo` parses its peers' lines
//! with the same type and adds the peer's number to each.

mod text;

pub(crate) use text::{noise_parts, noise_text};

use driftless_protocol::agreed::block::Change;
use driftless_protocol::session::event::{Ending, Event, Waiting};
use driftless_protocol::{Hash, PeerKey};
use serde::{Deserialize, Serialize};

use driftless_network::disk_use::DiskUse;
use driftless_runtime::session::node::SessionEvent;
use driftless_runtime::session::wait::{Matter, Wait};

/// An event together with the fields that all events have.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Line {
    /// What happened.
    #[serde(flatten)]
    pub report: Report,
    /// In `demo`: which peer, from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<usize>,
    /// The session's first 16 hex digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// Seconds since the node started.
    #[serde(default)]
    pub at: f64,
    /// Bytes that both planes sent since the node started.
    #[serde(default)]
    pub bytes_sent: u64,
    /// Bytes that both planes received since the node started.
    #[serde(default)]
    pub bytes_received: u64,
    /// Disk usage since the session was opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_use: Option<DiskUse>,
}

/// The state of the parent session that a session was created from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentState {
    /// The parent session.
    pub session: Hash,
    /// Its height.
    pub height: u64,
    /// Its certified digest.
    pub digest: Hash,
    /// Tokens counted until then.
    pub tokens: u64,
}

/// The kinds of event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Report {
    /// The node listens.
    Started {
        /// Its key.
        key: PeerKey,
        /// Where others reach its control plane.
        addresses: Vec<String>,
        /// Its data folder.
        dir: String,
    },
    /// A session was created on this node.
    #[serde(rename = "founded")]
    Created {
        /// The session's name.
        name: String,
        /// The invitation's text.
        invitation: String,
        /// The parent state, if it continues another session.
        #[serde(rename = "founded_on", default, skip_serializing_if = "Option::is_none")]
        parent: Option<ParentState>,
    },
    /// A session's files are being downloaded.
    Fetching {
        /// The file being downloaded.
        name: String,
        /// Bytes downloaded.
        bytes: u64,
        /// Total bytes.
        length: u64,
        /// Average download speed.
        bytes_per_second: u64,
        /// Estimated time remaining.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seconds_left: Option<u64>,
    },
    /// This peer became a member.
    Joined {
        /// The height that admitted it.
        height: u64,
    },
    /// This peer's membership ended.
    Removed {
        /// The height that removed it.
        height: u64,
    },
    /// A membership or an invitation was revoked.
    Revoked {
        /// The peer's key, or the invitation's.
        key: PeerKey,
        /// The height of the block that revoked it.
        height: u64,
    },
    /// The session's owner has changed it.
    Changed {
        /// The height of the block that has the change.
        height: u64,
        /// The change.
        #[serde(flatten)]
        change: Change,
    },
    /// Inner steps were done.
    Trained {
        /// Inner steps so far.
        step: u64,
        /// Mean loss of the last ones, nats per token.
        loss: f32,
        /// Steps per second.
        steps_per_second: f64,
    },
    /// A contribution was announced.
    Announced {
        /// Its stream.
        stream: u16,
        /// The slot's index in the stream.
        ordinal: u32,
        /// Its blob.
        root: Hash,
        /// The blob's length in bytes.
        length: u64,
    },
    /// A certified block was applied.
    Block {
        /// Its height.
        height: u64,
        /// Digest of the state after it.
        digest: Hash,
        /// The slots it closed.
        closed: Vec<ClosedSlot>,
        /// Contributions counted, all slots together.
        counted: usize,
        /// Tokens counted so far.
        tokens: u64,
        /// Encoded bytes of the contributions counted.
        counted_bytes: u64,
        /// Whether the session ends with it.
        last: bool,
    },
    /// The outer parameters were evaluated.
    Evaluated {
        /// Their height.
        height: u64,
        /// Nats per predicted byte or token, or per row.
        loss: f64,
        /// Accuracy, for classification.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        accuracy: Option<f64>,
    },
    /// A site reported its validation metrics.
    HeldOut {
        /// The site.
        member: PeerKey,
        /// The model's height.
        height: u64,
        /// Nats per row.
        loss: f64,
        /// Accuracy, for classification.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        accuracy: Option<f64>,
    },
    /// The model of a running session was validated. The metrics are means over the sites, weighted by their rows.
    Validated {
        /// The model's height.
        height: u64,
        /// The number of sites that reported.
        sites: usize,
        /// Their validation rows, or windows of text.
        rows: u32,
        /// Nats per row or token, or the mean squared error of the standardized label.
        loss: f32,
        /// Accuracy, for classification.
        accuracy: Option<f32>,
        /// The mean recall of the classes.
        balanced_accuracy: Option<f32>,
        /// The area under the ROC curve.
        auc: Option<f32>,
    },
    /// Another member has declared that it adds noise.
    AddsNoise {
        /// The member.
        member: PeerKey,
        /// The unit of privacy: `record` or `site`.
        unit: String,
        /// Its budget.
        epsilon: f32,
    },
    /// Training is waiting.
    Paused {
        /// A short reason.
        reason: String,
        /// The full explanation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        wait: Option<Wait>,
    },
    /// Training has resumed.
    Resumed,
    /// The set of voters changes from the next height on.
    Seats {
        /// The height that changed them.
        height: u64,
        /// The number of voters.
        seats: usize,
        /// Whether this peer is a voter.
        seated: bool,
    },
    /// The creator is resetting the committee.
    Reset {
        /// The new generation.
        generation: u32,
        /// The height that the new committee continues from.
        height: u64,
        /// The number of new voters.
        seats: usize,
    },
    /// Blocks or pages are being fetched.
    CatchingUp {
        /// Our height.
        height: u64,
        /// The highest known height.
        target: u64,
    },
    /// The session ended here.
    Ended {
        /// `complete`, `left` or `stopped`.
        ending: String,
    },
    /// A problem that does not end the session.
    Warning {
        /// The message.
        text: String,
    },
    /// Something failed.
    Error {
        /// The message.
        text: String,
    },
}

/// A slot that a block closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedSlot {
    /// Its stream.
    pub stream: u16,
    /// The slot's index in the stream.
    pub ordinal: u32,
    /// Contributions counted.
    pub counted: usize,
}

impl Line {
    /// An event that belongs to no session.
    pub fn new(report: Report) -> Line {
        Line { report, peer: None, session: None, at: 0.0, bytes_sent: 0, bytes_received: 0, disk_use: None }
    }

    /// The line of a session's event.
    pub fn of(session: Hash, event: SessionEvent) -> Line {
        let report = match (event.event, event.wait) {
            (Event::Waiting(waiting), Some(wait)) if waiting != Waiting::No => {
                Report::Paused { reason: reason(waiting, &wait), wait: Some(wait) }
            }
            (event, _) => Report::from(event),
        };
        Line {
            report,
            peer: None,
            session: Some(short(session)),
            at: (event.at.as_secs_f64() * 1e6).round() / 1e6,
            bytes_sent: event.bytes_sent,
            bytes_received: event.bytes_received,
            disk_use: Some(event.disk_use),
        }
    }
}

impl From<Event> for Report {
    fn from(event: Event) -> Report {
        match event {
            Event::Joined { height } => Report::Joined { height },
            Event::Removed { height } => Report::Removed { height },
            Event::Revoked { key, height } => Report::Revoked { key, height },
            Event::Changed { height, change } => Report::Changed { height, change },
            Event::Trained { step, loss, speed } => {
                Report::Trained { step, loss, steps_per_second: f64::from(speed) / 1000.0 }
            }
            Event::Announced { slot, root, length } => {
                Report::Announced { stream: slot.stream, ordinal: slot.ordinal, root, length }
            }
            Event::Block { height, digest, closed, tokens, counted_bytes, last } => {
                let counted = closed.iter().map(|(_, counted)| counted).sum();
                let closed = closed.into_iter().map(|(slot, counted)| ClosedSlot {
                    stream: slot.stream,
                    ordinal: slot.ordinal,
                    counted,
                });
                let closed = closed.collect();
                Report::Block { height, digest, closed, counted, tokens, counted_bytes, last }
            }
            Event::Evaluated { height, loss, accuracy } => Report::Evaluated { height, loss, accuracy },
            Event::HeldOut { member, height, loss, accuracy } => {
                Report::HeldOut { member, height, loss, accuracy }
            }
            Event::Validated { sites, metrics } => {
                let [accuracy, balanced_accuracy, auc] =
                    [metrics.accuracy, metrics.balanced_accuracy, metrics.auc]
                        .map(|bits| bits.map(f32::from_bits));
                let (height, rows, loss) = (metrics.height, metrics.rows, f32::from_bits(metrics.loss));
                Report::Validated { height, sites, rows, loss, accuracy, balanced_accuracy, auc }
            }
            Event::AddsNoise { member, noise } => {
                let (unit, epsilon) = noise_parts(noise);
                Report::AddsNoise { member, unit: unit.into(), epsilon }
            }
            Event::Waiting(Waiting::No) => Report::Resumed,
            Event::Waiting(waiting) => Report::Paused { reason: waiting_for(waiting).into(), wait: None },
            Event::Seats { height, seats, seated } => Report::Seats { height, seats, seated },
            Event::Reset { generation, height, seats } => Report::Reset { generation, height, seats },
            Event::CatchingUp { height, target } => Report::CatchingUp { height, target },
            Event::Warning(text) | Event::TooSlow { warning: text, .. } => Report::Warning { text },
        }
    }
}

/// The `reason` field of a `paused` event.
pub(crate) fn reason(waiting: Waiting, wait: &Wait) -> String {
    match wait.matter {
        Matter::Voters => waiting_for(Waiting::Quorum).into(),
        Matter::Connecting | Matter::Twin | Matter::ShownOut | Matter::Converged => wait.what.clone(),
        _ => waiting_for(waiting).into(),
    }
}

/// A short reason for a wait. Programs match these strings, so they must not change.
pub(crate) fn waiting_for(waiting: Waiting) -> &'static str {
    match waiting {
        Waiting::No => "nothing",
        Waiting::Certificate => "the certificate of the current round",
        Waiting::Turn => "membership, a lease, or to be drawn",
        Waiting::Paused => "paused by its user: `driftless resume` goes on",
        Waiting::Stopped => "the loss or the parameters are not finite",
        Waiting::Spent => "the privacy budget is used up",
        Waiting::Quorum => "too few voters answer",
        Waiting::CatchUp => "this peer's chain is behind the others'",
        Waiting::Repair => "this peer's state was wrong and is rebuilt",
        Waiting::Barred => "this key signs nothing: its folder seems to be an older copy",
    }
}

/// An ending, in one word.
pub(crate) fn ending_word(ending: Ending) -> &'static str {
    match ending {
        Ending::Complete => "complete",
        Ending::Left => "left",
        Ending::Stopped => "stopped",
    }
}

/// The 16 hex digits that name a session's folder.
pub(crate) fn short(session: Hash) -> String {
    let mut text = session.to_string();
    text.truncate(16);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_flat_objects_and_read_back() {
        let report = Report::Block {
            height: 3,
            digest: Hash::of(b"state"),
            closed: vec![ClosedSlot { stream: 1, ordinal: 2, counted: 4 }],
            counted: 4,
            tokens: 46_080,
            counted_bytes: 1000,
            last: false,
        };
        let line = Line { peer: Some(2), bytes_sent: 7, session: Some("ab".into()), ..Line::new(report) };
        let text = serde_json::to_string(&line).unwrap();
        assert!(text.starts_with(r#"{"event":"block","height":3,"digest":""#), "{text}");
        assert!(text.contains(r#""peer":2"#) && !text.contains('\n'));
        assert_eq!(serde_json::from_str::<Line>(&text).unwrap(), line);
        let text = serde_json::to_string(&Line::new(Report::Resumed)).unwrap();
        assert_eq!(serde_json::from_str::<Line>(&text).unwrap(), Line::new(Report::Resumed));
    }
}
