//! The node's resource alarms and backpressure, shared with all connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use isthmus_contract::Shortage;
use isthmus_core::MemoryLevel;
use tokio::sync::Notify;

use crate::mailbox::Mailbox;
use crate::registry::Registry;

const MEMORY: u8 = 1;
const DISK: u8 = 2;
const PAGING: u8 = 4;
const DISK_FULL: u8 = 8;
const PEER_DISKS: u8 = 16;
const INBOX: u8 = 32;
const LOW_MEMORY: u8 = 64;

/// The shortage of now; connections are woken when it changes. A connection looks each time it is
/// polled, for the price of one load.
#[derive(Debug)]
pub(crate) struct Pressure {
    shortage: AtomicU8,
    /// The limit of uncommitted bytes; 0 for none.
    window: AtomicU64,
    /// The cluster's disk space for log entries; `u64::MAX` if there is plenty.
    log_space: AtomicU64,
    /// The part of it that dead letters, due messages and transfers may use, also on a single node.
    move_space: AtomicU64,
    /// What can be written before a disk alarm blocks publishers; `u64::MAX` if that is unknown.
    disk_headroom: AtomicU64,
    /// See [`isthmus_core::Dispatcher::set_disk_load`].
    disk_load: AtomicU64,
    registry: Arc<Registry>,
    /// Wakes the checkpointer.
    pub(crate) paging_is_due: Notify,
}

impl Pressure {
    /// None yet, for the connections in `registry`.
    pub(crate) fn new(registry: Arc<Registry>) -> Pressure {
        Pressure {
            shortage: AtomicU8::new(0),
            window: AtomicU64::new(0),
            log_space: AtomicU64::new(u64::MAX),
            move_space: AtomicU64::new(u64::MAX),
            disk_headroom: AtomicU64::new(u64::MAX),
            disk_load: AtomicU64::new(0),
            registry,
            paging_is_due: Notify::new(),
        }
    }

    /// What the node is short of.
    pub(crate) fn shortage(&self) -> Shortage {
        let bits = self.shortage.load(Ordering::Acquire);
        let disk = bits & (DISK | DISK_FULL | PEER_DISKS) != 0;
        let paging = bits & (PAGING | INBOX) != 0;
        Shortage { memory: bits & MEMORY != 0, disk, paging, quota: false }
    }

    /// The same for one session, which the engine may hold by itself.
    pub(crate) fn shortage_for(&self, mailbox: &Mailbox) -> Shortage {
        let shortage = self.shortage();
        Shortage {
            paging: shortage.paging || mailbox.is_held(),
            memory: shortage.memory || mailbox.is_blocked(),
            quota: mailbox.is_at_quota(),
            ..shortage
        }
    }

    /// Whether the memory alarm is near.
    pub(crate) fn is_memory_low(&self) -> bool {
        self.shortage.load(Ordering::Acquire) & LOW_MEMORY != 0
    }

    pub(crate) fn memory_level(&self) -> MemoryLevel {
        match self.shortage.load(Ordering::Acquire) {
            bits if bits & MEMORY != 0 => MemoryLevel::Alarm,
            bits if bits & LOW_MEMORY != 0 => MemoryLevel::Low,
            _ => MemoryLevel::Normal,
        }
    }

    /// Returns whether that has changed.
    pub(crate) fn set_memory_low(&self, is_low: bool) -> bool {
        self.store(LOW_MEMORY, u8::from(is_low) * LOW_MEMORY)
    }

    /// Whether this node's own disk is short of space.
    pub(crate) fn has_disk_alarm(&self) -> bool {
        self.shortage.load(Ordering::Acquire) & (DISK | DISK_FULL) != 0
    }

