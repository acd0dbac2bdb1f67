//! How near the disk alarm is, and whether backlogs that nobody reads are its cause.

use super::Turn;

/// Reports of free space are late, but the fastest publishers write less than this meanwhile.
pub(crate) const MARGIN_BYTES_MAX: u64 = 4 << 30;

/// Smaller backlogs are never the cause, however little else is stored.
const CAUSE_BYTES_MIN: u64 = 1 << 20;

/// Backlogs are a cause if they are at least one part in so many of what fills the disk.
const CAUSE_PARTS: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Headroom {
    /// What can still be written before the alarm; `None` if that is unknown.
    bytes: Option<u64>,
    /// See [`crate::Dispatcher::set_disk_load`].
    load_bytes: u64,
    /// The stored messages that are not in page files yet.
    pub(super) unpaged_bytes: u64,
}

impl Headroom {
    fn filled_bytes(&self) -> u64 {
        self.load_bytes.saturating_add(self.unpaged_bytes)
    }

    fn is_short(&self, held_bytes: u64, freed_bytes: u64) -> bool {
        let filled_bytes = self.filled_bytes().saturating_sub(freed_bytes);
        let is_near = |bytes: u64| bytes.saturating_add(freed_bytes) < margin_for(held_bytes);
        held_bytes >= filled_bytes / CAUSE_PARTS && self.bytes.is_some_and(is_near)
    }
}

/// The headroom below which backlogs of this size must stop growing. It grows with them, so that it
/// suits a volume of any size.
pub(crate) fn margin_for(held_bytes: u64) -> u64 {
    if held_bytes < CAUSE_BYTES_MIN { 0 } else { (held_bytes / 2).min(MARGIN_BYTES_MAX) }
}

impl Turn {
    /// See [`crate::Dispatcher::set_disk_headroom`].
    pub(crate) fn set_disk_headroom(&mut self, bytes: Option<u64>) {
        self.headroom.bytes = bytes;
    }

    /// See [`crate::Dispatcher::set_disk_load`].
    pub(crate) fn set_disk_load(&mut self, bytes: u64) {
        self.headroom.load_bytes = bytes;
    }

    /// How many bytes can still be written before the disk alarm blocks publishers; `None` if that
    /// is unknown.
    pub(crate) fn disk_headroom(&self) -> Option<u64> {
        self.headroom.bytes
    }

    /// Whether backlogs that nobody reads, of `held_bytes` together, are about to set off the disk
    /// alarm or have done so, once the disk has reclaimed `freed_bytes` of deleted messages. Never for
    /// less than 1 MiB, or an eighth of what fills the disk.
    pub(crate) fn is_short_of_disk_after(&self, held_bytes: u64, freed_bytes: u64) -> bool {
        self.headroom.is_short(held_bytes, freed_bytes)
    }

    /// About how many bytes all stored messages take, with those that exceed the alarm's limit.
    pub(crate) fn filled_bytes(&self) -> u64 {
        self.headroom.filled_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_short(headroom_mib: u64, load_mib: u64, held_mib: u64) -> bool {
        let (bytes, load_bytes) = (Some(headroom_mib << 20), load_mib << 20);
        Headroom { bytes, load_bytes, unpaged_bytes: 0 }.is_short(held_mib << 20, 0)
    }

    #[test]
    fn the_margin_is_half_of_the_backlogs_up_to_a_limit() {
        assert!(!is_short(50, 100, 100) && is_short(49, 100, 100));
        assert!(!is_short(4096, 90_000, 90_000) && is_short(4095, 90_000, 90_000));
        assert!(!Headroom::default().is_short(u64::MAX, 0), "the headroom is unknown");
    }

    #[test]
    fn small_backlogs_are_not_the_cause() {
        assert!(is_short(0, 800, 100) && !is_short(0, 800, 99));
        assert!(is_short(0, 0, 1) && !is_short(0, 0, 0));
    }
}
