//! The control plane: small signed messages between peers, over libp2p.
//!
//! One task owns the swarm. [`Control`] is its handle: calls never wait for the network unless they say
//! so. [`ControlEvent`]s come out of one bounded channel. The plane knows nothing of sessions but their
//! ids: payloads are opaque bytes, and the sender of each is authenticated by the connection (QUIC's
//! TLS, or noise over TCP) that it came on.
//!
//! Nothing grows without bound. When something is full, this happens:
//! - the queue of one peer (`send`): the newest message is refused, the caller gets an error;
//! - the commands (`publish`, `dial`, `report`): the newest is dropped and counted;
//! - the events: a message, gossip message or request is dropped and counted (the sender repeats its
//!   statements; a dropped request is declined), while connection events wait in order and, until they
//!   are taken, no more is read from the network;
//! - a peer over its rate: its message is dropped and counted; a peer that persists is banned for a
//!   minute;
//! - streams and connections: refused by the bounds in [`Limits`]; members have reserved capacity, and
//!   no address gets more than half of the non-members' (`capacity`). Requests wait for a permit.

mod alive;
mod book;
mod capacity;
mod checks;
mod config;
mod direct;
mod error;
mod event;
pub(crate) mod frame;
mod handle;
mod instances;
mod key;
mod link;
mod listen;
mod names;
mod ports;
mod proxy;
mod punch;
mod rate;
mod reach;
mod relays;
mod swarm;
mod task;
#[cfg(test)]
mod tests;
mod traffic;
pub(crate) mod tunnel;
mod wrap;

pub use capacity::Belongs;
pub use config::{ControlConfig, Limits};
pub use error::{ControlError, DialFailure, RequestError, SendError};
pub use event::{ControlEvent, GossipId, ReplyHandle, Verdict};
pub use handle::{Control, Dropped};
pub use key::{key_of, peer_of};
pub use proxy::{InvalidProxy, Proxy};
pub use punch::siblings;
pub use rate::{PeerRates, Rate};
pub use reach::{Reach, both, heard, ip_of, is_relayed, relay_of, to_relay};
pub use relays::RELAYS;
pub(crate) use traffic::QUIC_PAYLOAD;
pub use traffic::Traffic;
