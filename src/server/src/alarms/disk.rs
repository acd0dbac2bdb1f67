//! Free disk space.

use std::path::Path;

/// Bytes that an ordinary process may still write to the file system of `directory`.
pub(crate) fn disk_free_bytes(directory: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(directory).ok()?;
    stat.f_bavail.checked_mul(stat.f_frsize)
}

/// The size of the file system of `directory`, in bytes.
pub(super) fn disk_size_bytes(directory: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(directory).ok()?;
    stat.f_blocks.checked_mul(stat.f_frsize).filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_existing_directories_have_free_space() {
        assert!(disk_free_bytes(Path::new("/")).is_some());
        assert_eq!(disk_free_bytes(Path::new("/nowhere/at/all")), None);
    }
}
