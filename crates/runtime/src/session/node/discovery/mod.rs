//! Peer discovery and NAT traversal. Voters must reach each other, but a new member knows only the peer that
//! invited it.
//!
//! | question | file |
//! |---|---|
//! | Where does this peer listen? | `listen`, `sockets`, `data_ports` |
//! | Where do others reach it? | `addresses`, `forwarding` (port mapping), `stun`, `bootstraps`; `exposure` sums it up |
//! | Where is a joiner that cannot reach this peer? | `replies` |
//! | Where is the first member? | `seed_addresses` (an invitation's addresses), `tried` (the result of each dial) |
//! | Where are the others? | `peer_exchange` asks members, `met` stores them for the next start |
//! | Is a private address safe to dial? | `neighbourhood` |
//!
//! A peer that cannot be dialled is reached through up to three relays until DCUtR has made a direct
//! connection. For blobs, both ends dial the address that the control plane observes (hole punching). If that fails,
//! they exchange blobs through a third member or a bootstrap node that relays data.
//! Where UDP does not get through, blobs are tunnelled over a direct control connection.

pub(super) mod addresses;
pub(super) mod bootstraps;
pub(super) mod data_ports;
pub(super) mod exposure;
pub(super) mod forwarding;
pub(super) mod listen;
pub(super) mod met;
pub(super) mod neighbourhood;
pub(super) mod peer_exchange;
pub(super) mod replies;
pub(super) mod seed_addresses;
pub(super) mod sockets;
pub(super) mod stun;
pub(super) mod tried;
