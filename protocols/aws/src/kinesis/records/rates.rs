//! AWS's rate limits of a shard, as token buckets that hold one second's worth.

use std::time::Duration;

use tokio::time::Instant;

const MIB: f64 = (1 << 20) as f64;
const READ_BYTES_PER_SECOND: f64 = 2.0 * MIB;

struct Bucket {
    per_second: f64,
    /// Negative after something that is larger than the bucket.
    tokens: f64,
}

impl Bucket {
    fn full(per_second: f64) -> Bucket {
        Bucket { per_second, tokens: per_second }
    }

    /// A full bucket admits anything, or a record of 10 MiB would never pass.
    fn has(&self, cost: f64) -> bool {
        self.tokens >= cost.min(self.per_second)
    }
}

/// What is left of one shard's limits.
pub(super) struct Rates {
    written_records: Bucket,
    written_bytes: Bucket,
    reads: Bucket,
    read_bytes: Bucket,
    refilled_at: Instant,
}

impl Rates {
    pub(super) fn new(now: Instant) -> Rates {
        Rates {
            written_records: Bucket::full(1000.0),
            written_bytes: Bucket::full(MIB),
            reads: Bucket::full(5.0),
            read_bytes: Bucket::full(READ_BYTES_PER_SECOND),
            refilled_at: now,
        }
    }

    fn refill(&mut self, now: Instant) {
        let Rates { written_records, written_bytes, reads, read_bytes, refilled_at } = self;
        let seconds = now.duration_since(*refilled_at).as_secs_f64();
        *refilled_at = now.max(*refilled_at);
        for Bucket { per_second, tokens } in [written_records, written_bytes, reads, read_bytes] {
            *tokens = per_second.min(*tokens + seconds * *per_second);
        }
    }

    /// Whether a record may be written now. If so, it is counted.
    pub(super) fn admit_record(&mut self, bytes: usize, now: Instant) -> bool {
        self.refill(now);
        let is_admitted = self.written_records.has(1.0) && self.written_bytes.has(bytes as f64);
        if is_admitted {
            self.written_records.tokens -= 1.0;
            self.written_bytes.tokens -= bytes as f64;
        }
        is_admitted
    }

    /// Whether `GetRecords` may be called now. If so, the call is counted.
    pub(super) fn admit_read(&mut self, now: Instant) -> bool {
        self.refill(now);
        let is_admitted = self.reads.has(1.0) && self.read_bytes.has(1.0);
        if is_admitted {
            self.reads.tokens -= 1.0;
        }
        is_admitted
    }

    /// Counts what an admitted call has returned.
    pub(super) fn charge_read(&mut self, bytes: usize) {
        self.read_bytes.tokens -= bytes as f64;
    }
}

/// How long a subscription pauses after `bytes`: each consumer has a read limit of its own.
pub(super) fn pause_after(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / READ_BYTES_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_shard_takes_1000_records_and_one_mib_per_second() {
        let start = Instant::now();
        let mut rates = Rates::new(start);
        let mut admitted = |bytes, at| (0..2000).filter(|_| rates.admit_record(bytes, at)).count();
        assert_eq!(admitted(10, start), 1000);
        assert_eq!(admitted(10, start + SECOND / 2), 500);
        assert_eq!(admitted(4096, start + 60 * SECOND), 256, "idle time is not saved up");
        assert_eq!(admitted(10 << 20, start + 61 * SECOND), 1);
        assert_eq!(admitted(1, start + 69 * SECOND), 0);
        assert_eq!(admitted(1, start + 71 * SECOND), 1000);
    }

    #[test]
    fn a_shard_serves_five_calls_and_two_mib_per_second() {
        let start = Instant::now();
        let mut rates = Rates::new(start);
        assert_eq!((0..9).filter(|_| rates.admit_read(start)).count(), 5);
        assert!(rates.admit_read(start + SECOND));
        rates.charge_read(10 << 20);
        assert!(!rates.admit_read(start + 4 * SECOND));
        assert!(rates.admit_read(start + 6 * SECOND));
    }
}
