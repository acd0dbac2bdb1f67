//! Tests of isthmus-cluster, in one program: it is compiled and linked once.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod common;
mod forwarding;
mod log_store;
mod members;
mod openraft_suite;
mod peers;
mod refusals;
mod three_nodes;