    /// How many bytes may be uncommitted before publishers are held.
    pub(crate) fn window(&self) -> Option<u64> {
        Some(self.window.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// How much a connection may read at once without overrunning the window.
    pub(crate) fn read_bytes_max(&self) -> usize {
        self.window().map_or(usize::MAX, |window| (window / 8).max(16 << 10) as usize)
    }

    /// Holds publishers while too many bytes wait for a turn. The engine checks the window only in
    /// turns, and its thread can be preempted. Returns whether [`Pressure::wake`] must follow.
    pub(crate) fn set_inbox_bytes(&self, bytes: usize) -> bool {
        let is_full = self.window().is_some_and(|window| bytes as u64 > window / 2);
        self.store(INBOX, u8::from(is_full) * INBOX)
    }

    pub(crate) fn set_window(&self, bytes: Option<u64>) {
        self.window.store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn log_space(&self) -> Option<u64> {
        Some(self.log_space.load(Ordering::Relaxed)).filter(|bytes| *bytes < u64::MAX)
    }

    pub(crate) fn set_log_space(&self, bytes: Option<u64>) {
        self.log_space.store(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn move_space(&self) -> Option<u64> {
        Some(self.move_space.load(Ordering::Relaxed)).filter(|bytes| *bytes < u64::MAX)
    }

    pub(crate) fn set_move_space(&self, bytes: Option<u64>) {
        self.move_space.store(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn disk_headroom(&self) -> Option<u64> {
        Some(self.disk_headroom.load(Ordering::Relaxed)).filter(|bytes| *bytes < u64::MAX)
    }

    pub(crate) fn disk_load(&self) -> u64 {
        self.disk_load.load(Ordering::Relaxed)
    }

    /// Sets the headroom, which is negative beyond the alarm's limit, and the size of the page files.
    pub(crate) fn set_disk_headroom(&self, bytes: Option<i64>, paged_bytes: u64) {
        let excess = bytes.map_or(0, |bytes| bytes.min(0).unsigned_abs());
        self.disk_load.store(paged_bytes.saturating_add(excess), Ordering::Relaxed);
        let left = bytes.map_or(u64::MAX, |bytes| bytes.max(0).unsigned_abs());
        self.disk_headroom.store(left, Ordering::Relaxed);
    }

    /// Sets whether this node's disk is full, and whether other nodes' disks block publishers.
    pub(crate) fn set_disks(&self, is_full: bool, peers_block: bool) {
        let bits = u8::from(is_full) * DISK_FULL + u8::from(peers_block) * PEER_DISKS;
        self.change(DISK_FULL | PEER_DISKS, bits);
    }

    /// Says what lasting shortages there are from now on, and wakes every connection if that is
    /// news.
    pub(crate) fn set(&self, shortage: Shortage) {
        let bits = u8::from(shortage.memory) * MEMORY + u8::from(shortage.disk) * DISK;
        self.change(MEMORY | DISK, bits);
    }

    /// Says whether messages come in faster than they go to pages, and wakes every connection if
    /// that is news.
    pub(crate) fn set_paging(&self, is_behind: bool) {
        self.change(PAGING, u8::from(is_behind) * PAGING);
    }

    fn change(&self, mask: u8, bits: u8) {
        if self.store(mask, bits) {
            self.wake();
        }
    }

    /// Sets only the bits in `mask`, and returns whether they changed.
    fn store(&self, mask: u8, bits: u8) -> bool {
        let changed = |old| (old & mask != bits).then_some(old & !mask | bits);
        self.shortage.try_update(Ordering::AcqRel, Ordering::Acquire, changed).is_ok()
    }

    /// Tells all connections of a change. Clients within the process may submit input meanwhile.
    pub(crate) fn wake(&self) {
        self.registry.wake_all();
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use isthmus_model::SessionId;

    use super::*;
    use crate::peer::Peer;

    #[test]
    fn latest_shortage_counts() {
        let pressure = Pressure::new(Arc::default());
        assert_eq!(pressure.shortage(), Shortage::NONE);
        for (memory, disk) in [(true, false), (true, true), (false, true), (false, false)] {
            pressure.set(Shortage { memory, disk, ..Shortage::NONE });
            assert_eq!(pressure.shortage(), Shortage { memory, disk, ..Shortage::NONE });
        }
    }

    #[test]
    fn paging_backlog_is_a_separate_shortage() {
        let pressure = Pressure::new(Arc::default());
        pressure.set_paging(true);
        pressure.set(Shortage { disk: true, ..Shortage::NONE });
        assert_eq!(pressure.shortage(), Shortage { disk: true, paging: true, ..Shortage::NONE });
        pressure.set_paging(false);
        assert_eq!(pressure.shortage(), Shortage { disk: true, ..Shortage::NONE });
    }

    #[test]
    fn the_inbox_holds_publishers_only_under_a_window() {
        let pressure = Pressure::new(Arc::default());
        for (window, bytes, holds) in
            [(None, 600, false), (Some(1000), 600, true), (Some(1000), 0, false)]
        {
            pressure.set_window(window);
            pressure.set_inbox_bytes(bytes);
            assert_eq!(pressure.shortage().paging, holds);
        }
    }

    #[test]
    fn only_changes_of_shortage_wake_connections() {
        let pressure = Pressure::new(Arc::default());
        let connect = |id| {
            let peer = Peer::plain(([127, 0, 0, 1], 1).into());
            pressure.registry.add(SessionId(id), peer, "test", SystemTime::UNIX_EPOCH)
        };
        let (stays, leaves) = (connect(1), connect(2));
        let (count, waker) = counting_waker();
        stays.connection.mailbox.register(&waker);
        leaves.connection.mailbox.register(&waker);
        drop(leaves);
        pressure.set(Shortage::NONE);
        assert_eq!(count.count(), 0);
        pressure.set(Shortage { memory: true, ..Shortage::NONE });
        assert_eq!(count.count(), 1);
    }

    #[derive(Default)]
    struct Count(AtomicU8);

    impl Count {
        fn count(&self) -> u8 {
            self.0.load(Ordering::Relaxed)
        }
    }

    impl std::task::Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn counting_waker() -> (Arc<Count>, std::task::Waker) {
        let count = Arc::new(Count::default());
        (Arc::clone(&count), count.into())
    }
}
