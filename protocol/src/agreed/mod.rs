//! What all peers agree on: the manifest, blocks, and the state that follows from them.
//!
//! Everything here is a function of certified bytes. The behaviour of an individual peer is in
//! `session`.

pub mod archive;
pub mod block;
pub(crate) mod cache;
pub mod charter;
pub mod circle;
pub mod committee;
pub mod control;
pub mod coordination;
pub mod election;
mod epochs;
pub(crate) mod grant;
pub mod invitation;
pub mod limits;
pub(crate) mod link_budget;
pub mod manifest;
pub mod membership;
pub mod own_step;
mod plan;
pub(crate) mod schedule;
mod settings;
pub mod state;
pub mod transition;
