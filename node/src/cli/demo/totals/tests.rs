//! Tests with peers that restart, disagree and finish.

use std::time::Duration;

use driftless_protocol::Hash;

use super::{Facts, Peer, Totals};
use crate::terminal::report::{ClosedSlot, Line, Report};
use driftless_network::disk_use::DiskUse;

pub(crate) fn facts(peers: usize) -> Facts {
    Facts { peers, tokens_per_step: 768, parameters: 834_304, stop_at: 1_000_000, rows: false, sites: false }
}

pub(crate) fn block(height: u64, digest: &[u8], sent: u64) -> Line {
    let closed = vec![ClosedSlot { stream: 0, ordinal: height as u32 - 1, counted: 2 }];
    let report = Report::Block {
        height,
        digest: Hash::of(digest),
        closed,
        counted: 2,
        tokens: height * 1000,
        counted_bytes: 100,
        last: false,
    };
    Line { bytes_sent: sent, bytes_received: sent, ..Line::new(report) }
}

pub(crate) fn announced(sent: u64) -> Line {
    let report = Report::Announced { stream: 0, ordinal: 0, root: Hash::default(), length: 50 };
    Line { bytes_sent: sent, ..Line::new(report) }
}

const NOW: Duration = Duration::from_secs(1);

#[test]
fn what_the_disk_cost_is_counted_from_the_first_announcement_to_the_last_block() {
    let cost = |fsyncs| DiskUse { fsyncs, bytes_written: 100 * fsyncs, seconds: fsyncs as f64 / 8.0 };
    let with = |line: Line, fsyncs| Line { disk_use: Some(cost(fsyncs)), ..line };
    let mut totals = Totals::new(facts(1));
    totals.take(0, &with(Line::new(Report::Resumed), 6), NOW);
    totals.take(0, &with(announced(0), 10), NOW);
    totals.take(0, &with(block(1, b"a", 1), 30), NOW);
    totals.take(0, &with(Line::new(Report::Resumed), 50), NOW);
    assert_eq!(totals.peers[0].disk_use(), cost(20));
}

#[test]
fn a_height_is_agreed_when_all_peers_reported_one_digest() {
    let mut totals = Totals::new(facts(2));
    assert_eq!(totals.take(0, &block(1, b"a", 1), NOW), None);
    assert_eq!(totals.take(1, &block(1, b"a", 1), NOW), Some(1));
    assert_eq!(totals.heights[&1].agreed(), Some(Hash::of(b"a")));
    totals.take(0, &block(2, b"b", 1), NOW);
    totals.take(1, &block(2, b"c", 1), NOW);
    assert_eq!((totals.heights[&2].agreed(), totals.contradictions.clone()), (None, vec![2]));
    assert!(totals.so_far().contains("different digests at height 2"), "{}", totals.so_far());
}

#[test]
fn a_block_reported_again_after_a_restart_is_no_news() {
    let mut totals = Totals::new(facts(1));
    assert_eq!(totals.take(0, &block(1, b"a", 100), NOW), Some(1));
    totals.restarted(0);
    assert_eq!(totals.take(0, &block(1, b"a", 7), NOW), None);
    assert_eq!(totals.peers[0].sent.total(), 107);
    assert_eq!(totals.peers[0].bytes_sent(), 100, "as of its highest block");
    assert!(totals.contradictions.is_empty());
    totals.take(0, &block(1, b"x", 7), NOW);
    assert_eq!(totals.contradictions, [1], "it contradicts itself");
}

#[test]
fn bytes_count_from_the_first_announcement_on() {
    let mut totals = Totals::new(facts(2));
    totals.take(0, &Line { bytes_sent: 400, ..Line::new(Report::Resumed) }, NOW);
    totals.take(0, &announced(500), NOW);
    totals.take(1, &announced(300), NOW);
    totals.take(0, &block(1, b"a", 900), NOW);
    totals.take(1, &block(1, b"a", 1000), NOW);
    let sent: Vec<u64> = totals.peers.iter().map(Peer::bytes_sent).collect();
    assert_eq!(sent, [500, 1000], "of the second nothing was known before");
    assert_eq!((totals.tokens(), totals.counted_bytes()), (1000, 100));
}

#[test]
fn steps_that_died_with_a_process_were_trained_all_the_same() {
    let mut totals = Totals::new(facts(1));
    let trained = |step| Line::new(Report::Trained { step, loss: 3.0, steps_per_second: 10.0 });
    for step in [1, 2, 9] {
        totals.take(0, &trained(step), NOW);
    }
    totals.restarted(0);
    // From the checkpoint after step 5.
    for step in [6, 7] {
        totals.take(0, &trained(step), NOW);
    }
    assert_eq!(totals.peers[0].steps, 9 + 2);
}

#[test]
fn speed_is_measured_over_the_whole_run() {
    let mut totals = Totals::new(facts(1));
    for (step, at) in [(10, 1), (30, 3)] {
        let report = Report::Trained { step, loss: 3.0, steps_per_second: 10.0 };
        totals.take(0, &Line::new(report), Duration::from_secs(at));
    }
    assert_eq!(totals.peers[0].tokens_per_second(facts(1)), 20.0 * 768.0 / 2.0);
}
