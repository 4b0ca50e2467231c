//! Sequences that cross parts. They decide nothing themselves: they pass on what one part returns to the next.

mod commit;
mod contribution;
mod peers;
mod recovery;
