//! The final summary of a demo.

use std::collections::BTreeMap;
use std::path::PathBuf;

use driftless_protocol::{Hash, PeerKey};
use serde::Serialize;

use super::totals::{Peer, Totals};
use crate::terminal::output::duration;
use driftless_output::table;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::offline::site_statistics::{self, SiteStatistics};

/// The last object of `demo --json`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Summary {
    event: &'static str,
    /// Nats per predicted byte or token of the final outer parameters.
    pub validation_loss: Option<f64>,
    /// Validation accuracy, for classification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accuracy: Option<f64>,
    /// Whether the model is tabular, so that a token is a row.
    #[serde(skip)]
    pub rows: bool,
    /// Tokens counted.
    pub tokens: u64,
    /// Tokens trained, counted or not.
    pub tokens_trained: u64,
    /// Blocks.
    pub heights: u64,
    /// Every peer reported the same digest for every height, the last included.
    pub replicas_identical: bool,
    /// Total bytes sent, divided by the encoded bytes that had to be sent.
    pub wire_overhead: Option<f64>,
    /// Bytes that data-parallel training would send, divided by the bytes sent.
    pub data_parallel_factor: Option<f64>,
    /// Seconds until the last block was applied everywhere.
    pub seconds: f64,
    /// Seconds until the first slot was closed.
    pub first_slot_seconds: Option<f64>,
    /// Why the replicas could not be confirmed identical.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub difference: Option<String>,
    /// The peers.
    pub peers: Vec<PeerSummary>,
}

/// One peer at the end.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct PeerSummary {
    /// Its data folder.
    pub dir: PathBuf,
    /// The digest of its last state.
    pub digest: Option<Hash>,
    /// Bytes sent from the first announcement to the last certificate.
    pub bytes_sent: u64,
    /// Bytes received.
    pub bytes_received: u64,
    /// Tokens trained per second.
    pub tokens_per_second: f64,
    /// Accuracy on its own validation set, in a federated demo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accuracy: Option<f64>,
    /// Its statistics at the coordinator, if there is one.
    #[serde(rename = "silo", skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteStatistics>,
}

impl Summary {
    /// Summarizes the reported events. `dirs` are the peers' folders, and `sites` the per-site statistics
    /// from the chain.
    pub(crate) fn of(
        totals: &Totals,
        dirs: &[PathBuf],
        sites: &BTreeMap<PeerKey, SiteStatistics>,
    ) -> Summary {
        let facts = totals.facts;
        let others = facts.peers.saturating_sub(1) as u64;
        let sent: u64 = totals.peers.iter().map(Peer::bytes_sent).sum();
        let payload = totals.counted_bytes() * others;
        let ratio = |above: f64, below: f64| (above > 0.0 && below > 0.0).then(|| above / below);
        let peers = facts.peers as f64;
        let steps = totals.tokens() as f64 / (facts.tokens_per_step as f64 * peers);
        let ring = 2.0 * (peers - 1.0) / peers * 4.0 * facts.parameters as f64 * steps;
        let difference = difference(totals);
        let peer = |(peer, dir): (&Peer, &PathBuf)| PeerSummary {
            dir: dir.clone(),
            digest: peer.head.map(|(_, digest)| digest),
            bytes_sent: peer.bytes_sent(),
            bytes_received: peer.bytes_received(),
            tokens_per_second: peer.tokens_per_second(facts),
            accuracy: peer.accuracy.filter(|_| facts.sites),
            site: peer.key.as_ref().and_then(|key| sites.get(key)).cloned(),
        };
        Summary {
            event: "summary",
            validation_loss: validation_loss(totals),
            accuracy: accuracy(totals),
            rows: facts.rows,
            tokens: totals.tokens(),
            tokens_trained: totals.peers.iter().map(|peer| peer.steps * facts.tokens_per_step).sum(),
            heights: totals.heights.last_key_value().map_or(0, |(height, _)| *height),
            replicas_identical: difference.is_none(),
            wire_overhead: ratio(sent as f64, payload as f64),
            data_parallel_factor: ratio(ring, sent as f64 / peers),
            seconds: totals.last_block.unwrap_or_default().as_secs_f64(),
            first_slot_seconds: totals.first_slot.map(|time| time.as_secs_f64()),
            difference,
            peers: totals.peers.iter().zip(dirs).map(peer).collect(),
        }
    }

    /// The summary as text.
    pub(crate) fn text(&self) -> String {
        let mut lines = Vec::new();
        let digest = self.peers.first().and_then(|peer| peer.digest).map_or(String::new(), |d| d.short());
        lines.push(match &self.difference {
            None => format!(
                "All {} replicas are identical: their state digests match at each of {} blocks, and the \
                 last is {digest}.",
                self.peers.len(),
                self.heights
            ),
            Some(difference) => format!("The replicas could not be confirmed identical: {difference}."),
        });
        let seconds = duration(std::time::Duration::from_secs_f64(self.seconds));
        let loss = self.validation_loss.map_or("not evaluated".into(), |loss| format!("{loss:.3}"));
        let accuracy_text = self.accuracy.map(|share| format!(", accuracy {:.1}%,", 100.0 * share));
        let (unit, tokens) = if self.rows { ("row", "rows") } else { ("byte", "tokens") };
        let (accuracy_text, counted) = (accuracy_text.unwrap_or_default(), self.tokens);
        lines.push(format!(
            "Validation loss {loss} nats per {unit}{accuracy_text} after {counted} {tokens} in {seconds}."
        ));
        let sent: u64 =
            self.peers.iter().map(|peer| peer.bytes_sent).sum::<u64>() / self.peers.len().max(1) as u64;
        let overhead = self
            .wire_overhead
            .map_or(String::new(), |overhead| format!(", {overhead:.3} times the size of the updates alone"));
        let factor = self.data_parallel_factor.map_or(String::new(), |factor| {
            format!("; data-parallel training sends {factor:.0} times as much")
        });
        lines.push(format!("Each peer sent {}{overhead}{factor}.", bytes(sent)));
        lines.extend(self.sites());
        lines.join("\n")
    }
}

