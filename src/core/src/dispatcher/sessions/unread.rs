//! Tracks and limits the output that a session's client has not read yet.
//!
//! A large outbox means fewer turns and writes for a fast client. For a slow one it only takes
//! memory, and there may be many thousands of those. It also delays their heartbeats. So the
//! larger limit is for a client that has just read a lot.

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

/// A session's unread output. It is packed to keep sessions small.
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
    pub(crate) fn room(&self, options: &DispatcherOptions, now: Time) -> u64 {
        let limit = match self.is_fast(now) {
            true => options.outbox_bytes_max,
            false => options.slow_outbox_bytes_max,
        };
        limit.saturating_sub(self.bytes.into())
    }

    pub(crate) fn add(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes.try_into().unwrap_or(u32::MAX));
    }

    /// `bytes` have been written to the client.
    pub(crate) fn written(&mut self, bytes: u64, now: Time) {
        let bytes = self.bytes.min(bytes.try_into().unwrap_or(u32::MAX));
        self.bytes -= bytes;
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
        for ms in times {
            unread.add(bytes);
            unread.written(bytes, Time::from_millis(ms));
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
