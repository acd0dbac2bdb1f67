//! Ending links (2.6.4 to 2.6.6), and giving back what they hold.

use isthmus_contract::jms::Destination;
use isthmus_contract::{Command, CommandError, DetachReason, Token, TopologyChange};
use isthmus_model::Outcome;

use super::confirm::Pending;
use super::operation::{Goal, Task};
use super::settle::RELEASE;
use super::{Amqp10Session, LinkId, Place};
use crate::codec::Detach;
use crate::fault::{DETACH_FORCED, Fault, RESOURCE_DELETED};

/// How a link ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The client closes it, or its channel or connection, without an error.
    Orderly,
    Failed,
}

impl Ending {
    pub(super) fn of<E>(error: Option<&E>) -> Ending {
        error.map_or(Ending::Orderly, |_| Ending::Failed)
    }
}

impl Amqp10Session {
    /// The client detaches. It first gets the outcomes of what it has sent on the link.
    pub(super) fn detach(&mut self, channel: u16, detach: &Detach<'_>) {
        let Some(place) = self.link(channel, detach.handle) else {
            // This answers the broker's own detach.
            return self.free_handle(channel, detach.handle);
        };
        let consumer = self.consumers.get_mut(&place.id).filter(|_| detach.closed);
        let (task, may_fail) = match consumer.and_then(|consumer| consumer.unsubscribe.take()) {
            Some(unsubscribe) => (unsubscribe.setup.into(), unsubscribe.may_fail),
            None => (Task::barrier(), false),
        };
        self.remove(channel, &[place.id], Ending::of(detach.error.as_ref()));
        self.start([task], Goal::Detach { place, closed: detach.closed, may_fail });
    }

    pub(super) fn detached(&mut self, place: Place, closed: bool, error: Option<CommandError>) {
        // The broker may have detached it meanwhile, because a message on it was refused.
        if self.is_attached(place) {
            let fault = error.map(Fault::from);
            let error = fault.as_ref().map(Fault::error);
            self.send(place.channel, &Detach { handle: place.handle, closed, error });
        }
        self.free_handle(place.channel, place.handle);
    }

    fn free_handle(&mut self, channel: u16, handle: u32) {
        let freed = self.channels.get_mut(&channel).and_then(|its| its.handles.remove(&handle));
        self.handles -= usize::from(freed.is_some());
    }

    /// Whether the broker may still send frames for a link.
    pub(super) fn is_attached(&self, place: Place) -> bool {
        let channel = self.channels.get(&place.channel).filter(|channel| !channel.is_ending);
        channel.is_some_and(|channel| channel.handles.get(&place.handle) == Some(&Some(place.id)))
    }

    /// Closes a link with an error; its channel stays open.
    pub(super) fn fail_link(&mut self, place: Place, fault: &Fault) {
        if !self.is_attached(place) {
            return;
        }
        self.remove(place.channel, &[place.id], Ending::Failed);
        if let Some(channel) = self.channels.get_mut(&place.channel) {
            channel.handles.insert(place.handle, None);
        }
        let detach = Detach { handle: place.handle, closed: true, error: Some(fault.error()) };
        self.send(place.channel, &detach);
    }

    /// The broker has ended a consumer.
    pub(super) fn cancelled(&mut self, id: LinkId, reason: DetachReason) {
        let Some(consumer) = self.consumers.get(&id) else { return };
        let (condition, text) = match reason {
            DetachReason::QueueDeleted => (RESOURCE_DELETED, "the queue was deleted"),
            DetachReason::Reclaimed => (DETACH_FORCED, "the client that owns the queue is back"),
            DetachReason::ShardEnded => return self.end_after_transfers(id),
            DetachReason::TimedOut { .. } => {
                (DETACH_FORCED, "a message was not settled within the queue's consumer timeout")
            }
        };
        self.fail_link(consumer.place, &Fault::new(condition, text));
    }

    /// Ends all links of a channel, without frames.
    pub(super) fn remove_links(&mut self, number: u16, ending: Ending) {
        let Some(channel) = self.channels.get(&number) else { return };
        let mut links: Vec<LinkId> = channel.links().collect();
        links.sort_unstable();
        self.remove(number, &links, ending);
    }

    /// Ends links of one channel, given in ascending order.
    fn remove(&mut self, channel: u16, links: &[LinkId], ending: Ending) {
        // Consumers stop first, or they would be sent what they give back.
        let mut has_consumers = false;
        for &id in links {
            let Some(consumer) = self.consumers.get(&id) else { continue };
            has_consumers = true;
            self.leaving.insert(id, consumer.mode);
            self.ask(Pending::Left(id), |token| Command::Detach { token, consumer: id });
        }
        if has_consumers {
            self.give_back(channel, ending, |id| links.binary_search(&id).is_ok());
        }
        for id in links {
            if let Some(consumer) = self.consumers.remove(id) {
                consumer.waiting.iter().for_each(|unsent| self.drop_unsent(consumer.mode, unsent));
                self.delete_temporary(consumer.temporary);
                // The queue goes with its consumer; this makes the connection forget its name.
                if let Some(name) = consumer.own_queue {
                    let change = TopologyChange::ReleaseQueue { name };
                    self.commands.push_back(Command::Topology { token: Token::SILENT, change });
                }
            } else if let Some(publisher) = self.publishers.remove(id) {
                self.unregister_publisher(&publisher);
                if publisher.is_coordinator() {
                    self.abandon_transactions(*id);
                }
                if let Some(partial) = publisher.partial {
                    self.partial_bytes -= partial.bytes.len();
                    self.transactions.spoil(partial.received.txn, "a message was left incomplete");
                }
                self.delete_temporary(publisher.temporary);
            }
        }
    }

    /// Requeues the unsettled deliveries of links that end.
    fn give_back(&mut self, number: u16, ending: Ending, is_ending: impl Fn(LinkId) -> bool) {
        // Before it closes, a JMS client settles what its application has seen.
        let were_prefetched = self.peer.is_jms && ending == Ending::Orderly;
        let Some(channel) = self.channels.get_mut(&number) else { return };
        channel.remainder.take_if(|remainder| is_ending(remainder.link));
        channel.stalled.retain(|id| !is_ending(*id));
        for run in channel.unsettled.take_if(|run| is_ending(run.link)) {
            if let Some(transaction) = run.transaction {
                self.transactions.hold(transaction, &run);
                continue;
            }
            // A message that was never settled is not dropped, whatever the default outcome is.
            let outcome = match self.consumers.get(&run.link).map(|link| link.default_outcome) {
                Some(Outcome::Modify { delivery_failed: true, .. }) if !were_prefetched => {
                    Outcome::Requeue
                }
                _ => RELEASE,
            };
            self.settle(run.settlement(outcome), None);
        }
    }

    pub(super) fn delete_temporary(&mut self, node: Option<Destination>) {
        self.unregister_temporary(node.as_ref());
        if let Some(Destination { key: name, .. }) = node.filter(Destination::is_queue) {
            let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
            self.commands.push_back(Command::Topology { token: Token::SILENT, change });
        }
    }
}
