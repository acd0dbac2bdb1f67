//! The relay between clients in memory and listeners that play the old broker.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)] // tests may panic, and need no supervision

mod connections;
mod logins;
mod rig;
