//! openraft's settings.

use openraft::{Config, SnapshotPolicy};

/// The largest number of entries in one message to a follower. Messages are limited by size, see
/// [`super::RaftLogOptions::message_bytes`]; with openraft's default, small entries would reach its
/// limit first.
const MESSAGE_ENTRIES_MAX: u64 = 4096;

/// The settings that durability depends on, with openraft's defaults for the others.
///
/// The caller may change only the timeouts.
#[must_use]
pub fn settings() -> Config {
    Config {
        cluster_name: "isthmus".to_owned(),
        // A restarted leader would campaign at once, without a pre-vote, and depose its successor.
        enable_leader_restore: Some(false),
        // A node that returns from a partition must not depose a working leader.
        enable_pre_vote: Some(true),
        // A follower whose disk lost acknowledged entries gets them again. Until then it votes for
        // nobody who lacks them (`peer::prior_acks`).
        allow_log_reversion: Some(true),
        max_payload_entries: MESSAGE_ENTRIES_MAX,
        // The broker triggers checkpoints by the size of the log, not by the number of entries.
        snapshot_policy: SnapshotPolicy::Never,
        // openraft must not purge by itself: how much log is kept for lagging followers depends on
        // its size too, and the broker decides it after each checkpoint.
        max_in_snapshot_log_to_keep: u64::MAX,
        // A snapshot may be as large as the backlog. Its transfer is aborted for lack of progress,
        // not after a fixed time.
        install_snapshot_timeout: 60_000,
        ..Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::settings;

    #[test]
    fn openraft_accepts_the_settings() {
        settings().validate().expect("the settings are consistent");
    }
}
