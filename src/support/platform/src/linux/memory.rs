//! The memory of the machine, and the limits of control groups.

use std::fs;
use std::path::{Path, PathBuf};

/// Where Linux mounts control groups.
const CGROUPS: &str = "/sys/fs/cgroup";

/// The machine's physical memory.
pub fn machine_memory_bytes() -> Option<u64> {
    bytes_in(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// The memory that this process may use: that of the machine, or the lowest limit of its control
/// groups.
pub fn allowed_memory_bytes() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = group_files(Path::new(CGROUPS), &groups).into_iter();
    let limits = limits.filter_map(|file| group_limit(&fs::read_to_string(file).ok()?));
    limits.chain(machine_memory_bytes()).min()
}

/// The value of a line like `MemTotal:  16384 kB` in a file of `/proc`.
pub(super) fn bytes_in(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim_end().parse().ok()?;
    kib.checked_mul(1024)
}

/// The files that may hold a memory limit for a process with these `groups` (`/proc/self/cgroup`),
/// in versions 1 and 2. The limits of a group's ancestors apply as well.
fn group_files(root: &Path, groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let (base, file) = if controllers.is_empty() {
            (root.to_owned(), "memory.max")
        } else if controllers.split(',').any(|controller| controller == "memory") {
            (root.join("memory"), "memory.limit_in_bytes")
        } else {
            continue;
        };
        let relative = Path::new(path.trim_start_matches('/'));
        files.extend(relative.ancestors().map(|group| base.join(group).join(file)));
    }
    files
}

/// The limit in such a file; `None` for no limit. Version 1 writes a number near 2^63 then, which
/// is more than any machine has.
fn group_limit(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_parsed() {
        let meminfo = "MemTotal:       16384 kB\nMemFree:  1 kB\n";
        assert_eq!(bytes_in(meminfo, "MemTotal:"), Some(16_384 << 10));
        assert_eq!(bytes_in("MemFree: 1 kB\n", "MemTotal:"), None);
        assert_eq!(group_limit("536870912\n"), Some(512 << 20));
        assert_eq!(group_limit("max\n"), None);
    }

    #[test]
    fn limits_of_ancestor_groups_apply() {
        let root = Path::new("/g");
        let of = |groups| {
            let files = group_files(root, groups).into_iter();
            files.map(|file| file.display().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(
            of("0::/system.slice/isthmus.service\n"),
            [
                "/g/system.slice/isthmus.service/memory.max",
                "/g/system.slice/memory.max",
                "/g/memory.max"
            ]
        );
        assert_eq!(
            of("12:cpu,cpuacct:/a\n4:memory:/docker/1:2\n"),
            [
                "/g/memory/docker/1:2/memory.limit_in_bytes",
                "/g/memory/docker/memory.limit_in_bytes",
                "/g/memory/memory.limit_in_bytes"
            ]
        );
        assert_eq!(of("0::/\n"), ["/g/memory.max"]);
        assert_eq!(of("nonsense\n"), [""; 0]);
    }
}
