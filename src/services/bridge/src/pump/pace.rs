//! How fast batches are sent, and how large they are.

use std::time::Duration;

use isthmus_broker::Environment;
use tokio::time::Instant;

use super::rate::{Outcome, Rate};
use crate::backoff::Backoff;
use crate::context::Context;
use crate::end::Failure;
use crate::link::{Link, Transfer};
use crate::message::Message;
use crate::meter::State;
use crate::wire::{buffered_transfer, longest_transfer};

/// Roughly what a request to AWS, and each of its entries, adds to the messages.
const REQUEST_BYTES: usize = 700;
const ENTRY_BYTES: usize = 200;

pub(super) struct Pace {
    shrinks_batches: bool,
    link: Option<Link>,
    /// Only with a link: a function is throttled by its concurrency, not by bytes.
    rate: Rate,
    /// How long a function may run.
    function_timeout: Duration,
    /// What a slow link to a broker may add to the wait for the next confirmation.
    transfer: Duration,
    backoff: Backoff,
    /// Nothing is sent before this time.
    pub(super) resume_at: Instant,
    /// Messages in the next batch.
    pub(super) batch: usize,
    batch_max: usize,
    requests: usize,
    requests_max: usize,
    was_throttled: bool,
}

/// Roughly the size of a request with these messages.
pub(super) fn request_bytes(batch: &[Message]) -> usize {
    REQUEST_BYTES + batch.iter().map(entry_bytes).sum::<usize>()
}

pub(super) fn entry_bytes(message: &Message) -> usize {
    ENTRY_BYTES + message.bytes()
}

impl Pace {
    pub(super) fn new(cx: &Context) -> Pace {
        let destination = &cx.definition.destination;
        let (mut batch, requests) = (destination.batch_max, destination.requests_max);
        if destination.batches_follow_prefetch {
            batch = batch.max(cx.definition.prefetch.into());
        }
        Pace {
            shrinks_batches: destination.shrinks_batches,
            link: destination.uses_uplink.then(|| cx.uplink.clone()),
            rate: Rate::default(),
            function_timeout: destination.function.map_or(Duration::ZERO, |limits| limits.timeout),
            transfer: Duration::ZERO,
            backoff: Backoff::default(),
            resume_at: Instant::now(),
            batch,
            batch_max: batch,
            requests,
            requests_max: requests,
            was_throttled: false,
        }
    }

    /// Whether another batch may join those in flight. A destination that keeps failing is probed
    /// with one.
    pub(super) fn has_room(&self, batches: usize) -> bool {
        batches < if self.keeps_failing() { 1 } else { self.requests }
            && self.link.as_ref().is_none_or(Link::has_room)
    }

    /// When the byte rate allows the next batch; `None` if it does now.
    pub(super) fn next_batch_at(&self, now: Instant) -> Option<Instant> {
        self.rate.next_batch_at().filter(|at| now < *at)
    }

    /// At most half of the window, so that the link is busy while one request waits for its response.
    pub(super) fn batch_bytes_max(&self) -> usize {
        let half_window = self.link.as_ref().map_or(usize::MAX, |link| link.window() / 2);
        half_window.min(self.rate.batch_bytes_max())
    }

    /// Counts a batch against the window and the byte rate.
    pub(super) fn start(&mut self, batch: &[Message]) -> Option<Transfer> {
        self.transfer = longest_transfer(batch);
        let (link, bytes, now) = (self.link.as_ref()?, request_bytes(batch), Instant::now());
        self.rate.start(bytes - REQUEST_BYTES, now);
        Some(link.start(bytes, now))
    }

    /// Adapts the byte rate to the response to a batch.
    pub(super) fn finish(&mut self, outcome: Outcome, began: Instant, now: Instant) {
        if self.link.is_some() {
            self.rate.finish(outcome, began, now);
        }
    }

    /// How much longer than usual the batches in flight may take.
    pub(super) fn allowance(&self, held_bytes: usize) -> Duration {
        match &self.link {
            Some(link) => link.allowance(0),
            None if self.function_timeout.is_zero() => self.transfer,
            // A function responds only to a whole batch, and its invocations share the link.
            None => self.function_timeout + buffered_transfer(held_bytes),
        }
    }

    /// The most messages that can be in flight at present.
    pub(super) fn capacity(&self) -> usize {
        self.batch_max * self.requests
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.backoff.failures >= 2
    }

    /// The destination has taken messages, or has been idle and well.
    pub(super) fn succeed(&mut self) {
        self.backoff.failures = 0;
        self.batch = (self.batch * 2).min(self.batch_max);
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
        self.wait_as_asked(failure, now);
        // A full queue is probed with one message, not with the whole window.
        if self.shrinks_batches {
            self.batch = 1;
        }
        self.resume_at - now
    }

    /// Sends nothing for as long as the destination has asked.
    pub(super) fn wait_as_asked(&mut self, failure: &Failure, now: Instant) {
        if let Some(pause) = failure.retry_after {
            self.resume_at = self.resume_at.max(now + pause);
        }
    }

    /// A second has passed.
    pub(super) fn tick(&mut self) {
        if !std::mem::take(&mut self.was_throttled) {
            self.requests = (self.requests + 1).min(self.requests_max);
        }
    }
}
