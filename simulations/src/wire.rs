//! Estimates what real nodes send besides messages and blobs. That matters for small updates. It is reported, and delays nothing.

/// The QUIC header, the frame and the tag of a packet, and those of its acknowledgement.
const PACKET: u64 = 100;
/// Longer payloads take this many thousandths more, as in the planner.
const FRAMING: u64 = 27;
/// What one side sends for the handshakes and the MTU probes of both planes, as measured on loopback.
const CONNECTION: u64 = 30_000;
/// Gossipsub forwards a message to at most this many neighbours besides its source.
const MAX_FORWARDS: usize = 5;

/// Those bytes, of all peers.
#[derive(Debug, Default)]
pub(crate) struct WireOverhead(pub u64);

fn framing(length: u64) -> u64 {
    PACKET + length * FRAMING / 1000
}

impl WireOverhead {
    pub(crate) fn connected(&mut self) {
        self.0 += CONNECTION;
    }

    /// A message or a blob of this length was sent.
    pub(crate) fn sent(&mut self, length: u64) {
        self.0 += framing(length);
    }

    /// A small simulation sends gossip directly to all `receivers`, where real ones would also forward it to each other.
    pub(crate) fn published(&mut self, length: u64, receivers: usize) {
        self.0 +=
            (receivers * receivers.saturating_sub(1).min(MAX_FORWARDS)) as u64 * (length + framing(length));
    }
}
