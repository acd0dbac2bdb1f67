//! The integration tests of this crate, in one program: it is compiled and linked once. Only
//! `waiting.rs` needs another allocator.
#![allow(clippy::disallowed_methods)] // tests need no supervision
#![allow(clippy::unwrap_used)] // a failed test may panic

mod backpressure;
mod backup;
mod bit_flips;
mod busy;
mod clients;
mod common;
mod connections;
mod driver;
mod encryption;
mod failpoints;
mod failures;
mod filters;
mod fixtures;
mod leases;
mod members;
mod offline;
mod power_cuts;
mod recovery;
mod refusals;
mod retained;
mod rights;
mod scrub;
mod sessions;
mod trace;
