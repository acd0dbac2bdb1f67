//! Failed attempts, and the pauses between them.

use std::sync::Arc;
use std::time::Duration;

use isthmus_backoff::backoff;
use tokio::time::{Instant, sleep};

use crate::error_records::Reason;
use crate::plan::now_ms;

const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Short, so that delivery resumes soon after an outage.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(15);

/// How much of a server's error message is kept.
const QUOTE_CHARS_MAX: usize = 400;

/// Why an attempt failed.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    /// The `errorCode` of error records.
    pub(crate) code: &'static str,
    pub(crate) message: String,
    /// Whether another attempt is useless.
    pub(crate) is_final: bool,
}

impl Problem {
    pub(crate) fn new(code: &'static str, message: impl std::fmt::Display) -> Problem {
        Problem { code, message: message.to_string(), is_final: false }
    }

    pub(crate) fn final_if(self, is_final: bool) -> Problem {
        Problem { is_final: self.is_final || is_final, ..self }
    }

    pub(crate) fn into_reason(self, error_type: &'static str, attempts: u32) -> Arc<Reason> {
        let Problem { code, message, .. } = self;
        Arc::new(Reason { error_type, code, message, attempts, ended_ms: Some(now_ms()) })
    }
}

/// A server's text for an error message: after a colon, short, on one line and without `secret`.
pub(crate) fn quote(text: &str, secret: &str) -> String {
    let text = if secret.is_empty() { text.to_owned() } else { text.replace(secret, "****") };
    let line = text.chars().take(QUOTE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c });
    if text.is_empty() { text } else { ": ".chars().chain(line).collect() }
}

/// The retry time is shared by the requests of a plan, so that a dead destination holds a plan up
/// only once. A success starts it again.
pub(crate) struct Retries<'a> {
    on_failure: &'a (dyn Fn(&str) + Sync),
    /// `None` for no limit.
    duration: Option<Duration>,
    pause_max: Duration,
    /// The retry time that earlier deliveries of the plan have used. A success does not clear it,
    /// because each repeat begins with the requests that have succeeded before.
    used: Duration,
    failing_since: Option<Instant>,
    /// The failed attempts of the current request.
    attempts: u32,
    /// The failed attempts that were not repeated, and therefore not reported.
    pub(crate) final_failures: u64,
}

impl<'a> Retries<'a> {
    pub(crate) fn new(
        on_failure: &'a (dyn Fn(&str) + Sync),
        duration: Option<Duration>,
        used: Duration,
        pause_max: Duration,
    ) -> Retries<'a> {
        Retries {
            on_failure,
            duration,
            pause_max,
            used,
            failing_since: None,
            attempts: 0,
            final_failures: 0,
        }
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    pub(crate) fn succeeded(&mut self) {
        (self.failing_since, self.attempts) = (None, 0);
    }

    /// Reports a failed attempt, and waits until the next is due.
    ///
    /// # Errors
    /// The reason for error records of `error_type`, if there is no next attempt.
    pub(crate) async fn failed(
        &mut self,
        error_type: &'static str,
        problem: Problem,
    ) -> Result<(), Arc<Reason>> {
        let used = self.used + self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let left = self.duration.map_or(Duration::MAX, |duration| duration.saturating_sub(used));
        if problem.is_final || left.is_zero() {
            // It is not reported: the caller may cancel at each report, and would never get past it.
            self.final_failures += 1;
            return Err(problem.into_reason(error_type, std::mem::take(&mut self.attempts) + 1));
        }
        self.pause(&problem.message, left).await;
        Ok(())
    }

    /// Reports a failed attempt that is repeated in any case, and waits at most for `limit`.
    pub(crate) async fn pause(&mut self, message: &str, limit: Duration) {
        (self.on_failure)(message);
        let pause = backoff(FIRST_PAUSE, self.attempts, self.pause_max);
        self.attempts = self.attempts.saturating_add(1);
        sleep(pause.min(limit)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds and the attempts until it gives up.
    async fn until_given_up(retries: &mut Retries<'_>) -> (u64, u32) {
        let start = Instant::now();
        loop {
            if let Err(reason) = retries.failed("", Problem::new("", "down")).await {
                return (start.elapsed().as_secs(), reason.attempts);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_the_retry_time_until_one_succeeds() {
        let (duration, used) = (Duration::from_secs(60), Duration::from_secs(20));
        let mut retries = Retries::new(&|_| (), Some(duration), used, PAUSE_MAX);
        // The pauses are 1, 2, 4, 8, 15 and the remaining 10 seconds.
        assert_eq!(until_given_up(&mut retries).await, (40, 7));
        assert_eq!(until_given_up(&mut retries).await, (0, 1));
        retries.succeeded();
        assert_eq!(until_given_up(&mut retries).await, (40, 7));
    }

    #[test]
    fn a_quote_is_one_line_without_the_secret() {
        assert_eq!(quote("bad key s3cret\nnext", "s3cret"), ": bad key **** next");
    }
}
