//! How much a session's client has yet to read, and how much more it may be given.
//!
//! A large outbox means fewer turns and writes for a fast client. For a slow one it only takes
//! memory, and there may be many thousands of those. So only a client that has just read a lot gets
//! the whole limit.

use std::time::Duration;

use isthmus_model::Time;

/// The limit for clients that are not fast, in bytes.
pub const SLOW_OUTBOX_BYTES: u64 = 96 << 10;

/// A client is fast if it reads a byte in less than this many nanoseconds: 16 MB a second.
const NANOS_PER_BYTE: u64 = 60;

/// By how much it must be ahead of that rate. The 16 MB of one second are more than the sockets of
/// a client hold that reads nothing.
const LEAD_MIN: Duration = Duration::from_secs(1);

/// No more lead is counted, so a client that slows down is soon taken for slow.
const LEAD_MAX: Duration = Duration::from_secs(2);

/// See the module's documentation. It is packed so that a session keeps its size.
#[derive(Debug, Default)]
#[repr(Rust, packed(4))]
pub(super) struct Outbox {
    /// Bytes handed to the session and not written to its client yet.
    bytes: u32,
    /// When a client that reads a byte in [`NANOS_PER_BYTE`] would have read all that was written.
    read_by: Time,
}

impl Outbox {
    /// How many more bytes it takes, if the limit for fast clients is `max`.
    pub(super) fn room(&self, max: u64, now: Time) -> u64 {
        let is_fast = { self.read_by }.since(now) > LEAD_MIN;
        let limit = if is_fast { max } else { max.min(SLOW_OUTBOX_BYTES) };
        limit.saturating_sub(self.bytes.into())
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes.try_into().unwrap_or(u32::MAX));
    }

    /// `bytes` have been written to the client.
    pub(super) fn written(&mut self, bytes: u64, now: Time) {
        let bytes = self.bytes.min(bytes.try_into().unwrap_or(u32::MAX));
        self.bytes -= bytes;
        let reading = Duration::from_nanos(u64::from(bytes) * NANOS_PER_BYTE);
        self.read_by = (now.max(self.read_by) + reading).min(now + LEAD_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = 512 << 10;

    /// The room after a client has read `bytes` in each millisecond of `times`.
    fn room_after(outbox: &mut Outbox, bytes: u64, times: std::ops::Range<u64>) -> u64 {
        let end = Time::from_millis(times.end);
        for ms in times {
            outbox.add(bytes);
            outbox.written(bytes, Time::from_millis(ms));
        }
        outbox.room(MAX, end)
    }

    #[test]
    fn only_fast_clients_get_the_whole_limit() {
        let mut outbox = Outbox::default();
        assert_eq!(room_after(&mut outbox, 10 << 20, 0..1), SLOW_OUTBOX_BYTES, "sockets fill");
        assert_eq!(room_after(&mut outbox, 15_000, 1..60_000), SLOW_OUTBOX_BYTES);
        assert_eq!(room_after(&mut outbox, 500_000, 60_000..60_050), MAX);
        assert_eq!(room_after(&mut outbox, 500_000, 60_050..90_000), MAX);
        assert_eq!(room_after(&mut outbox, 0, 90_000..91_000), SLOW_OUTBOX_BYTES);
    }

    #[test]
    fn a_small_limit_holds_for_all() {
        let mut outbox = Outbox::default();
        outbox.add(300);
        assert_eq!(outbox.room(1_000, Time(0)), 700);
        outbox.add(1_000);
        assert_eq!(outbox.room(1_000, Time(0)), 0);
    }
}
