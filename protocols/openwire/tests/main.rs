//! The codec and the session in memory, under virtual time.

mod rig;
mod session;
