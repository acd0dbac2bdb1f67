//! Linux: `/proc`, control groups and timerfd.

mod memory;
mod process;

use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};
use tokio::net::TcpStream;

pub use self::memory::{allowed_memory_bytes, machine_memory_bytes};
pub use self::process::{Process, open_descriptors, thread_count};

/// Turns transparent huge pages off for this process. Those that it has already stay.
pub fn disable_huge_pages() {
    // Older kernels lack this setting.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Lets other threads run before this one when CPUs are scarce. It still gets a share.
pub fn lower_thread_priority() {
    // On Linux this affects only the calling thread. If it is refused, only latency suffers.
    let _ = rustix::process::nice(10);
}

/// Raises the limit of open files as far as the system allows.
///
/// # Errors
/// If the system refuses.
pub fn raise_descriptor_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// Threads of the machine that run or wait for a CPU, without the caller.
pub fn runnable_threads() -> Option<u64> {
    let load = fs::read_to_string("/proc/loadavg").ok()?;
    let (runnable, _) = load.split_ascii_whitespace().nth(3)?.split_once('/')?;
    Some(runnable.parse::<u64>().ok()?.saturating_sub(1))
}

/// Breaks the connection when sent data stays unacknowledged for `timeout`.
///
/// # Errors
/// If the system refuses.
pub fn set_retransmission_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    socket2::SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
}

/// The address of a Unix socket in the abstract namespace.
///
/// # Errors
/// If the name is too long.
pub fn abstract_socket_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

pub(crate) fn time_awake() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

pub(crate) fn time_since_boot() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// A descriptor that becomes readable when its timer expires.
pub(crate) fn create_timer() -> io::Result<OwnedFd> {
    Ok(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?)
}

/// Starts the timer, and clears an earlier expiration. `time` is not zero.
pub(crate) fn set_timer(timer: &OwnedFd, time: Duration) -> io::Result<()> {
    let it_value = Timespec::try_from(time).map_err(io::Error::other)?;
    let once = Itimerspec { it_interval: Timespec::default(), it_value };
    timerfd_settime(timer, TimerfdTimerFlags::empty(), &once)?;
    Ok(())
}

/// Fails with `WouldBlock` unless the timer has expired.
pub(crate) fn take_expiration(timer: &OwnedFd) -> io::Result<()> {
    rustix::io::read(timer, &mut [0; 8])?;
    Ok(())
}
