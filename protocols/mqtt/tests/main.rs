//! The integration tests of this crate, in one program: it is compiled and linked once.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod codec;
mod common;
mod conformance;
mod convert;
mod exactly_once;
mod flow;
mod losses;
mod neighbours;
mod persistent;
mod refused_v3;
mod refused_v5;
mod session;
mod statements;
mod subscriptions;
mod taken;
