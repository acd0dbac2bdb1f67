//! The encryption of this node. Its status lists the data directory, so callers share readings.

use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_api::encryption::{EncryptionState, EncryptionSummary, KeyProblems};
use isthmus_broker::storage::Error as StorageError;
use isthmus_broker::storage::encryption::KeyError;
use isthmus_broker::{Broker, EncryptionStatus};
use parking_lot::Mutex;

use super::{EncryptionFailure, EncryptionOperation, EncryptionResponse, EncryptionResult, status};
use crate::api::{Api, ApiError};

/// A reading is reused for `factor` times as long as it took, up to `max`. That bounds the CPU time
/// on a large directory, and keeps the status of a small one current.
#[derive(Clone, Copy)]
struct Reuse {
    factor: u32,
    max: Duration,
}

const FOR_REQUESTS: Reuse = Reuse { factor: 10, max: Duration::from_secs(1) };
const FOR_MONITORING: Reuse = Reuse { factor: 500, max: Duration::from_secs(15) };

/// How long monitoring waits for a reading before it takes the previous one.
const MONITORING_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(crate) struct Local {
    /// When the latest reading ended and how long it took; `None` after a rotation. Locked during a
    /// reading.
    timing: Arc<tokio::sync::Mutex<Option<(Instant, Duration)>>>,
    latest: Arc<Mutex<Option<Arc<EncryptionStatus>>>>,
    key_problems: Mutex<KeyProblems>,
    /// When the latest test of the master key began. Locked during a test.
    tested_at: tokio::sync::Mutex<Option<Instant>>,
    test_failure: Mutex<Option<KeyError>>,
}

impl Local {
    fn latest(&self) -> Option<Arc<EncryptionStatus>> {
        self.latest.lock().clone()
    }

    pub(super) fn key_problems(&self) -> KeyProblems {
        let mut problems = self.key_problems.lock().clone();
        match self.test_failure.lock().clone() {
            Some(KeyError::Refused(reason)) => {
                problems.missing_master_key.get_or_insert(reason);
            }
            Some(KeyError::Unavailable(reason)) => problems.key_service_error = Some(reason),
            None => {}
        }
        problems
    }

    /// Requests that arrive during one test share the next, which limits calls to the key service.
    async fn test_master_key(&self, broker: &Broker) -> Result<(), StorageError> {
        let requested = Instant::now();
        let mut tested_at = self.tested_at.lock().await;
        if tested_at.is_some_and(|at| at > requested) {
            return Ok(());
        }
        let started = Instant::now();
        let failure = match broker.test_master_key().await {
            Err(StorageError::Key(error)) => Some(error),
            other => other.map(|()| None)?,
        };
        *tested_at = Some(started);
        if failure.is_none() {
            self.key_problems.lock().missing_master_key = None;
        }
        let earlier = std::mem::replace(&mut *self.test_failure.lock(), failure.clone());
        match (earlier, failure) {
            (None, Some(error)) => {
                tracing::error!(%error, "the master key failed its test; this node could not restart now");
            }
            (Some(_), None) => tracing::info!("the master key works again"),
            _ => {}
        }
        Ok(())
    }

    async fn read(
        &self,
        broker: &Broker,
        reuse: Reuse,
    ) -> Result<Arc<EncryptionStatus>, StorageError> {
        let mut timing = Arc::clone(&self.timing).lock_owned().await;
        if let Some(((at, took), status)) = timing.zip(self.latest())
            && at.elapsed() < (took * reuse.factor).min(reuse.max)
        {
            return Ok(status);
        }
        let (broker, latest) = (broker.clone(), Arc::clone(&self.latest));
        // In its own task, so that the reading is kept if the caller stops waiting.
        let reading = isthmus_tasks::reported("api-request", async move {
            let started = Instant::now();
            let status = Arc::new(broker.encryption_status().await?);
            *latest.lock() = Some(Arc::clone(&status));
            *timing = Some((Instant::now(), started.elapsed()));
            Ok(status)
        })
        .spawn();
        reading.await.unwrap_or(Err(StorageError::Stopped))
    }
}

impl From<StorageError> for EncryptionFailure {
    fn from(error: StorageError) -> EncryptionFailure {
        match error {
            StorageError::Key(KeyError::Refused(reason)) => EncryptionFailure::Refused(reason),
            StorageError::Key(KeyError::Unavailable(_)) | StorageError::Stopped => {
                EncryptionFailure::Unavailable(error.to_string())
            }
            error => EncryptionFailure::Failed(error.to_string()),
        }
    }
}

impl Api {
    /// Replaces what is known to be wrong with the keys of this node.
    pub fn set_key_problems(&self, problems: KeyProblems) {
        *self.encryption.key_problems.lock() = problems;
    }

    /// Tests the master key of this node, for findings and metrics.
    pub async fn test_master_key(&self) {
        if let Ok(broker) = self.broker() {
            // It fails only while the broker stops.
            self.encryption.test_master_key(broker).await.ok();
        }
    }

    /// Whether the master key of this node has failed its latest test.
    pub fn has_failing_master_key(&self) -> bool {
        self.encryption.test_failure.lock().is_some()
    }

    /// Carries out an operation on this node.
    ///
    /// # Errors
    /// See [`EncryptionFailure`].
    pub async fn encryption_operation(&self, operation: EncryptionOperation) -> EncryptionResult {
        let unavailable = |error: ApiError| EncryptionFailure::Unavailable(error.to_string());
        let (broker, local) = (self.broker().map_err(unavailable)?, &self.encryption);
        let key = match operation {
            EncryptionOperation::Status | EncryptionOperation::Check => {
                let is_tested = operation == EncryptionOperation::Check;
                if is_tested {
                    local.test_master_key(broker).await?;
                }
                let status = local.read(broker, FOR_REQUESTS).await?;
                let shown = status::show(&status, local.key_problems(), is_tested);
                return Ok(EncryptionResponse::Status(Box::new(shown)));
            }
            EncryptionOperation::RotateDataKey => {
                let key = broker.rotate_data_key().await?;
                local.key_problems.lock().rotation_error = None;
                key.to_string()
            }
            EncryptionOperation::RotateMasterKey => broker.rotate_master_key().await?,
        };
        // Both rotations change to the current master key.
        local.key_problems.lock().missing_master_key = None;
        local.key_problems.lock().unused_master_key = None;
        *local.timing.lock().await = None;
        if self.has_failing_master_key() {
            self.test_master_key().await;
        }
        Ok(EncryptionResponse::Key(key))
    }

    /// A recent status for metrics and findings, which must not wait for a slow disk. A plain node
    /// stays plain until it restarts, so its directory is not read again and its sizes are stale.
    pub(crate) async fn recent_encryption(&self) -> Option<Arc<EncryptionStatus>> {
        let local = &self.encryption;
        if local.latest().is_none_or(|status| status::state(&status) != EncryptionState::Plain) {
            let reading = local.read(self.broker().ok()?, FOR_MONITORING);
            if let Ok(Err(error)) = tokio::time::timeout(MONITORING_TIMEOUT, reading).await {
                tracing::debug!(%error, "cannot read the encryption status");
            }
        }
        local.latest()
    }

    /// `None` until the first reading is done.
    pub(crate) async fn encryption_summary(&self) -> Option<EncryptionSummary> {
        let status = self.recent_encryption().await?;
        Some(status::summary(&status, self.encryption.key_problems()))
    }
}
