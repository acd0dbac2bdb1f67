//! The integration tests of this crate, in one program: it is compiled and linked once.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod codec;
mod common;
mod conversation;
mod errors;
mod extensions;
mod lifecycle;
mod similar;
