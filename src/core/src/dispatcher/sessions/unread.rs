//! How much a session's client has yet to read, and how much more it may be given.
//!
//! A large outbox means fewer turns and writes for a fast client. For a slow one it only takes
//! memory, and there may be many thousands of those. It also delays their heartbeats. So the
//! larger limit is for a client that has just read a lot. One that has caught up may exceed its limit
//! by one run of messages, while all clients together have little to read.

use std::time::Duration;

use isthmus_model::Time;

use crate::dispatcher::turn::DispatcherOptions;

/// A client is fast if it reads a byte in less than this many nanoseconds: 16 MB a second.
const NANOS_PER_BYTE: u64 = 60;

/// By how much it must be ahead of that rate. The 16 MB of one second are more than the sockets of
/// a client hold that reads nothing.
const LEAD_MIN: Duration = Duration::from_secs(1);

/// No more lead is counted, so a client that slows down is soon taken for slow.
const LEAD_MAX: Duration = Duration::from_secs(2);

/// The unread bytes of all sessions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AllUnread(u64);

/// See the module's documentation. It is packed so that a session keeps its size.
#[derive(Debug, Default)]
#[repr(Rust, packed(4))]
pub(crate) struct Unread {
    /// Bytes handed to the session and not written to its client yet.
    bytes: u32,
    /// When a client that reads a byte in [`NANOS_PER_BYTE`] would have read all that was written.
    read_by: Time,
}

impl Unread {
    fn is_fast(&self, now: Time) -> bool {
        { self.read_by }.since(now) > LEAD_MIN
    }

    /// How many more bytes it takes.
    pub(crate) fn room(&self, all: AllUnread, options: &DispatcherOptions, now: Time) -> u64 {
        let below = |limit: u64| limit.saturating_sub(self.bytes.into());
        let room = below(options.outbox_bytes_max);
        if self.is_fast(now) {
            return room;
        }
        let slow_room = below(options.slow_outbox_bytes_max);
        // A client with a backlog is served in the turn of its report, which moves `read_by` ahead.
        if slow_room == 0 || now < { self.read_by } {
            return slow_room;
        }
        room.min(options.shared_outbox_bytes_max.saturating_sub(all.0)).max(slow_room)
    }

    pub(crate) fn add(&mut self, all: &mut AllUnread, bytes: u64) {
        let bytes = bytes.try_into().unwrap_or(u32::MAX).min(u32::MAX - self.bytes);
        self.bytes += bytes;
        all.0 += u64::from(bytes);
    }

    /// The session has ended.
    pub(crate) fn end(&self, all: &mut AllUnread) {
        all.0 -= u64::from(self.bytes);
    }

    /// `bytes` have been written to the client.
    pub(crate) fn written(&mut self, all: &mut AllUnread, bytes: u64, now: Time) {
        let bytes = self.bytes.min(bytes.try_into().unwrap_or(u32::MAX));
        self.bytes -= bytes;
        all.0 -= u64::from(bytes);
        let reading = Duration::from_nanos(u64::from(bytes) * NANOS_PER_BYTE);
        self.read_by = (now.max(self.read_by) + reading).min(now + LEAD_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a client is fast after it has read `bytes` in each millisecond of `times`.
    fn is_fast_after(unread: &mut Unread, bytes: u64, times: std::ops::Range<u64>) -> bool {
        let end = Time::from_millis(times.end);
        let all = &mut AllUnread::default();
        for ms in times {
            unread.add(all, bytes);
            unread.written(all, bytes, Time::from_millis(ms));
        }
        unread.is_fast(end)
    }

    #[test]
    fn clients_are_fast_only_while_they_read_a_lot() {
        let mut unread = Unread::default();
        assert!(!is_fast_after(&mut unread, 10 << 20, 0..1), "its sockets fill");
        assert!(!is_fast_after(&mut unread, 15_000, 1..60_000));
        assert!(is_fast_after(&mut unread, 500_000, 60_000..60_050));
        assert!(is_fast_after(&mut unread, 500_000, 60_050..90_000));
        assert!(!is_fast_after(&mut unread, 0, 90_000..91_000));
    }
}
