//! Retries a send while the broker takes no messages.

use std::time::Duration;

use isthmus_model::CommandError;
use tokio::time::Instant;

/// How long a sender is held before it gets a throttling error.
const RETRY_FOR: Duration = Duration::from_secs(1);

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Repeats `attempt` while a limit refuses it, for at most [`RETRY_FOR`].
pub(crate) async fn retry_while_throttled<T, F: Future<Output = Result<T, CommandError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, CommandError> {
    let until = Instant::now() + RETRY_FOR;
    loop {
        match attempt().await {
            Err(CommandError::Limit(_)) if Instant::now() < until => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
    }
}
