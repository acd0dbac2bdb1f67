//! The background task of an encrypted node: it rotates the data key by age, tests the master key,
//! and reports a key file that no longer matches the data.

use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::{Api, KeyProblems};
use isthmus_broker::Broker;
use isthmus_broker::storage::SharedStorage;
use isthmus_broker::storage::encryption::{Keyring, StoredKeys, Wrapping};
use tokio::time::Instant;

use super::{MasterKeys, now_ms};

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The pause after a failed rotation. The current key stays in use, so there is no hurry.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The pause after a failed test of the master key, so that its finding clears soon.
const RETEST_AFTER: Duration = Duration::from_secs(15);

/// Watches the keys of this node.
pub(crate) struct Monitor {
    pub(crate) master: Arc<MasterKeys>,
    pub(crate) storage: SharedStorage,
    pub(crate) broker: Broker,
    pub(crate) api: Arc<Api>,
    /// `None` if data keys are not rotated by age.
    pub(crate) rotate_after: Option<Duration>,
    /// `None` if the master key is tested only on request.
    pub(crate) test_every: Option<Duration>,
}

/// A rotation that failed.
struct Failure {
    error: String,
    retry_at: Instant,
}

impl Monitor {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) -> ! {
        let (mut failure, mut was_missing) = (None, false);
        // The start has just used the key.
        let mut tested_at = Instant::now();
        loop {
            let retest = self.api.has_failing_master_key().then_some(RETEST_AFTER);
            if self.test_every.into_iter().chain(retest).any(|pause| tested_at.elapsed() >= pause) {
                self.api.test_master_key().await;
                tested_at = Instant::now();
            }
            failure = self.rotate_if_due(failure).await;
            let (missing_master_key, unused_master_key) = self.check_key_file().await;
            if let Some(reason) = missing_master_key.as_ref().filter(|_| !was_missing) {
                tracing::error!(%reason, "the master key is missing; the next start would fail");
            }
            was_missing = missing_master_key.is_some();
            let rotation_error = failure.as_ref().map(|failure| failure.error.clone());
            let problems = KeyProblems {
                missing_master_key,
                unused_master_key,
                rotation_error,
                ..KeyProblems::default()
            };
            self.api.set_key_problems(problems);
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    async fn rotate_if_due(&self, earlier: Option<Failure>) -> Option<Failure> {
        let (keys, age_max) = (self.keys(), self.rotate_after?);
        let age = Duration::from_millis(now_ms().saturating_sub(keys.active()?.created_ms));
        // Old keys would pile up if files are still being re-encrypted.
        if age < age_max || !keys.is_settled() {
            return None;
        }
        if earlier.as_ref().is_some_and(|failure| Instant::now() < failure.retry_at) {
            return earlier;
        }
        let error = self.broker.rotate_data_key().await.err()?.to_string();
        if earlier.is_none() {
            tracing::warn!(%error, "cannot rotate the data key; the current one stays in use");
        }
        Some(Failure { error, retry_at: Instant::now() + RETRY_AFTER.min(age_max) })
    }

    /// Why the next start would fail, and the name of a new master key that is not in use yet.
    async fn check_key_file(&self) -> (Option<String>, Option<String>) {
        let wrappings: Vec<Wrapping> =
            self.keys().keys.into_iter().map(|key| key.wrapping).collect();
        let master = Arc::clone(&self.master);
        let check = move || (master.missing_in_file(&wrappings), master.unused_in_file(&wrappings));
        tokio::task::spawn_blocking(check).await.unwrap_or_default()
    }

    fn keys(&self) -> StoredKeys {
        self.storage.keyring().map(Keyring::stored).unwrap_or_default()
    }
}
