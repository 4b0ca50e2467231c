//! Who is where. Voters have to reach each other, and whoever joined knows the founder only.
//!
//! | question | file |
//! |---|---|
//! | Where does this peer listen? | `listen`, `sockets`, `data_ports` |
//! | Where do others reach it? | `addresses`, `forwarding` (a home router), `bootstraps` (entry points) |
//! | Where is the first member? | `entrances` (an invitation's addresses), `tried` (what came of each) |
//! | Where are the others? | `acquaintances` asks members, `met` remembers them for the next start |
//! | Can a private address be meant for this machine? | `neighbourhood` |
//!
//! Whoever cannot be dialled is reached through up to three relays until DCUtR has made a direct connection. For blobs both
//! ends dial where the control plane sees the other, so that each router lets the other in; no blob crosses a relay. Where both
//! routers give each connection another port, a third member that both reach has the blobs for them.

pub(super) mod acquaintances;
pub(super) mod addresses;
pub(super) mod bootstraps;
pub(super) mod data_ports;
pub(super) mod entrances;
pub(super) mod forwarding;
pub(super) mod listen;
pub(super) mod met;
pub(super) mod neighbourhood;
pub(super) mod sockets;
pub(super) mod tried;
