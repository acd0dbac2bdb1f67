//! The crate's tests, as one program to save link time.

mod rig;
mod session;
