//! Basic types that all other modules use: keys and hashes, time, bandwidth, slots, sample positions and
//! the wire encoding.

pub mod holdings;
pub mod identity;
pub mod mutant;
pub mod positions;
pub mod quantity;
pub mod rate;
pub mod slot;
pub mod time;
pub mod verified;
pub mod wire;
