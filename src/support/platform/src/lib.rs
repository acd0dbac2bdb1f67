//! System calls that differ between Linux and macOS. The modules `linux` and `macos` have the same
//! interface; a statistic is `None` if the system does not report it.
//!
//! Durable syncs need nothing here: on macOS, `File::sync_data` and `File::sync_all` use
//! `F_FULLFSYNC`. A plain `fsync`, as in rustix and libc, leaves data in the drive's cache there.

mod clock;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
mod timer;

pub use clock::time_suspended;
#[cfg(target_os = "linux")]
use linux as os;
#[cfg(target_os = "macos")]
use macos as os;
pub use os::{
    Process, abstract_socket_address, allowed_memory_bytes, disable_huge_pages,
    lower_thread_priority, machine_memory_bytes, open_descriptors, raise_descriptor_limit,
    runnable_threads, set_retransmission_timeout, thread_count,
};
pub use timer::Timer;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Isthmus supports only Linux and macOS");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_something() {
        let this = Process::with_id(std::process::id()).expect("it is there");
        assert!(this.resident_bytes() > Some(100_000));
        assert!(this.peak_bytes() > Some(100_000));
        assert!(this.cpu().is_some());
        assert!(open_descriptors() >= Some(3));
        assert!(thread_count() >= Some(1));
        assert!(Process::with_id(u32::MAX).is_none());
    }

    #[test]
    fn this_machine_has_memory() {
        assert!(machine_memory_bytes() > Some(1 << 20));
        assert!(allowed_memory_bytes() <= machine_memory_bytes());
        assert!(allowed_memory_bytes() > Process::this().resident_bytes());
    }
}
