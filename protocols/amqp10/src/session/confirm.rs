//! What publishers are told: the outcomes of their messages, and credit.

use isthmus_contract::jms::Destination;
use isthmus_contract::{
    ChannelPermit, CommandError, PublishException, PublishRefusal, Reply, Shortage,
};

use super::publish::{Node, Publisher};
use super::transaction::TxnId;
use super::{Amqp10Session, LinkId, Place};
use crate::address::Rules;
use crate::codec::{
    ACCEPTED, Binary, Disposition, Encoded, Flow, Item, Map, RECEIVER, RELEASED, Symbol,
    TransactionalState,
};
use crate::fault::{
    Fault, LIMIT_EXCEEDED, MESSAGE_TOO_LARGE, NOT_FOUND, RESOURCE_DELETED, UNAUTHORIZED,
};

/// How many messages a publisher may have sent beyond those that the broker has stored. It gets
/// new credit once half of that can be granted.
const CREDIT: u32 = 8192;

/// Deliveries of one link with consecutive ids.
#[derive(Clone, Copy)]
pub(super) struct Received {
    pub(super) place: Place,
    pub(super) first: u32,
    pub(super) len: u32,
    pub(super) settled: bool,
    pub(super) txn: Option<TxnId>,
}

impl Received {
    /// Whether the client learns what became of each message.
    pub(super) fn awaits_outcome(&self) -> bool {
        !self.settled && self.txn.is_none()
    }

    /// Whether its publisher is told when the broker has it, by an outcome or by a commit.
    pub(super) fn is_confirmed(&self) -> bool {
        !self.settled || self.txn.is_some()
    }

    fn part(&self, from: u32, to: u32) -> Received {
        Received { first: self.first.wrapping_add(from), len: to - from, ..*self }
    }
}

/// What waits for the answer to a pipelined command.
pub(super) enum Pending {
    Publish(Received),
    /// A discharge that commits.
    Commit(Received, TxnId),
    /// A receiver has given an outcome, and waits for the broker to settle.
    Settle {
        channel: u16,
        first: u32,
        last: u32,
        outcome: Encoded,
    },
    /// A consumer was detached.
    Left(LinkId),
}

fn destination(exception: &PublishException) -> Destination {
    let (batch, record) = (&exception.batch, exception.record as usize);
    let record = &batch.records[record];
    Destination::new(batch.exchange(record), batch.routing_key(record))
}

/// Why a message was not taken.
pub(super) fn refusal(exception: &PublishException) -> Fault {
    let to = destination(exception);
    let exchange = &to.exchange;
    match exception.refusal {
        PublishRefusal::Unroutable => Fault::new(NOT_FOUND, format!("{to} no longer exists")),
        PublishRefusal::NoExchange => Fault::new(NOT_FOUND, format!("no exchange '{exchange}'")),
        PublishRefusal::Full | PublishRefusal::Duplicate => Fault {
            info: Encoded::of(&Map(&[(Symbol("reason"), &Symbol("maxlen"))])),
            ..Fault::new(LIMIT_EXCEEDED, format!("a queue is full and refuses messages for {to}"))
        },
        PublishRefusal::TooLarge => Fault::new(
            MESSAGE_TOO_LARGE,
            format!("the message exceeds the MaximumMessageSize of a queue for {to}"),
        ),
        PublishRefusal::InternalExchange => {
            Fault::new(UNAUTHORIZED, format!("exchange '{exchange}' is internal"))
        }
        PublishRefusal::Forbidden => {
            Fault::new(UNAUTHORIZED, format!("the user has no permission to write to {to}"))
        }
    }
}

impl Amqp10Session {
    pub(super) fn answered(&mut self, pending: Pending, result: Result<Reply, CommandError>) {
        match pending {
            Pending::Publish(received) => self.published(&received, result),
            Pending::Commit(received, txn) => self.committed(&received, txn, result),
            Pending::Settle { channel, first, last, outcome } => {
                if result.is_ok() {
                    self.send_settled(channel, first, last, outcome.item());
                }
            }
            Pending::Left(link) => drop(self.leaving.remove(&link)),
        }
    }

    /// Where the messages of a link are counted for metrics.
    pub(super) fn permit(&mut self, place: Place) -> Option<&mut ChannelPermit> {
        self.channels.get_mut(&place.channel)?.permit.as_mut()
    }

    fn published(&mut self, received: &Received, result: Result<Reply, CommandError>) {
        let refused = match result {
            Ok(Reply::Published { exceptions }) => self.send_outcomes(received, &exceptions),
            Ok(_) => self.send_outcomes(received, &[]),
            Err(error) => {
                self.reject(received, &error.into());
                received.len
            }
        };
        if let Some(permit) = self.permit(received.place).filter(|_| !received.settled) {
            permit.confirmed((received.len - refused).into(), true);
            permit.confirmed(refused.into(), false);
        }
        self.finished(received);
    }

