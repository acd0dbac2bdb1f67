//! Reserves file descriptors, so that clients cannot take those of storage, peers and operators.
//!
//! The kernel always assigns the lowest free number. A client whose socket gets one of the highest
//! numbers is refused, which keeps them free without counting what else the process has open.

use std::os::fd::{AsFd, AsRawFd};

use rustix::process::{Resource, getrlimit};

use crate::config::HTTP;

/// The largest reserve, in descriptors.
pub(crate) const RESERVE_MAX: u64 = 1024;

const RESERVE_MIN: u64 = 64;

/// The limit of open files. It is not cached, because `prlimit` can raise it for a running broker.
pub(crate) fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// A quarter is for storage, a quarter for management, and the rest for peers and outgoing connections.
fn reserve(limit: u64) -> u64 {
    (limit / 8).clamp(RESERVE_MIN, RESERVE_MAX).min(limit / 2)
}

/// How many files of the data directory may stay open.
pub(crate) fn for_storage() -> usize {
    (reserve(limit()) / 4) as usize
}

/// Whether a client of `listener` may keep `socket`.
pub(crate) fn admits(listener: &str, socket: &impl AsRawFd) -> bool {
    let limit = limit();
    let is_management = listener == HTTP.plain.name || listener == HTTP.tls.name;
    let reserved = if is_management { reserve(limit) * 3 / 4 } else { reserve(limit) };
    u64::from(socket.as_raw_fd().unsigned_abs()) < limit - reserved
}

/// Whether a client of `listener` would be admitted now.
pub(crate) fn are_available(listener: &str) -> bool {
    std::io::stderr().as_fd().try_clone_to_owned().is_ok_and(|probe| admits(listener, &probe))
}
