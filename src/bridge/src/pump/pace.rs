//! How fast batches are sent, and how large they are.

use std::time::Duration;

use isthmus_broker::Environment;
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::definition::{Definition, Output};
use crate::end::Failure;
use crate::meter::State;

/// AWS's limit for a batch.
const AWS_BATCH_MAX: usize = 10;

/// Requests to AWS that may be under way.
const AWS_REQUESTS_MAX: usize = 64;

/// Messages in a batch to a broker.
const BROKER_BATCH_MAX: usize = 2_000;

/// See the module's documentation.
pub(super) struct Pace {
    is_aws: bool,
    backoff: Backoff,
    /// Nothing is sent before this time.
    pub(super) resume_at: Instant,
    /// Messages in the next batch.
    pub(super) batch: usize,
    requests: usize,
    was_throttled: bool,
}

impl Pace {
    pub(super) fn new(definition: &Definition) -> Pace {
        let is_aws = matches!(definition.output, Output::Aws(..));
        Pace {
            is_aws,
            backoff: Backoff::default(),
            resume_at: Instant::now(),
            batch: if is_aws { AWS_BATCH_MAX } else { BROKER_BATCH_MAX },
            requests: AWS_REQUESTS_MAX,
            was_throttled: false,
        }
    }

    /// Batches that may be under way. A destination that keeps failing is probed with one.
    pub(super) fn requests(&self) -> usize {
        if self.is_aws && !self.keeps_failing() { self.requests } else { 1 }
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.backoff.failures >= 2
    }

    /// The destination has taken messages, or has been idle and well.
    pub(super) fn succeed(&mut self) {
        self.backoff.failures = 0;
        if !self.is_aws {
            self.batch = (self.batch * 2).min(BROKER_BATCH_MAX);
        }
    }

    /// Slows down after a failure, and returns the pause.
    pub(super) fn fail(
        &mut self,
        env: &Environment,
        failure: &Failure,
        first: Option<Duration>,
    ) -> Duration {
        let now = Instant::now();
        // Requests that were under way together fail together, and count as one failure.
        if now >= self.resume_at {
            self.resume_at = now + self.backoff.pause(env, failure, first);
            if failure.state == State::Throttled {
                (self.requests, self.was_throttled) = (self.requests.div_ceil(2), true);
            }
        }
        // A full queue is probed with one message, not with the whole window.
        if !self.is_aws {
            self.batch = 1;
        }
        self.resume_at - now
    }

    /// A second has passed.
    pub(super) fn tick(&mut self) {
        if !std::mem::take(&mut self.was_throttled) {
            self.requests = (self.requests + 1).min(AWS_REQUESTS_MAX);
        }
    }
}
