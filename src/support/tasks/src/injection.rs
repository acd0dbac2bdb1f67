//! Lets tests make a task of the real binary panic.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::BoxFuture;

/// A task panics when it finds a file with its name here, and removes it.
static DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("ISTHMUS_TEST_PANICS").map(PathBuf::from));

/// Completes when the task is to panic; `None` outside such tests.
pub(crate) fn watch(task: &str) -> Option<BoxFuture<'static, ()>> {
    let file = DIRECTORY.as_ref()?.join(task);
    Some(Box::pin(async move {
        while std::fs::remove_file(&file).is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }))
}
