//! Sizes whose defaults follow the volume of the data directory.
//!
//! The log keeps its segments for reuse. With the defaults for a large disk it would fill a small
//! volume by itself, and the disk alarm would never clear.

use super::ByteSize;
use super::Config;
use super::value::{Setting, Value};

/// A size, or `None` for `"auto"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AutoSize(pub(crate) Option<ByteSize>);

impl Setting for AutoSize {
    fn read(value: &Value) -> Result<Self, String> {
        match value {
            Value::Text(text) | Value::Given(text) if text == "auto" => Ok(Self(None)),
            size => ByteSize::read(size).map(|size| Self(Some(size))),
        }
    }
}

/// The defaults on a large volume.
pub(super) const SEGMENT: ByteSize = ByteSize::mib(64);
pub(super) const CHECKPOINT_AFTER: ByteSize = ByteSize::mib(512);
const LOG_KEPT: ByteSize = ByteSize::mib(256);
const REPLICA_LOG: ByteSize = ByteSize::gib(4);
const DISK_FREE: ByteSize = ByteSize::gib(1);
const RESERVE: ByteSize = ByteSize::mib(256);
const HEADROOM: ByteSize = ByteSize::mib(512);

/// The configured sizes, with `"auto"` resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VolumeSizes {
    /// `storage.segment_bytes`
    pub(crate) segment: ByteSize,
    /// `storage.checkpoint_after_bytes`
    pub(crate) checkpoint_after: ByteSize,
    /// `cluster.log_kept_bytes`
    pub(crate) log_kept: ByteSize,
    /// `cluster.replica_log_bytes`
    pub(crate) replica_log: ByteSize,
    /// `alarms.disk_free`
    pub(crate) disk_free: ByteSize,
    /// `storage.reserve_bytes`
    pub(crate) reserve: ByteSize,
    /// The free space below which the disk counts as full.
    pub(crate) headroom: ByteSize,
}

impl VolumeSizes {
    /// For the volume of the data directory, which must exist. A volume that reports no size counts
    /// as large.
    pub(crate) fn of(config: &Config) -> Self {
        let stat = rustix::fs::statvfs(config.data_dir()).ok();
        let bytes = stat.and_then(|stat| stat.f_blocks.checked_mul(stat.f_frsize));
        Self::on(config, bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX))
    }

    fn on(config: &Config, volume_bytes: u64) -> Self {
        let share = |parts: u64, most: ByteSize| {
            ByteSize::mib(((volume_bytes / parts) >> 20).max(1)).min(most)
        };
        let segment = config.storage.segment_bytes.0.unwrap_or(share(64, SEGMENT));
        let checkpoint_after = share(8, CHECKPOINT_AFTER).max(segment);
        let disk_free = config.alarms.disk_free.0.unwrap_or(share(10, DISK_FREE));
        let reserve = share(16, RESERVE).min(ByteSize(4 * segment.0).max(ByteSize::mib(16)));
        Self {
            segment,
            checkpoint_after: config.storage.checkpoint_after_bytes.0.unwrap_or(checkpoint_after),
            log_kept: config.cluster.log_kept_bytes.0.unwrap_or(share(16, LOG_KEPT)),
            replica_log: config.cluster.replica_log_bytes.0.unwrap_or(share(8, REPLICA_LOG)),
            disk_free,
            reserve: config.storage.reserve_bytes.0.unwrap_or(reserve),
            headroom: share(8, HEADROOM).min(ByteSize(disk_free.0 / 2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mib(config: &Config, volume_bytes: u64) -> [u64; 4] {
        let sizes = VolumeSizes::on(config, volume_bytes);
        [sizes.segment, sizes.checkpoint_after, sizes.log_kept, sizes.disk_free].map(|s| s.0 >> 20)
    }

    #[test]
    fn defaults_follow_the_volume() {
        let config = Config::default();
        assert_eq!(mib(&config, u64::MAX), [64, 512, 256, 1024]);
        assert_eq!(mib(&config, 8 << 30), [64, 512, 256, 819]);
        assert_eq!(mib(&config, 1 << 30), [16, 128, 64, 102]);
        assert_eq!(mib(&config, 1), [1, 1, 1, 1]);
    }

    #[test]
    fn explicit_sizes_ignore_the_volume() {
        let mut config = Config::default();
        config.storage.segment_bytes = AutoSize(Some(ByteSize::mib(200)));
        config.alarms.disk_free = AutoSize(Some(ByteSize::gib(8)));
        assert_eq!(mib(&config, 1 << 30), [200, 200, 64, 8192]);
    }
}
