//! Resource usage of processes, from `/proc`.

use std::fs;
use std::time::Duration;

/// A process on this machine.
#[derive(Clone, Debug)]
pub struct Process {
    directory: String,
}

impl Process {
    /// The calling process.
    pub fn this() -> Process {
        Process { directory: "/proc/self".to_owned() }
    }

    /// The process with this id, if its usage can be read.
    pub fn with_id(id: u32) -> Option<Process> {
        Some(Process { directory: format!("/proc/{id}") }).filter(|it| it.cpu().is_some())
    }

    /// CPU time of all its threads, user and system.
    pub fn cpu(&self) -> Option<Duration> {
        let per_second = u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
        Duration::from_secs(cpu_ticks(&self.read("stat")?)?).checked_div(per_second)
    }

    /// Its resident memory.
    pub fn resident_bytes(&self) -> Option<u64> {
        Some(resident_pages(&self.read("statm")?)? * rustix::param::page_size() as u64)
    }

    /// The peak of its resident memory.
    pub fn peak_bytes(&self) -> Option<u64> {
        super::memory::bytes_in(&self.read("status")?, "VmHWM:")
    }

    /// Resets the peak. Unless the caller is the same user or root, the peak covers the whole life
    /// of the process.
    pub fn reset_peak(&self) {
        fs::write(format!("{}/clear_refs", self.directory), "5").ok();
    }

    fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(format!("{}/{file}", self.directory)).ok()
    }
}

/// How many file descriptors this process has open.
pub fn open_descriptors() -> Option<u64> {
    const FDS: &str = "/proc/self/fd";
    // Since Linux 6.2 the directory's size is their number. To read 10,000 entries takes 9 ms.
    match fs::metadata(FDS).ok()?.len() {
        // One of those counted is the directory being read.
        0 => Some((fs::read_dir(FDS).ok()?.count() as u64).saturating_sub(1)),
        count => Some(count),
    }
}

/// How many threads this process has.
pub fn thread_count() -> Option<u64> {
    Some(fs::read_dir("/proc/self/task").ok()?.count() as u64)
}

fn cpu_ticks(stat: &str) -> Option<u64> {
    // The program's name, field 2 in proc(5), may contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    // utime and stime are fields 14 and 15.
    let mut times = fields.split_ascii_whitespace().skip(11).map(str::parse::<u64>);
    Some(times.next()?.ok()? + times.next()?.ok()?)
}

fn resident_pages(statm: &str) -> Option<u64> {
    statm.split_ascii_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "42 (a) b) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 4 0 100 \
                        200000000 1234 18446744073709551615 1 1 0";

    #[test]
    fn fields_are_counted_after_the_programs_name() {
        assert_eq!(cpu_ticks(STAT), Some(300));
        assert_eq!(cpu_ticks(""), None);
        assert_eq!(resident_pages("48828 1234 300 5 0 900 0\n"), Some(1234));
        assert_eq!(resident_pages("48828"), None);
    }
}
