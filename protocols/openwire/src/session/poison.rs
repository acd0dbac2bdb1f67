//! Messages that a client gives up on, because its redelivery policy is exhausted.
//!
//! The core retries them if a policy says so, and then moves them to their queue's dead-letter target or
//! to `ActiveMQ.DLQ`. ActiveMQ does not keep those of non-durable subscriptions there.

use isthmus_contract::Command as BrokerCommand;
use isthmus_contract::jms::Failure;
use isthmus_model::jms::FAILURE_CAUSE;
use isthmus_model::{Outcome, Table, Value};

use super::OpenWireSession;
use super::consumer::{Entry, Origin, in_runs};
use crate::codec::{Request, Throwable};

/// The longest cause that is kept, in characters.
const CAUSE_CHARS_MAX: usize = 1000;

/// Part of the Java client's cause for a message that it has had before.
pub(super) const DUPLICATE_CAUSE: &str = "Suppressing duplicate delivery";

impl OpenWireSession {
    pub(super) fn poison(
        &mut self,
        request: Request,
        entries: &[Entry],
        cause: Option<Throwable<'_>>,
    ) {
        let cause = cause.map(|cause| cause.to_text());
        let is_duplicate = cause.as_ref().is_some_and(|cause| cause.contains(DUPLICATE_CAUSE));
        let failure = if is_duplicate { Failure::Duplicate } else { Failure::Poison };
        if let Some(cause) = cause {
            let cause = Value::String(cause.chars().take(CAUSE_CHARS_MAX).collect());
            let headers = Table(vec![(FAILURE_CAUSE.to_owned(), cause)]);
            self.commands.push_back(BrokerCommand::Annotate {
                deliveries: in_runs(entries, Outcome::Reject),
                headers,
            });
        }
        let settlements = entries.chunk_by(|a, b| a.source == b.source).flat_map(|entries| {
            let outcome = match self.consumers.sources.get(&entries[0].source) {
                Some(source) if source.origin == Origin::Subscription => Outcome::Reject,
                Some(_) => Outcome::DeadLetter(failure),
                None => Outcome::Requeue,
            };
            in_runs(entries, outcome)
        });
        self.settle(request, settlements.collect());
    }
}
