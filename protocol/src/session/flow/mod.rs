//! Sequences that involve several parts of a session. They decide nothing themselves, and only pass each
//! part's result to the next.

mod attendance;
mod commit;
mod contribution;
mod peers;
mod recovery;
mod trainer;
