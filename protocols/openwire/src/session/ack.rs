//! Acknowledgements.

use std::collections::VecDeque;
use std::ops::Range;

use isthmus_contract::jms::Failure;
use isthmus_contract::{Command as BrokerCommand, push_merged};
use isthmus_model::{Outcome, Settlement, Token};

use super::OpenWireSession;
use super::answers::Wait;
use super::consumer::{Origin, Unmatched, in_runs, returned};
use super::poison::DUPLICATE_CAUSE;
use crate::codec::{Ack, AckKind, Request};
use crate::fault::Exception;

const REORDERED: &str = "Unmatched acknowledge: the batch differs from the order of delivery, so its \
                         messages stay unacknowledged. Set jms.messagePrioritySupported=false, or \
                         use INDIVIDUAL_ACKNOWLEDGE or jms.transactedIndividualAck=true";

/// Adds a settlement to the last command if that settles too, and to a new command otherwise.
#[inline]
fn settle_quietly(commands: &mut VecDeque<BrokerCommand>, settlement: Settlement) {
    match commands.back_mut() {
        Some(BrokerCommand::Settle { token: Token::SILENT, settlements, transaction: None }) => {
            push_merged(settlements, settlement);
        }
        _ => {
            let settlements = vec![settlement];
            commands.push_back(BrokerCommand::Settle {
                token: Token::SILENT,
                settlements,
                transaction: None,
            });
        }
    }
}

impl OpenWireSession {
    pub(super) fn acknowledge(&mut self, request: Request, ack: &Ack<'_>) {
        let accepts = matches!(ack.kind, AckKind::Standard | AckKind::Individual);
        let transaction = ack.transaction.as_ref().filter(|_| accepts);
        let key = self.consumers.key_of(ack.consumer.key());
        let reconnected = self.failover.reconnects;
        let covered = key.map(|key| (key, self.consumers.all[key].covered(ack, reconnected)));
        let covered = match covered {
            Some((_, Ok(range))) => Some(range),
            Some((key, Err(Unmatched::Reordered(range)))) => {
                if !self.ends_with_consumer(key, range.start) {
                    let fault = Exception::Jms.with(REORDERED);
                    self.transactions.fail(transaction, &fault);
                    self.keep_reordered(key, range);
                    return self.refuse(request, &fault);
                }
                Some(range)
            }
            Some((_, Err(Unmatched::Unknown))) | None => None,
        };
        let (Some(key), Some(covered)) = (key, covered) else {
            // This is normal after a reconnect: the messages come again, perhaps to another consumer.
            if key.is_none_or(|key| !self.consumers.all[key].browses()) {
                let text = "it acknowledges messages that are no longer with their consumer";
                self.transactions.fail(transaction, &Exception::RolledBack.with(text));
            }
            if let (Some(key), Some(_)) = (key, transaction) {
                self.consumers.all[key].rolled_back = ack.last.map(|id| id.fingerprint());
            }
            return self.respond(request);
        };
        let is_swallowed = ack.kind == AckKind::Delivered
            && ack.transaction.is_none()
            && !self.transactions.open.is_empty();
        let is_duplicate = ack.cause.is_some_and(|cause| cause.to_text().contains(DUPLICATE_CAUSE));
        if is_swallowed || is_duplicate {
            self.repeat_pull(key);
        }
        let consumer = &mut self.consumers.all[key];
        let outcome = match ack.kind {
            AckKind::Expired => Outcome::DeadLetter(Failure::Expired),
            _ => Outcome::Accept,
        };
        match (ack.kind, transaction) {
            _ if consumer.browses() => drop(consumer.unacked.drain(covered)),
            (AckKind::Redelivered, _) => {}
            (AckKind::Delivered, _) => {
                consumer.seen_up_to = consumer.seen_up_to.max(consumer.unacked[covered.start].tag);
            }
            (AckKind::Poison, _) => {
                let entries = Vec::from_iter(consumer.unacked.drain(covered));
                let is_mistaken = is_duplicate
                    && consumer.rolled_back.take_if(|it| *it == entries[0].fingerprint).is_some();
                self.update_credit(key);
                if is_mistaken {
                    // The client does not know yet that its first copy was rolled back.
                    return self.settle(request, in_runs(&entries, returned(false)));
                }
                return self.poison(request, &entries, ack.cause);
            }
            // If the transaction is not open, its commit fails and the messages stay unacknowledged.
            (_, Some(transaction)) => {
                if let Some(open) = self.transactions.open.get_mut(transaction) {
                    consumer.in_transactions += covered.len();
                    open.held.extend(consumer.unacked.drain(covered));
                }
            }
            _ if !request.waits && consumer.seen_up_to == 0 => {
                for entry in consumer.unacked.drain(covered) {
                    settle_quietly(&mut self.commands, entry.settle(outcome));
                }
            }
            _ => {
                let settlements = in_runs(consumer.unacked.range(covered.clone()), outcome);
                consumer.unacked.drain(covered);
                // The window shrinks first, or the broker would fill what the settlement frees.
                self.update_credit(key);
                return self.settle(request, settlements);
            }
        }
        self.update_credit(key);
        self.respond(request);
    }

    /// Whether a delivery is of a non-durable subscription, which has no later consumer to keep it for.
    fn ends_with_consumer(&self, key: usize, at: usize) -> bool {
        let source = self.consumers.sources.get(&self.consumers.all[key].unacked[at].source);
        source.is_some_and(|source| source.origin == Origin::Subscription)
    }

    /// Keeps the deliveries of `range` unacknowledged, as ActiveMQ does.
    fn keep_reordered(&mut self, key: usize, range: Range<usize>) {
        let consumer = &mut self.consumers.all[key];
        // The application has seen both ends, so they must return as redelivered.
        consumer.seen_up_to = consumer.seen_up_to.max(consumer.unacked[range.end - 1].tag);
        self.update_credit(key);
    }

    /// Settles deliveries, and responds once that is stored.
    pub(super) fn settle(&mut self, request: Request, settlements: Vec<Settlement>) {
        if request.waits {
            self.ask(Wait::Respond(request), |token| BrokerCommand::Settle {
                token,
                settlements,
                transaction: None,
            });
        } else {
            settlements.into_iter().for_each(|next| settle_quietly(&mut self.commands, next));
        }
    }
}
