//! macOS: libproc, sysctl and kqueue.

#![allow(unsafe_code, reason = "rustix does not wrap these calls of the C library")]

mod process;

use std::ffi::{CStr, c_int};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::SocketAddr;
use std::time::Duration;
use std::{io, ptr};

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpStream;

pub use self::process::{Process, open_descriptors, thread_count};

/// From `netinet/tcp.h`; the crate `libc` lacks it.
const TCP_RXT_CONNDROPTIME: c_int = 0x80;

/// Does nothing: macOS has no transparent huge pages.
pub fn disable_huge_pages() {}

/// Lets other threads run before this one when CPUs are scarce. It still gets a share.
pub fn lower_thread_priority() {
    // SAFETY: the call takes no pointers, and affects only the calling thread.
    unsafe { libc::pthread_set_qos_class_self_np(libc::qos_class_t::QOS_CLASS_UTILITY, 0) };
}

/// The machine's physical memory.
pub fn machine_memory_bytes() -> Option<u64> {
    sysctl(c"hw.memsize")
}

/// The memory that this process may use: that of the machine, as macOS has no control groups.
pub fn allowed_memory_bytes() -> Option<u64> {
    machine_memory_bytes()
}

/// Raises the limit of open files as far as the system allows.
///
/// # Errors
/// If the system refuses.
pub fn raise_descriptor_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    // The hard limit is usually "unlimited", but the kernel has a lower one.
    limit.current = limit.maximum.into_iter().chain(sysctl(c"kern.maxfilesperproc")).min();
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// Threads of the machine that run or wait for a CPU. macOS has only the average over a minute.
pub fn runnable_threads() -> Option<u64> {
    let mut load = 0.0;
    // SAFETY: there is room for the one number that is requested.
    let count = unsafe { libc::getloadavg(&raw mut load, 1) };
    (count == 1).then(|| load.round() as u64)
}

/// Breaks the connection when sent data stays unacknowledged for `timeout`, in whole seconds.
///
/// # Errors
/// If the system refuses.
pub fn set_retransmission_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    let seconds = c_int::try_from(timeout.as_secs()).map_err(io::Error::other)?;
    let (value, size) = ((&raw const seconds).cast(), size_of_val(&seconds) as libc::socklen_t);
    // SAFETY: the socket is open, and `value` points to `size` readable bytes.
    let result = unsafe {
        libc::setsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, TCP_RXT_CONNDROPTIME, value, size)
    };
    checked(result).map(drop)
}

/// The address of a Unix socket in the abstract namespace.
///
/// # Errors
/// Always: only Linux has that namespace.
pub fn abstract_socket_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "macOS has no abstract sockets"))
}

/// The clock of `Instant`, which stops during sleep.
pub(crate) fn time_awake() -> Duration {
    read_clock(libc::CLOCK_UPTIME_RAW)
}

/// The same ticks, and those during sleep. `CLOCK_MONOTONIC` would drift from them under NTP.
pub(crate) fn time_since_boot() -> Duration {
    read_clock(libc::CLOCK_MONOTONIC_RAW)
}

fn read_clock(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec::default();
    // SAFETY: `time` is a writable `timespec`.
    let result = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert_eq!(result, 0, "macOS has had this clock since 10.12");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// A descriptor that becomes readable when its timer expires.
pub(crate) fn create_timer() -> io::Result<OwnedFd> {
    // SAFETY: the call has no arguments, and nobody else owns the descriptor that it returns.
    unsafe { Ok(OwnedFd::from_raw_fd(checked(libc::kqueue())?)) }
}

/// Starts the timer, and clears an earlier expiration.
pub(crate) fn set_timer(timer: &OwnedFd, time: Duration) -> io::Result<()> {
    let nanos = isize::try_from(time.as_nanos()).map_err(io::Error::other)?;
    // This fails if there is no earlier timer.
    kevent(timer, &[timer_event(libc::EV_DELETE, 0)], &mut []).ok();
    kevent(timer, &[timer_event(libc::EV_ADD | libc::EV_ONESHOT, nanos)], &mut []).map(drop)
}

/// Fails with `WouldBlock` unless the timer has expired.
pub(crate) fn take_expiration(timer: &OwnedFd) -> io::Result<()> {
    match kevent(timer, &[], &mut [timer_event(0, 0)])? {
        0 => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}

fn timer_event(flags: u16, nanos: isize) -> libc::kevent {
    // Critical timers are not delayed to save power.
    let (filter, fflags) = (libc::EVFILT_TIMER, libc::NOTE_NSECONDS | libc::NOTE_CRITICAL);
    libc::kevent { ident: 0, filter, flags, fflags, data: nanos, udata: ptr::null_mut() }
}

/// Applies `changes`, and returns how many `events` it has filled in. Does not wait.
fn kevent(
    queue: &OwnedFd,
    changes: &[libc::kevent],
    events: &mut [libc::kevent],
) -> io::Result<c_int> {
    // SAFETY: the queue is open, and each pointer comes with the length of its slice.
    checked(unsafe {
        libc::kevent(
            queue.as_raw_fd(),
            changes.as_ptr(),
            changes.len() as c_int,
            events.as_mut_ptr(),
            events.len() as c_int,
            &libc::timespec::default(),
        )
    })
}

/// A kernel setting of 32 or 64 bits. All Macs are little-endian, so either fits a zeroed `u64`.
fn sysctl(name: &CStr) -> Option<u64> {
    let (mut value, mut size) = (0_u64, size_of::<u64>());
    // SAFETY: `name` ends with a zero, `value` has `size` writable bytes, and nothing is set.
    let result = unsafe {
        libc::sysctlbyname(
            name.as_ptr(),
            (&raw mut value).cast(),
            &raw mut size,
            ptr::null_mut(),
            0,
        )
    };
    (result == 0).then_some(value)
}

fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