    /// Accepts all but the `exceptions`, by ranges. Returns how many were not accepted.
    fn send_outcomes(&mut self, received: &Received, exceptions: &[PublishException]) -> u32 {
        // A message to several destinations is alone in its batch, with a record for each.
        let exceptions = &exceptions[..exceptions.len().min(received.len as usize)];
        let (mut from, mut gone) = (0, None);
        for exception in exceptions {
            let at = exception.record.min(received.len - 1).max(from);
            self.send_outcome(&received.part(from, at), ACCEPTED);
            from = at + 1;
            let one = received.part(at, from);
            match exception.refusal {
                PublishRefusal::Unroutable | PublishRefusal::NoExchange => {
                    self.send_outcome(&one, RELEASED);
                    gone = self.is_target_gone(received.place.id, exception).then_some(exception);
                }
                // At most once allows for this.
                PublishRefusal::Full if received.settled => {}
                _ => self.reject(&one, &refusal(exception)),
            }
        }
        self.send_outcome(&received.part(from.min(received.len), received.len), ACCEPTED);
        if let Some(exception) = gone {
            let fault = Fault { condition: RESOURCE_DELETED, ..refusal(exception) };
            self.fail_link(received.place, &fault);
        }
        exceptions.len() as u32
    }

    /// Whether an unroutable message shows that the target of its link was deleted. An anonymous
    /// link has no target; it will create the queue again.
    fn is_target_gone(&mut self, id: LinkId, exception: &PublishException) -> bool {
        self.forget_queue(exception);
        let Some(Publisher { node: Node::Messages(router), .. }) = self.publishers.get(&id) else {
            return false;
        };
        let is_queue =
            router.address.rules != Rules::BySubject && destination(exception).is_queue();
        !router.is_anonymous && (is_queue || exception.refusal == PublishRefusal::NoExchange)
    }

    /// Makes anonymous links look up the queue of a refused message again.
    pub(super) fn forget_queue(&mut self, exception: &PublishException) {
        self.known_queues.forget(&destination(exception).key);
    }

    /// Settles deliveries with `outcome`, unless the client has settled them.
    pub(super) fn send_outcome(&mut self, received: &Received, outcome: Item<'_>) {
        if received.settled || received.len == 0 || !self.is_attached(received.place) {
            return;
        }
        let transactional = received.txn.map(|txn| {
            Encoded::of(&TransactionalState { txn_id: Binary(&txn.to_be_bytes()), outcome })
        });
        let disposition = Disposition {
            role: RECEIVER,
            first: received.first,
            last: Some(received.first.wrapping_add(received.len - 1)),
            settled: true,
            state: transactional.as_ref().map_or(outcome, Encoded::item),
        };
        self.send(received.place.channel, &disposition);
    }

    /// Refuses deliveries. If no outcome can say so, the link is closed with the error.
    pub(super) fn reject(&mut self, received: &Received, fault: &Fault) {
        self.transactions.spoil(received.txn, &fault.description);
        let node = self.publishers.get(&received.place.id).map(|link| &link.node);
        if received.settled || matches!(node, Some(Node::Coordinator { takes_rejected: false })) {
            self.fail_link(received.place, fault);
        } else {
            self.send_outcome(received, fault.rejected().item());
        }
    }

    /// Deliveries have been dealt with, and no longer count against their link's credit.
    pub(super) fn finished(&mut self, received: &Received) {
        if let Some(publisher) = self.publishers.get_mut(&received.place.id) {
            publisher.unanswered -= received.len;
            self.grant_credit(received.place.id);
        }
    }

    pub(super) fn grant_credit(&mut self, id: LinkId) {
        let Some(publisher) = self.publishers.get_mut(&id) else { return };
        if publisher.credit + publisher.unanswered <= CREDIT / 2 {
            publisher.credit = CREDIT - publisher.unanswered;
            self.send_publisher_flow(id);
        }
    }

    fn send_publisher_flow(&mut self, id: LinkId) {
        let Some(publisher) = self.publishers.get(&id) else { return };
        // Without credit a client sends no message that would hold up its settlements in the input.
        // Commits and management requests go on, because they may free what is short.
        let is_blocked =
            self.gate.shortage().is_persistent() && matches!(publisher.node, Node::Messages(_));
        let flow = Flow {
            handle: Some(publisher.place.handle),
            delivery_count: Some(publisher.delivery_count),
            link_credit: Some(if is_blocked { 0 } else { publisher.credit }),
            ..Flow::default()
        };
        self.send_flow(publisher.place.channel, flow);
    }

    /// A sender may give up credit by advancing its delivery count.
    pub(super) fn publisher_flow(&mut self, id: LinkId, flow: &Flow) {
        let Some(publisher) = self.publishers.get_mut(&id) else { return };
        // Clients differ on whether an incomplete delivery counts.
        if let Some(count) = flow.delivery_count.filter(|_| publisher.partial.is_none())
            && let Some(left) =
                publisher.credit.checked_sub(count.wrapping_sub(publisher.delivery_count))
        {
            (publisher.delivery_count, publisher.credit) = (count, left);
        }
        self.grant_credit(id);
        if flow.echo {
            self.send_publisher_flow(id);
        }
    }

    pub(super) fn pressure(&mut self, shortage: Shortage) {
        let was_blocked = self.gate.shortage().is_persistent();
        self.gate.set_shortage(shortage);
        // The client's heartbeats were not read while it was held back.
        self.peer.idle.reset(self.now);
        if was_blocked != shortage.is_persistent() {
            for id in self.publishers.keys().copied().collect::<Vec<_>>() {
                self.send_publisher_flow(id);
            }
        }
    }
}
