//! Measures how well a simulation uses its peers' compute and bandwidth.

use driftless_protocol::agreed::block::Block;
use driftless_protocol::basics::time::Span;
use serde::Serialize;

use super::World;
use crate::setup::PeerSetup;

/// The traffic of all peers with one role, in messages and completed blobs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RoleTraffic {
    peers: usize,
    bytes_sent: u64,
    bytes_received: u64,
}

/// The traffic of each role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Roles {
    voter: RoleTraffic,
    contributor: RoleTraffic,
    follower: RoleTraffic,
}

impl PeerSetup {
    /// The steps that this peer could take in a span if it never failed or waited.
    pub(crate) fn possible_steps(&self, span: Span) -> f64 {
        if self.options.contribute { span.0 as f64 / self.step.0.max(1) as f64 } else { 0.0 }
    }
}

impl World {
    /// The bytes that all peers have sent.
    pub(crate) fn bytes_sent(&self) -> u64 {
        self.peers.iter().map(|peer| peer.traffic.messages_sent + peer.traffic.blobs_sent).sum()
    }

    /// The counted tokens, divided by those that all contributing peers could have computed by now.
    pub(crate) fn counted_share(&self) -> Option<f64> {
        let manifest = &self.charter.manifest;
        let counted_steps = match self.charter.counts_rounds() {
            // The token count is the mean over the sites, not the sum.
            true => self.contributions().map(f64::from).sum::<f64>() / f64::from(manifest.method.fragments()),
            false => {
                let tokens = self.certified().control.counted_tokens - self.genesis.control.counted_tokens;
                tokens as f64 / (u64::from(manifest.training.batch) * self.charter.tokens_per_sample()) as f64
            }
        };
        let possible: f64 = self.peers.iter().map(|peer| peer.setup.possible_steps(Span(self.now.0))).sum();
        (possible > 0.0).then(|| counted_steps / possible)
    }

    /// The mean number of inner steps in a counted contribution.
    pub(crate) fn steps_per_contribution(&self) -> Option<f64> {
        let count = self.contributions().count();
        (count > 0).then(|| self.contributions().map(f64::from).sum::<f64>() / count as f64)
    }

    /// The traffic by role. A peer is a voter if it had a seat at the start or has one now.
    pub(crate) fn roles(&self) -> Roles {
        let mut roles = Roles::default();
        for peer in &self.peers {
            let role = match peer.setup.seat || self.certified().control.seats.contains(&peer.key) {
                true => &mut roles.voter,
                false if peer.setup.options.contribute => &mut roles.contributor,
                false => &mut roles.follower,
            };
            role.peers += 1;
            role.bytes_sent += peer.traffic.messages_sent + peer.traffic.blobs_sent;
            role.bytes_received += peer.traffic.messages_received + peer.traffic.blobs_received;
        }
        roles
    }

    /// The steps of every counted contribution.
    fn contributions(&self) -> impl Iterator<Item = u32> {
        fn steps(block: &Block) -> impl Iterator<Item = u32> {
            let counted = block.closings().flat_map(|closing| &closing.counted);
            counted.map(|counted| counted.work.steps).chain(block.merged().iter().map(|merged| merged.steps))
        }
        self.blocks.values().filter_map(|copies| copies.first()).flat_map(|certified| steps(&certified.block))
    }
}
