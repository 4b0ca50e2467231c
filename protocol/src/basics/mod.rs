//! Basic types that all other modules use: keys and hashes, time, bandwidth, slots, sample positions and
//! the wire encoding.

#[doc(hidden)]
pub mod holdings;
pub mod identity;
#[doc(hidden)]
pub mod mutant;
pub mod positions;
pub mod quantity;
pub mod rate;
pub mod slot;
pub mod time;
#[doc(hidden)]
pub mod verified;
pub mod wire;