impl Summary {
    /// A line for each site, and the lowest accuracy.
    fn sites(&self) -> Vec<String> {
        let line = |(index, peer): (usize, &PeerSummary)| {
            let site = peer.site.as_ref()?;
            let right = peer.accuracy.map_or("-".into(), |share| format!("{:.1}%", 100.0 * share));
            Some([&[index.to_string()][..], &site_statistics::cells(site), &[right]].concat())
        };
        let rows: Vec<Vec<String>> = self.peers.iter().enumerate().filter_map(line).collect();
        let worst = self.peers.iter().filter_map(|peer| peer.accuracy).min_by(f64::total_cmp);
        let worst = worst.map(|share| format!("The lowest accuracy at any site is {:.1}%.", 100.0 * share));
        let head = ["site"].iter().chain(&site_statistics::HEAD).chain(&["acc."]);
        let sites = (!rows.is_empty()).then(|| format!("\n{}", table(0, head, rows)));
        sites.into_iter().chain(worst).collect()
    }
}

/// Why the replicas cannot be confirmed identical; `None` if they are identical.
fn difference(totals: &Totals) -> Option<String> {
    if let Some(height) = totals.contradictions.first() {
        return Some(format!("different digests were reported at height {height}"));
    }
    let Some((last, _)) = totals.heights.last_key_value() else { return Some("no block was made".into()) };
    for height in 1..=*last {
        let digests = totals.heights.get(&height).map_or(&[][..], |block| &block.digests);
        let missing = (0..totals.facts.peers).find(|peer| digests.get(*peer).copied().flatten().is_none());
        if let Some(peer) = missing {
            return Some(format!("peer {peer} did not report block {height}"));
        }
    }
    None
}

/// The accuracy on the shared validation set, or the mean over the sites' own sets.
fn accuracy(totals: &Totals) -> Option<f64> {
    let found: Vec<f64> = totals.peers.iter().filter_map(|peer| peer.accuracy).collect();
    match totals.facts.sites {
        true if !found.is_empty() => Some(found.iter().sum::<f64>() / found.len() as f64),
        _ => found.first().copied(),
    }
}

/// The loss at the last height; `None` unless it was evaluated there.
fn validation_loss(totals: &Totals) -> Option<f64> {
    let (last, _) = totals.heights.last_key_value()?;
    let mut losses = totals.peers.iter().filter_map(|peer| peer.evaluated);
    losses.find(|(height, _)| height == last).map(|(_, loss)| loss)
}

/// Whether peers computed different losses for the same state.
pub(crate) fn losses_differ(totals: &Totals) -> bool {
    let mut losses = totals.peers.iter().filter_map(|peer| peer.evaluated);
    losses.next().is_some_and(|first| losses.any(|other| other.0 == first.0 && other.1 != first.1))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cli::demo::totals::tests::{announced, block, facts};

    const NOW: Duration = Duration::from_secs(1);

    fn dirs() -> Vec<PathBuf> {
        vec!["a".into(), "b".into()]
    }

    #[test]
    fn overhead_and_factor_are_those_of_the_definition() {
        let mut totals = Totals::new(facts(2));
        for peer in 0..2 {
            totals.take(peer, &announced(0), NOW);
        }
        for peer in 0..2 {
            totals.take(peer, &block(1, b"a", 60), NOW);
        }
        let summary = Summary::of(&totals, &dirs(), &BTreeMap::new());
        // 100 counted bytes to one other peer; 120 were sent.
        assert_eq!(summary.wire_overhead, Some(1.2));
        let steps = 1000.0 / (768.0 * 2.0);
        assert_eq!(summary.data_parallel_factor, Some(4.0 * 834_304.0 * steps / 60.0));
        assert!(summary.replicas_identical && summary.text().contains("All 2 replicas are identical"));
        let json = serde_json::to_value(&summary).unwrap();
        assert_eq!((json["event"].as_str(), json["peers"][0]["dir"].as_str()), (Some("summary"), Some("a")));
        assert_eq!(json["peers"][1]["digest"], json["peers"][0]["digest"]);
    }

    #[test]
    fn a_peer_that_missed_a_block_is_not_called_identical() {
        let mut totals = Totals::new(facts(2));
        totals.take(0, &block(1, b"a", 1), NOW);
        totals.take(0, &block(2, b"b", 1), NOW);
        totals.take(1, &block(2, b"b", 1), NOW);
        let summary = Summary::of(&totals, &dirs(), &BTreeMap::new());
        assert_eq!(summary.difference.as_deref(), Some("peer 1 did not report block 1"));
        assert!(!summary.replicas_identical);
        assert!(
            !Summary::of(&Totals::new(facts(2)), &dirs(), &BTreeMap::new()).replicas_identical,
            "no block, no claim"
        );
    }

    #[test]
    fn the_loss_is_that_of_the_last_height() {
        use crate::terminal::report::{Line, Report};
        let mut totals = Totals::new(facts(1));
        totals.take(0, &block(1, b"a", 1), NOW);
        totals.take(0, &Line::new(Report::Evaluated { height: 1, loss: 2.5, accuracy: None }), NOW);
        assert_eq!(Summary::of(&totals, &dirs(), &BTreeMap::new()).validation_loss, Some(2.5));
        totals.take(0, &block(2, b"b", 1), NOW);
        assert_eq!(Summary::of(&totals, &dirs(), &BTreeMap::new()).validation_loss, None);
    }
}
