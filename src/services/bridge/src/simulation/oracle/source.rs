//! What the pump receives from its source, and what it settles or returns.

use isthmus_model::Author;

use super::{History, Oracle, Rule, numbers};
use crate::discard::Discard;
use crate::message::{Message, Receipt};
use crate::simulation::scenario::{Content, Publish, SourceKind};
use crate::simulation::world::{Number, number_of};

/// A pump takes no more messages while it holds this many bytes.
const HELD_BYTES_MAX: usize = 64 << 20;

impl Oracle {
    pub(crate) fn published(&mut self, publish: Publish) -> Number {
        self.messages.push(History { publish, ..History::default() });
        let number = self.messages.len() - 1;
        self.log(format_args!("published {number}: {publish:?}"));
        number
    }

    fn held_bytes(&self) -> usize {
        self.held.values().map(|number| self.publish(*number).bytes).sum()
    }

    pub(crate) fn received(&mut self, messages: &[Message]) {
        self.log(format_args!("received {:?}", numbers(messages)));
        let bytes = self.held_bytes();
        // One message may fill the pump, and must not keep out the one that shows it is poison.
        let has_room = bytes < HELD_BYTES_MAX || self.held.len() == 1;
        self.require(has_room, Rule::Limits, format_args!("it took more beyond {bytes} bytes"));
        let is_leased = matches!(self.scenario.source, SourceKind::Leased { .. });
        for message in messages {
            let number = number_of(&message.body);
            self.held.insert(message.receipt.tag, number);
            self.messages[number].was_redelivered |= message.redelivered && !is_leased;
        }
        self.held_bytes_peak = self.held_bytes_peak.max(self.held_bytes());
        let (held, prefetch) = (self.held.len(), self.scenario.prefetch.into());
        self.require(held <= prefetch, Rule::Limits, format_args!("it holds {held} messages"));
    }

    fn release(&mut self, how: &str, receipts: &[Receipt]) -> Vec<Number> {
        let released: Vec<_> = receipts.iter().filter_map(|it| self.held.remove(&it.tag)).collect();
        self.log(format_args!("{how} {released:?}"));
        let were_held = released.len() == receipts.len();
        self.require(
            were_held,
            Rule::Loss,
            format_args!("it {how} a message that it did not hold"),
        );
        released
    }

    /// Returns whether the dead-letter queue must have some of them.
    pub(crate) fn settled(&mut self, receipts: &[Receipt]) -> bool {
        for number in self.release("settled", receipts) {
            let message = &mut self.messages[number];
            (message.is_settled, self.settlements) = (true, self.settlements + 1);
            if message.stored.is_none() && !message.is_dropped {
                self.unaudited.push(number);
            }
        }
        !self.unaudited.is_empty()
    }

    /// The reason must have an author, and the scenario must really contain that request.
    pub(crate) fn dropped(&mut self, message: &Message, reason: Discard) {
        let number = number_of(&message.body);
        let applies = match reason {
            Discard::Filtered => self.publish(number).content == Content::Unwanted,
            // No scenario subscribes, or sets `unroutable`.
            Discard::Echo
            | Discard::HopLimit
            | Discard::Unroutable
            | Discard::NoSubscribers
            | Discard::Expired
            | Discard::Undeliverable => false,
        };
        let is_asked = applies && reason.author() != Author::Nobody;
        self.require(is_asked, Rule::Loss, format_args!("{number} was dropped as {reason:?}"));
        self.messages[number].is_dropped = true;
        self.counts.filtered += 1;
    }

    /// The pump has found these expired. Unless they are returned, it dead-letters them.
    pub(crate) fn expired(&mut self, receipts: &[Receipt], are_returned: bool) {
        self.counts.expired += receipts.len() as u64;
        for receipt in receipts {
            let number = self.held[&receipt.tag];
            let is_due = self.messages[number].is_expired();
            self.require(is_due, Rule::Expiry, format_args!("{number} expired early"));
        }
        if are_returned {
            self.settlements += self.release("returned as expired", receipts).len() as u64;
        }
    }

    pub(crate) fn expired_in_queue(&mut self, number: Number) {
        self.log(format_args!("the queue expired {number}"));
        self.messages[number].is_removed = true;
    }

    pub(crate) fn given_back(&mut self, receipts: &[Receipt]) {
        for number in self.release("gave back", receipts) {
            self.messages[number].was_given_back = true;
        }
    }

    pub(crate) fn lease_lost(&mut self, number: Number) {
        let message = &mut self.messages[number];
        (message.attempts, message.has_lost_lease) = (message.attempts + 1, true);
    }

    pub(crate) fn source_ended(&mut self, is_closed: bool) {
        self.log(format_args!("the source was {}", if is_closed { "closed" } else { "lost" }));
        self.require(!std::thread::panicking(), Rule::Progress, format_args!("the pump panicked"));
        self.held.clear();
        self.sources_ended += 1;
        if !is_closed {
            self.sources_lost += 1;
            self.messages.iter_mut().for_each(|message| message.may_repeat = true);
        }
    }

    pub(crate) fn check_in_flight(&mut self, shown: u64) {
        let held = self.held.len() as u64;
        self.require(shown == held, Rule::Statistics, format_args!("{shown} of {held} in flight"));
    }
}
