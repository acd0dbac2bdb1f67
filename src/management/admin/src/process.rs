//! Resource usage of this process.

use isthmus_platform::Process;

/// Resource usage of this process. `None` where the system does not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ProcessUsage {
    /// Memory resident, in bytes.
    pub(crate) resident_bytes: Option<u64>,
    /// Processor time used, user and system, in seconds.
    pub(crate) cpu_seconds: Option<f64>,
    /// File descriptors open.
    pub(crate) open_fds: Option<u64>,
    /// How many may be open.
    pub(crate) max_fds: Option<u64>,
}

impl ProcessUsage {
    /// Reads the current statistics. Blocks.
    pub(crate) fn read() -> Self {
        let this = Process::this();
        Self {
            resident_bytes: this.resident_bytes(),
            // `as_secs_f64` rounds twice, and would print 1.14 as 1.1400000000000001.
            cpu_seconds: this.cpu().map(|time| time.as_nanos() as f64 / 1e9),
            open_fds: isthmus_platform::open_descriptors(),
            max_fds: rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_something() {
        let usage = ProcessUsage::read();
        assert!(usage.resident_bytes.is_some_and(|bytes| bytes > 100_000));
        assert!(usage.cpu_seconds.is_some());
        assert!(usage.open_fds.is_some_and(|count| count >= 3));
    }
}
