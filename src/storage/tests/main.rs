//! The integration tests of this crate, in one program: it is compiled and linked once.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod common;
mod crash;
mod damage;
mod encryption;
mod fixtures;
mod log;
mod page_copies;
mod pages;
mod threads;
mod verify;
mod writer;
