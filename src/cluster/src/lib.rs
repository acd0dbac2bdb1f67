//! Consensus: proposals, commits, leadership.
//!
//! A proposal is committed once it is on the stable storage of a majority, and takes effect only
//! then. There is one consensus group for everything. A single node is a group of one and follows
//! the same steps: propose, commit, apply. Its log has the same entries as that of a cluster
//! ([`raft`]), so other nodes can join it later.

#![cfg_attr(test, allow(clippy::disallowed_methods))] // tests need no supervision

pub mod draws;
pub mod member;
pub mod peer;
#[cfg(debug_assertions)]
pub mod planted;
pub mod raft;
mod single;

pub use single::{SELF_ID, SingleNode, SingleOptions, StartError, Started};
