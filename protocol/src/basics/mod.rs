//! What all other rooms speak in: keys and hashes, time, rates, slots, sample positions, the encoding of bytes.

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
