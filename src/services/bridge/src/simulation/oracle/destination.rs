//! What the pump sends, and what the destination stores and answers.

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_test_simulation::virtual_time;

use super::{Oracle, Rule, numbers};
use crate::definition::Order;
use crate::end::Verdict;
use crate::expiry::TOLERANCE;
use crate::message::{Message, POSSIBLE_DUPLICATE};
use crate::simulation::destination::Reply;
use crate::simulation::scenario::SourceKind;
use crate::simulation::world::{Number, number_of};

impl Oracle {
    pub(crate) fn sent(&mut self, batch: &[Message]) {
        let numbers = numbers(batch);
        self.log(format_args!("sent {numbers:?}"));
        self.uploaded_bytes += batch.iter().map(|message| message.body.len()).sum::<usize>();
        let lanes: BTreeSet<u64> = numbers.iter().map(|number| self.lane(*number)).collect();
        let is_alone = self.requests.values().all(|other| other.is_disjoint(&lanes));
        let is_allowed = match self.scenario.promised_order() {
            Order::None => true,
            Order::Batch => is_alone,
            Order::Strict => is_alone && lanes.len() == batch.len(),
        };
        self.require(is_allowed, Rule::Order, format_args!("{numbers:?} share a group in flight"));
        if self.scenario.processes() {
            let function = self.scenario.function;
            let fits = batch.len() <= function.batch_size
                && self.requests.len() < function.concurrency
                && (lanes.len() == 1 || !function.gets_kinesis_events);
            self.require(
                fits,
                Rule::Limits,
                format_args!("the invocation {numbers:?} is too much"),
            );
        }
        self.requests.insert(numbers[0], lanes);
        batch.iter().for_each(|message| self.check_ttl(message));
    }

    fn check_ttl(&mut self, message: &Message) {
        let (number, now) = (number_of(&message.body), virtual_time());
        let Some(deadline) = self.messages[number].deadline() else { return };
        // A message that is delivered at its deadline still gets a moment.
        let is_late = now >= deadline + TOLERANCE;
        self.require(!is_late, Rule::Expiry, format_args!("{number} was sent after it expired"));
        let ttl = message.properties.expiry_ms.map(Duration::from_millis);
        let is_rest = ttl.is_some_and(|ttl| (now + ttl).abs_diff(deadline) <= TOLERANCE);
        self.require(is_rest, Rule::Expiry, format_args!("{number} was sent with the TTL {ttl:?}"));
    }

    /// For each entry, whether it follows one of its lane that the function has failed. Then its
    /// success does not count.
    fn follows_failure(&self, batch: &[Message], verdicts: &[Verdict]) -> Vec<bool> {
        let (is_ordered, mut failed) = (self.scenario.promised_order() != Order::None, Vec::new());
        let follows = |(number, verdict): (Number, &Verdict)| {
            let follows = is_ordered && failed.contains(&self.lane(number));
            failed.extend(matches!(verdict, Verdict::Failed(_)).then(|| self.lane(number)));
            follows
        };
        numbers(batch).into_iter().zip(verdicts).map(follows).collect()
    }

    pub(crate) fn processed(&mut self, batch: &[Message], reply: &Reply) {
        let void = self.follows_failure(batch, &reply.verdicts);
        for (at, message) in batch.iter().enumerate() {
            let (number, verdict) = (number_of(&message.body), &reply.verdicts[at]);
            if (reply.is_stored[at] || *verdict == Verdict::Known) && !void[at] {
                self.store(number, message);
            }
            let history = &mut self.messages[number];
            history.may_repeat |= *verdict == Verdict::InDoubt;
            let is_refused = matches!(verdict, Verdict::Retry(_))
                || !reply.is_stored[at] && reply.result.is_err();
            history.may_be_overtaken |= is_refused && reply.is_stored[at..].contains(&true);
        }
    }

    fn store(&mut self, number: Number, message: &Message) {
        let history = &mut self.messages[number];
        let may_repeat = std::mem::take(&mut history.may_repeat);
        let has_same_id = *history.retry_id.get_or_insert(message.retry_id) == message.retry_id;
        if history.stored.is_none() {
            history.stored = Some((virtual_time(), self.stored));
            self.stored += 1;
            return;
        }
        self.require(may_repeat, Rule::Duplicates, format_args!("{number} was repeated"));
        // A leased message reaches its function as ReceiveMessage shows it, without the header.
        // Kinesis events have no headers.
        let is_marked = message.properties.headers.get(POSSIBLE_DUPLICATE).is_some()
            || self.scenario.function.gets_kinesis_events
            || matches!(self.scenario.source, SourceKind::Leased { .. });
        self.require(is_marked, Rule::Marks, format_args!("{number} was repeated without a mark"));
        // Another broker's redelivery cannot be recognised.
        let is_new = self.scenario.source == SourceKind::Remote && self.sources_ended > 0;
        self.require(has_same_id || is_new, Rule::Marks, format_args!("{number} has a new id"));
    }

    pub(crate) fn answered(&mut self, batch: &[Message], reply: &Reply) {
        let (numbers, Reply { verdicts, result, is_unexplained, .. }) = (numbers(batch), reply);
        match result {
            Err(failure) => self.log(format_args!("{numbers:?} failed: {}", failure.text)),
            Ok(()) if verdicts.iter().all(|verdict| *verdict == Verdict::Accepted) => {
                self.log(format_args!("accepted {numbers:?}"));
            }
            Ok(()) => self.log(format_args!("answered {numbers:?}: {verdicts:?}")),
        }
        self.requests.remove(&numbers[0]);
        let void = self.follows_failure(batch, verdicts);
        for ((number, verdict), is_void) in numbers.into_iter().zip(verdicts).zip(void) {
            let (history, counts) = (&mut self.messages[number], &mut self.counts);
            match verdict {
                Verdict::Accepted if !is_void => {
                    counts.forwarded += 1;
                    counts.bytes += history.publish.bytes as u64;
                }
                Verdict::Known => counts.deduplicated += 1,
                Verdict::InDoubt if *is_unexplained => {
                    counts.repeated += 1;
                    history
                        .accepted_before_doubt
                        .get_or_insert(counts.forwarded + counts.deduplicated);
                    history.unexplained_failures += 1;
                    history.attempts += 1;
                    history.may_be_overtaken = true;
                }
                // A server error is no attempt.
                Verdict::InDoubt => counts.repeated += 1,
                Verdict::Accepted | Verdict::Suspect => {
                    counts.repeated += 1;
                    history.attempts += 1;
                }
                Verdict::Failed(_) => {
                    counts.failed += 1;
                    history.attempts += 1;
                    history.function_failures += 1;
                    history.has_failed_alone |= batch.len() == 1;
                }
                Verdict::Unsent
                | Verdict::Retry(_)
                | Verdict::BatchRefused
                | Verdict::Rejected(_) => {}
            }
        }
    }

    pub(crate) fn abandoned(&mut self, batch: &[Message]) {
        let numbers = numbers(batch);
        self.log(format_args!("abandoned {numbers:?}"));
        self.requests.remove(&numbers[0]);
        numbers.into_iter().for_each(|number| self.messages[number].may_repeat = true);
    }
}
