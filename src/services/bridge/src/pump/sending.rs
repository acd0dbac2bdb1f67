//! Sends one batch, and follows the destination's verdicts on it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::isolation::Attempt;
use super::rate::Outcome;
use super::{Done, Pump, pace, redrive};
use crate::backoff;
use crate::context::Context;
use crate::definition::Unroutable;
use crate::end::{Cause, Destination, Failure, Verdict};
use crate::lanes::Closed;
use crate::link::Transfer;
use crate::message::Message;
use crate::meter::{Part, State};

/// A message's first failures lower the byte rate if they are throttling.
const THROTTLES_COUNTED: u32 = 2;

/// A destination drops a bad message's connection at once. One that fails only after this long has
/// stalled, as on a link that loses large packets.
const STALL: Duration = Duration::from_secs(10);

pub(super) struct Sent {
    began: Instant,
    destination: Box<dyn Destination>,
    batch: Vec<Message>,
    closed: Closed,
    verdicts: Vec<Verdict>,
    result: Result<(), Failure>,
}

/// The messages of a batch that are neither settled nor dead-lettered.
#[derive(Default)]
struct Rest {
    /// To be sent again, and why the first of them was refused.
    again: Vec<Message>,
    refusal: Option<Failure>,
    /// Failed by a function, each with the reason.
    failed: Vec<(Message, String)>,
}

/// The messages of a batch that met a server error or throttling.
#[derive(Default)]
struct Setbacks {
    tags: BTreeSet<u64>,
    /// Whether the destination has accepted other messages beside them, or since they last failed.
    are_partial: bool,
}

impl Sent {
    /// The server error or throttling that `verdict` stands for.
    fn setback<'s>(&'s self, verdict: &'s Verdict) -> Option<&'s Failure> {
        let failure = match (verdict, &self.result) {
            (Verdict::Retry(failure), Ok(())) | (Verdict::InDoubt, Err(failure)) => failure,
            // Otherwise the request has not reached the service, so the lanes make no difference.
            (Verdict::Retry(failure), Err(_)) if failure.state == State::Throttled => failure,
            _ => return None,
        };
        is_retried(failure).then_some(failure)
    }
}

/// Whether `failure` is throttling, or an error that the destination calls its own.
fn is_retried(failure: &Failure) -> bool {
    failure.state == State::Throttled
        || failure.state == State::Retrying && failure.cause == Cause::Outage
}

pub(super) async fn send(
    cx: Arc<Context>,
    mut destination: Box<dyn Destination>,
    mut batch: Vec<Message>,
    closed: Closed,
    transfer: Option<Transfer>,
) -> Done {
    let (began, mut verdicts) = (Instant::now(), vec![Verdict::Unsent; batch.len()]);
    batch.iter_mut().for_each(|message| message.update_ttl(began));
    let mut result = destination.send(&batch, &mut verdicts).await;
    // A function may hang because of a message.
    if let Err(failure) = &mut result
        && (failure.state, failure.cause) == (State::Retrying, Cause::Unknown)
        && cx.definition.destination.function.is_none()
        && began.elapsed() >= STALL
    {
        failure.cause = Cause::Outage;
    }
    if let Some(transfer) = transfer.filter(|_| verdicts.contains(&Verdict::Accepted)) {
        // With what was left unsent, because that was counted against the window too.
        transfer.finish(pace::request_bytes(&batch), Instant::now());
    }
    if cx.definition.destination.counts_batches {
        cx.meter.count_request(began, result.is_ok());
    }
    Done::Sent(Sent { began, destination, batch, closed, verdicts, result })
}

