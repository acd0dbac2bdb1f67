//! Fails the node if one of the broker's permanent tasks ends while it runs.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_storage::Error as StorageError;
use isthmus_tasks::Task;
use tokio::sync::watch;

use crate::broker::OnFailure;

/// A task that ends because the node fails or stops may do so before that is known.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Watchdog {
    /// Weak, because it keeps the data directory locked.
    pub(crate) on_failure: Weak<OnFailure>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl Watchdog {
    /// As [`isthmus_tasks::critical`], for work that must last until the broker stops.
    pub(crate) fn critical(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        let watchdog = self.clone();
        isthmus_tasks::critical(name, async move {
            work.await;
            watchdog.ended(name).await;
        })
    }

    async fn ended(mut self, name: &str) {
        if tokio::time::timeout(GRACE, self.stop.wait_for(|stop| *stop)).await.is_err()
            && let Some(on_failure) = self.on_failure.upgrade()
        {
            on_failure.call(StorageError::Io {
                action: "continue",
                file: "the log".to_owned(),
                offset: None,
                source: Arc::new(io::Error::other(format!("the task '{name}' has ended"))),
            });
        }
    }
}
