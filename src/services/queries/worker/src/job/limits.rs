//! What the process of a job may use.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Queries yield the CPU to a broker on the same machine.
const NICENESS: i32 = 10;

/// From here on, an allocation beyond `memory_bytes` ends the process, and it cannot write files.
pub fn apply(memory_bytes: u64) -> io::Result<()> {
    // When the machine runs out of memory, Linux then ends a query before the broker.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // macOS does not count mapped memory against this limit.
    let limits = [(Resource::Data, memory_bytes), (Resource::Fsize, 0), (Resource::Core, 0)];
    for (resource, limit) in limits {
        let limit = Some(getrlimit(resource).maximum.map_or(limit, |it| it.min(limit)));
        setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
    }
    rustix::process::nice(NICENESS)?;
    Ok(())
}

/// The resident memory that the process has allocated, without its code; 0 if that is not known.
pub fn memory_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
    kib.and_then(|kib| kib.trim().parse::<u64>().ok()).unwrap_or(0) << 10
}