impl Pump<'_> {
    pub(super) fn finish_batch(&mut self, sent: Sent) {
        let (now, may_be_message) = (Instant::now(), self.record_attempt(&sent));
        let setbacks = self.record_setbacks(&sent, now);
        let Sent { destination, batch, closed, mut verdicts, result, .. } = sent;
        redrive::keep_order(self.lanes.order(), &batch, &mut verdicts);
        let count = batch.len();
        let Rest { mut again, refusal, failed } = self.follow_verdicts(batch, verdicts, &result);
        if again.len() < count {
            self.pace.succeed();
        }
        let is_set_back = |message: &mut Message| setbacks.tags.contains(&message.receipt.tag);
        let deferred: Vec<_> = again.extract_if(.., is_set_back).collect();
        // Another refusal in the same batch may concern the whole destination.
        let is_setback = !deferred.is_empty() && refusal.as_ref().is_none_or(is_retried);
        self.lanes.finish(closed, again);
        let has_failed_whole = result.is_err();
        self.defer(deferred, has_failed_whole, now);
        if let Err(failure @ Failure { state: State::Throttled, .. }) = &result {
            self.pace.wait_as_asked(failure, now);
        }
        self.batches -= 1;
        if !failed.is_empty() {
            self.redrive(failed);
        }
        // A shared destination has no connection to lose. After a refusal it reads its secrets again.
        let is_lost = result
            .as_ref()
            .is_err_and(|failure| failure.state == State::Refused || destination.share().is_none());
        self.destination = (!is_lost).then_some(destination);
        match result.err().or(refusal) {
            // Isolation makes its own pauses.
            Some(failure) if may_be_message && self.isolation.is_active() => {
                self.cx.meter.fail(Part::Destination, &failure, Duration::ZERO);
            }
            Some(failure) if may_be_message => {
                let delay = self.cx.definition.reconnect_delay.filter(|_| is_lost);
                self.pause(&failure, delay.or(Some(backoff::FIRST)));
            }
            Some(failure) if is_setback => {
                let shown = self.blocked_lane().unwrap_or_else(|| failure.clone());
                let pause = if setbacks.are_partial || self.retries.are_few() {
                    self.retries.next_in(now)
                } else {
                    self.isolation.clear();
                    self.pace.fail(self.cx.env(), &failure, None)
                };
                self.cx.meter.fail(Part::Destination, &shown, pause);
                // Any message of a request may have failed the rest, so probes have only one.
                let is_server_error = has_failed_whole && failure.state == State::Retrying;
                if is_server_error && self.pace.keeps_failing() {
                    self.pace.batch = 1;
                }
            }
            Some(failure) => self.fail(&failure, is_lost),
            None => self.recover(now),
        }
    }

    /// A batch has passed, so the destination works, except perhaps for a blocked lane.
    fn recover(&mut self, now: Instant) {
        let Some(blocked) = self.blocked_lane() else {
            return self.cx.meter.recover(Part::Destination);
        };
        let shown = self.cx.meter.lock().failures[Part::Destination as usize].clone();
        if shown.is_none_or(|shown| !shown.text.ends_with(&*blocked.text)) {
            self.cx.meter.fail(Part::Destination, &blocked, self.retries.next_in(now));
        }
    }

    /// Counts the server errors and the throttling in a batch, and adapts the byte rate.
    fn record_setbacks(&mut self, sent: &Sent, now: Instant) -> Setbacks {
        let (mut setbacks, mut outcome) = (Setbacks::default(), Outcome::default());
        // A connection fails as a whole, and so does Lambda.
        let function = self.cx.definition.destination.function;
        if sent.destination.share().is_none() || function.is_some_and(|it| it.fails_as_whole) {
            return setbacks;
        }
        let mut are_overtaken = true;
        for (message, verdict) in sent.batch.iter().zip(&sent.verdicts) {
            let (tag, bytes) = (message.receipt.tag, pace::entry_bytes(message));
            if let Some(failure) = sent.setback(verdict) {
                are_overtaken &= self.retries.record(message, failure, now);
                setbacks.tags.insert(tag);
                let is_throttled = failure.state == State::Throttled;
                outcome.was_throttled |= is_throttled;
                if is_throttled && self.retries.failures(tag) <= THROTTLES_COUNTED {
                    outcome.throttled += bytes;
                }
            } else if matches!(verdict, Verdict::Accepted | Verdict::Known) {
                self.retries.accept(tag, now);
                outcome.accepted += bytes;
            } else if matches!(verdict, Verdict::Rejected(_) | Verdict::Failed(_)) {
                self.retries.forget(tag);
            }
        }
        self.pace.finish(outcome, sent.began, now);
        Setbacks { are_partial: are_overtaken || outcome.accepted > 0, ..setbacks }
    }

    /// Tells isolation how a batch went. Returns whether it has a failure that a message may have
    /// caused.
    fn record_attempt(&mut self, sent: &Sent) -> bool {
        let (mut accepted, mut failed) = (Vec::new(), Vec::new());
        for (message, verdict) in sent.batch.iter().zip(&sent.verdicts) {
            let tag = message.receipt.tag;
            match (verdict, &sent.result) {
                (Verdict::Accepted, _) => accepted.push(tag),
                (Verdict::Retry(failure), _) if failure.is_outage() => self.isolation.forget(tag),
                (Verdict::Retry(failure), Ok(())) => failed.push((tag, failure.clone(), true)),
                (Verdict::InDoubt | Verdict::Retry(_), Err(failure)) if !failure.is_outage() => {
                    failed.push((tag, failure.clone(), false));
                }
                (Verdict::Unsent, _) => {}
                _ => self.isolation.forget(tag),
            }
        }
        let (began, len, has_failed) = (sent.began, sent.batch.len(), !failed.is_empty());
        self.isolation.record(Attempt { began, len, accepted, failed }, Instant::now());
        has_failed
    }

    /// Settles or dead-letters what is decided.
    fn follow_verdicts(
        &mut self,
        batch: Vec<Message>,
        verdicts: Vec<Verdict>,
        result: &Result<(), Failure>,
    ) -> Rest {
        let (redrive, is_outage) =
            (self.redrive_policy(), result.as_ref().is_err_and(Failure::is_outage));
        let (mut settled, mut rest) = (Vec::new(), Rest::default());
        let is_local = self.cx.definition.destination.is_local;
        let policy = self.cx.definition.unroutable;
        let skips_recipients = self.cx.definition.skips_recipients;
        let mut stats = self.cx.meter.lock();
        let counts = &mut stats.counts;
        for (mut message, verdict) in batch.into_iter().zip(verdicts) {
            let tag = message.receipt.tag;
            let mut is_done = matches!(verdict, Verdict::Accepted | Verdict::Known);
            if is_done {
                self.source.note_stored(&message, verdict == Verdict::Accepted);
            }
            match verdict {
                Verdict::Accepted => {
                    counts.forwarded += 1;
                    counts.bytes += message.body.len() as u64;
                }
                Verdict::Known => counts.deduplicated += 1,
                Verdict::Unsent => {}
                // A server error uses up none of a function's attempts.
                Verdict::InDoubt if is_outage => {
                    message.redelivered = true;
                    message.mark_possible_duplicate();
                    counts.repeated += 1;
                }
                Verdict::InDoubt | Verdict::Suspect => {
                    message.is_suspect |= verdict == Verdict::Suspect;
                    message.count_attempt();
                    if let Some(redrive) = redrive {
                        redrive.isolate_last_attempt(&mut message);
                    }
                    counts.repeated += 1;
                }
                Verdict::BatchRefused => message.is_suspect = true,
                Verdict::Failed(reason) => {
                    message.count_attempt();
                    counts.failed += 1;
                    rest.failed.push((message, reason));
                    continue;
                }
                Verdict::Rejected(reason) => message.rejection = Some(reason),
                Verdict::Retry(failure) => match (failure.state, policy) {
                    (State::Unroutable, Unroutable::Drop(reason)) => {
                        counts.unroutable += 1;
                        self.source.note_dropped(&message, reason);
                        is_done = true;
                    }
                    (State::Unroutable, Unroutable::DeadLetter) => {
                        message.rejection = Some(failure.text.to_string());
                    }
                    (State::Unroutable | State::Full, _) if skips_recipients => {
                        message.rejection = Some(failure.text.to_string());
                    }
                    (state, _) => {
                        // Another broker may have routed it to other queues beside the full one.
                        if state == State::Full && !is_local && !message.exchange.is_empty() {
                            message.mark_possible_duplicate();
                        }
                        rest.refusal.get_or_insert(failure);
                    }
                },
            }
            match message.rejection {
                None if !is_done => {
                    rest.again.push(message);
                    continue;
                }
                None => settled.push(message.receipt),
                Some(_) => self.rejected.push(message),
            }
            self.isolation.forget(tag);
        }
        drop(stats);
        self.settle(&settled);
        rest
    }
}
