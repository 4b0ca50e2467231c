//! Tests of the adapter: one peer fed by hand, and small networks in virtual time.

mod admission;
mod bounds;
#[allow(unreachable_pub)]
mod network;
mod network_runs;
mod records;
mod recovery;
#[allow(unreachable_pub)]
mod rounds;
#[allow(unreachable_pub)]
mod solo;
