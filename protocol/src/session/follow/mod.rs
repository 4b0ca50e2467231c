//! Follows the chain: `blocks` and `offers` get it from other peers, `applying` computes its states,
//! `snapshots` stores them, `spreading` gossips new blocks, and `swarm` spreads their blobs.

mod ahead;
pub(super) mod applying;
mod blocks;
mod ciphers;
mod forks;
mod offers;
pub(super) mod report;
pub(super) mod snapshots;
mod spreading;
mod swarm;

pub use super::machines::{catch_up, writes};

use super::context::Context;
use super::message::credit::Credit;
use crate::agreed::block::Height;
use crate::basics::holdings::Tell;
use crate::basics::time::Time;
use applying::Applying;
use catch_up::CatchUp;
use ciphers::Ciphers;
use snapshots::Snapshots;
use spreading::Spreading;
use swarm::Swarm;

/// This peer's state for following the chain.
pub(super) struct Follow {
    pub catch_up: CatchUp,
    /// The certified block to apply next.
    applying: Option<Applying>,
    /// A height at which another block than this peer's is certified.
    conflict: Option<Height>,
    pub window: ahead::Window,
    pub snapshots: Snapshots,
    pub spreading: Spreading,
    pub swarm: Swarm,
    pub ciphers: Ciphers,
    pub credit: Credit,
    pub next_beacon: Time,
    /// The position of the next neighbour to get a beacon.
    beacon_turn: usize,
}

impl Follow {
    pub(super) fn new(cx: &Context) -> Follow {
        Follow {
            catch_up: CatchUp::default(),
            applying: None,
            conflict: None,
            window: ahead::Window::default(),
            snapshots: Snapshots::default(),
            spreading: Spreading::default(),
            swarm: Swarm::default(),
            ciphers: Ciphers::new(&cx.charter),
            credit: Credit::default(),
            next_beacon: cx.head_at,
            beacon_turn: 0,
        }
    }

    pub(super) fn holdings(&self, cx: &Context, to: Tell<'_>) {
        self.snapshots.holdings(to);
        self.swarm.holdings(to);
        self.catch_up.holdings(cx.charter.shape().most_pages(), to);
    }
}
