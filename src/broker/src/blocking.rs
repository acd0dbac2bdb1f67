//! Runs blocking work outside the async runtime.

use isthmus_storage::threads::Threads;

/// Runs `work`, which may block, and waits for it. It runs to completion even if the caller is
/// cancelled. `None` if it panicked or could not start.
///
/// It runs on one of the runtime's blocking threads, or on a simulated thread called `name`.
pub async fn blocking<T: Send + 'static>(
    threads: &Threads,
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if !threads.is_simulated() {
        return tokio::task::spawn_blocking(work).await.ok();
    }
    let (tell, told) = tokio::sync::oneshot::channel();
    // The caller may have stopped waiting.
    threads.spawn(name, move || drop(tell.send(work()))).ok()?;
    told.await.ok()
}
