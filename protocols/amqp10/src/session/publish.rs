//! Transfers from the client (2.6.12, 2.6.14).
//!
//! Neighbouring transfers of one link, each a whole and valid message, become one batch where they
//! were read. Any other transfer takes a slower path, which copies it and reports errors.

use std::sync::Arc;

use bytes::Bytes;
use isthmus_contract::jms::{Destination, Kind, SERVICE_IN_COMPOSITE, Service};
use isthmus_contract::{CommandError, Input, Publish};
use isthmus_model::TransactionId;
use isthmus_model::jms::USER;

use super::attach::prepare_target;
use super::confirm::{Pending, Received};
use super::connect::Peer;
use super::operation::Goal;
use super::routes::{Route, Router};
use super::transaction::{TxnId, transaction_of};
use super::{Amqp10Session, Place};
use crate::codec::frame::Frame;
use crate::codec::{Item, Transfer, descriptor};
use crate::convert::{Draft, Drafts, Shape, without_claimed_user};
use crate::fault::{
    Fault, INVALID_FIELD, LIMIT_EXCEEDED, NOT_IMPLEMENTED, TRANSFER_LIMIT, UNAUTHORIZED,
};

/// A run ends at this many stored bytes, which keeps log entries moderate.
const RUN_BYTES_ENOUGH: usize = 4 << 20;

/// Half of the largest read. [`Input::take`] copies less than that out of its buffer.
const COPIED_BYTES_MAX: usize = 128 << 10;

/// What a publisher sends to.
pub(super) enum Node {
    Messages(Router),
    Coordinator {
        /// Whether a failure can be reported as an outcome; otherwise it closes the link (4.2).
        takes_rejected: bool,
    },
    /// With the name of the link pair.
    Management(Box<str>),
}

/// A link on which the client sends.
pub(super) struct Publisher {
    pub(super) place: Place,
    pub(super) node: Node,
    pub(super) delivery_count: u32,
    pub(super) credit: u32,
    /// Complete deliveries that wait for their outcome.
    pub(super) unanswered: u32,
    pub(super) partial: Option<Incoming>,
    /// The dynamic node that ends with it.
    pub(super) temporary: Option<Destination>,
}

impl Publisher {
    pub(super) fn new(place: Place, node: Node, delivery_count: Option<u32>) -> Publisher {
        let delivery_count = delivery_count.unwrap_or(0);
        let (partial, temporary) = (None, None);
        Publisher { place, node, delivery_count, credit: 0, unanswered: 0, partial, temporary }
    }

    pub(super) fn is_coordinator(&self) -> bool {
        matches!(self.node, Node::Coordinator { .. })
    }

    fn count(&mut self, deliveries: u32) {
        self.delivery_count = self.delivery_count.wrapping_add(deliveries);
        self.credit = self.credit.saturating_sub(deliveries);
        self.unanswered += deliveries;
    }
}

/// A delivery on the slow path.
pub(super) struct Incoming {
    pub(super) received: Received,
    format: u32,
    pub(super) bytes: Vec<u8>,
}

/// Messages that are ready to be published together.
pub(super) struct Run {
    /// How much of the input they span.
    bytes: usize,
    received: Received,
    transaction: Option<TransactionId>,
    drafts: Drafts,
}

impl Run {
    /// Takes its bytes off the input. If they are copied, there is room for what the batch appends,
    /// which spares a second copy.
    pub(super) fn take_chunk(&self, input: &mut Input) -> Bytes {
        if self.bytes > COPIED_BYTES_MAX {
            return input.take(self.bytes);
        }
        let mut chunk = Vec::with_capacity(self.bytes + self.drafts.appended_len());
        chunk.extend_from_slice(&input.bytes()[..self.bytes]);
        input.skip(self.bytes);
        chunk.into()
    }
}

/// The transfer in `frame` and its payload, if that is a whole message of the standard format.
#[inline(always)]
fn whole_transfer<'a>(frame: &Frame<'a>) -> Option<(Transfer<'a>, &'a [u8])> {
    let performative = frame.performative().ok()?;
    if performative.descriptor != descriptor::TRANSFER || frame.is_sasl {
        return None;
    }
    let transfer = Transfer::from_list(performative.fields).ok()?;
    let is_plain = !(transfer.more || transfer.aborted || transfer.resume);
    (is_plain && transfer.message_format.unwrap_or(0) == 0)
        .then_some((transfer, performative.payload))
}

/// Checks a message of the client.
#[inline]
fn check<'a>(bytes: &'a [u8], peer: &Peer, unix_ms: i64) -> Result<Draft<'a>, Fault> {
    let mut draft = Draft::read(bytes, unix_ms)?;
    draft.schedule(unix_ms)?;
    // The bare message must not be changed, so a false name cannot be corrected.
    if peer.verifies_jms_user {
        let mut properties = draft.sections.application.entries();
        if properties
            .any(|(key, value)| key.as_str() == Some(USER) && value.as_str() != Some(&peer.user))
        {
            let text = format!("the property {USER} must be '{}', or absent", peer.user);
            return Err(Fault::new(UNAUTHORIZED, text));
        }
    }
    match draft.properties.user_id.map(|user| user.0) {
        Some(user) if !user.is_empty() && user != peer.user.as_bytes() && !peer.impersonates => {
            let (claimed, actual) = (String::from_utf8_lossy(user), &peer.user);
            let text = format!("user-id must be '{actual}', who logged in, not '{claimed}'");
            Err(Fault::new(UNAUTHORIZED, text))
        }
        _ => Ok(draft),
    }
}

impl Amqp10Session {
    /// Reads the run that `input` begins with. `frame` is its first frame.
    pub(super) fn read_run<'a>(&mut self, frame: &Frame<'a>, input: &'a [u8]) -> Option<Run> {
        let (first, mut payload) = whole_transfer(frame)?;
        let unix_ms = self.unix_ms();
        let channel = self.channels.get_mut(&frame.channel)?;
        let publisher = self.publishers.get_mut(channel.handles.get(&first.handle)?.as_ref()?)?;
        let (Node::Messages(router), None) = (&mut publisher.node, &publisher.partial) else {
            return None;
        };
        let txn = transaction_of(first.state).ok()?;
        let transaction = txn.map(|txn| self.transactions.id_of(txn)).transpose().ok()?;
        let (place, settled) = (publisher.place, first.settled);
        let mut received = Received { place, first: first.delivery_id?, len: 0, settled, txn };
        let (mut drafts, mut to) = (Drafts::default(), None);
        let (mut end, mut frame_len, mut stored) = (0, frame.len, 0);
        let mut shape: Option<Shape<'a>> = None;
        while received.len < publisher.credit && self.gate.is_open() && stored < RUN_BYTES_ENOUGH {
            let at = end + frame_len - payload.len();
            if shape.is_some_and(|shape| shape.fits(payload)) {
                drafts.push_like_last(at);
                stored += payload.len();
            } else {
                let Ok(draft) = &check(payload, &self.peer, unix_ms) else { break };
                let Ok(route) = router.route(draft, &mut self.known_queues) else { break };
                let (spans, mandatory) = match (route, to, &router.address.nodes[..]) {
                    _ if draft.stored_len() > self.config.message_bytes_max => break,
                    (Route::Same, Some(to), _) => to,
                    (Route::Same | Route::Changed, _, [node]) if node.service().is_none() => {
                        *to.insert((drafts.place(node), router.is_mandatory(node, &received)))
                    }
                    _ => break,
                };
                drafts.push(draft, at, spans, mandatory, received.is_confirmed());
                stored += draft.stored_len();
                shape = draft.shape();
            }
            end += frame_len;
            received.len += 1;
            self.gate.count();

            let Ok(Some(next)) = Frame::read(&input[end..], self.config.frame_bytes_max) else {
                break;
            };
            match whole_transfer(&next) {
                Some((transfer, its_payload))
                    if (next.channel, transfer.handle) == (place.channel, place.handle)
                        && transfer.delivery_id
                            == Some(received.first.wrapping_add(received.len))
                        && transfer.settled == settled
                        && (transfer.state.is_null() && txn.is_none()
                            || transfer.state == first.state) =>
                {
                    (payload, frame_len) = (its_payload, next.len);
                }
                _ => break,
            }
        }
        publisher.count(received.len);
        channel.next_incoming_id = channel.next_incoming_id.wrapping_add(received.len);
        (received.len > 0).then_some(Run { bytes: end, received, transaction, drafts })
    }

    /// Publishes a run, whose bytes are `chunk`.
    pub(super) fn publish_run(&mut self, run: Run, chunk: Bytes) {
        let Run { received, transaction, drafts, .. } = run;
        // A transaction, and a message to several destinations, is allowed as a whole or not at all.
        let independent = transaction.is_none() && drafts.len() == received.len as usize;
        let batch = Arc::new(drafts.seal(chunk));
        if let Some(permit) = self.permit(received.place) {
            permit.published(received.len.into(), !received.settled);
        }
        self.ask(Pending::Publish(received), |token| {
            Service::command(Publish { token, batch, transaction, independent })
        });
    }

    /// Takes one transfer frame on the slow path, unless it is held back.
    pub(super) fn transfer(
        &mut self,
        number: u16,
        fields: Item<'_>,
        payload: &[u8],
    ) -> Result<(), Fault> {
        let transfer = Transfer::from_list(fields)?;
        let txn = transaction_of(transfer.state)?;
        let place = self.link(number, transfer.handle);
        if let Some(publisher) = place.and_then(|place| self.publishers.get(&place.id))
            && let Node::Messages(_) = publisher.node
        {
            match publisher.partial {
                None if self.gate.admit_or_refuse(!transfer.settled || txn.is_some()) => {
                    self.gate.count();
                }
                Some(_) if self.gate.admit_rest() => {}
                _ => return Ok(()),
            }
        }
        let channel = self.channel(number)?;
        channel.next_incoming_id = channel.next_incoming_id.wrapping_add(1);
        let Some(place) = place else {
            self.transactions.spoil(txn, "a message was sent on a link that had been closed");
            return Ok(());
        };
        match self.assemble(place, &transfer, txn, payload) {
            Ok(None) => {}
            Ok(Some(message)) if transfer.aborted => self.finished(&message.received),
            Ok(Some(message)) => self.dispatch(message),
            Err(fault) => {
                self.transactions.spoil(txn, &fault.description);
                self.fail_link(place, &fault);
            }
        }
        Ok(())
    }

    /// Adds a frame to its delivery, and returns the delivery if that was its last frame.
    fn assemble(
        &mut self,
        place: Place,
        transfer: &Transfer<'_>,
        txn: Option<TxnId>,
        payload: &[u8],
    ) -> Result<Option<Incoming>, Fault> {
        let invalid = |text| Err(Fault::new(INVALID_FIELD, text));
        let Some(publisher) = self.publishers.get_mut(&place.id) else {
            return invalid("a transfer arrived on a link on which the client is the receiver");
        };
        let message = match (&mut publisher.partial, transfer.delivery_id) {
            (Some(message), id) if id.is_none_or(|id| id == message.received.first) => message,
            (Some(_), _) => return invalid("a delivery began before the previous one had ended"),
            (None, None) => return invalid("the first transfer of a delivery needs a delivery-id"),
            (None, _) if transfer.resume => {
                return Err(Fault::new(
                    NOT_IMPLEMENTED,
                    "deliveries cannot be resumed: resend them",
                ));
            }
            (None, _) if publisher.credit == 0 => {
                return Err(Fault::new(TRANSFER_LIMIT, "a message was sent without link credit"));
            }
            (none, Some(first)) => none.insert(Incoming {
                received: Received { place, first, len: 1, settled: false, txn },
                format: transfer.message_format.unwrap_or(0),
                bytes: Vec::new(),
            }),
        };
        message.received.settled |= transfer.settled;
        message.received.txn = message.received.txn.or(txn);
        let (len, max) = (message.bytes.len() + payload.len(), self.config.message_bytes_max);
        if len > max {
            return Err(Fault::too_large(len, max));
        }
        if (self.partial_bytes + payload.len()) / 2 > max {
            let text = "the incomplete messages of this connection exceed twice \
                        limits.message_bytes_max: send large messages one after another";
            return Err(Fault::new(LIMIT_EXCEEDED, text));
        }
        message.bytes.extend_from_slice(payload);
        self.partial_bytes += payload.len();
        if transfer.more && !transfer.aborted {
            return Ok(None);
        }
        self.partial_bytes -= len;
        publisher.count(1);
        Ok(publisher.partial.take())
    }

    /// Hands a complete delivery to the node of its link.
    fn dispatch(&mut self, message: Incoming) {
        let received = message.received;
        let result = match self.publishers.get(&received.place.id).map(|link| &link.node) {
            _ if message.format != 0 => {
                let text = format!("message-format {:#x} is not supported: use 0", message.format);
                Err(Fault::new(NOT_IMPLEMENTED, text))
            }
            Some(Node::Coordinator { .. }) => self.control(&message),
            Some(Node::Management(pair)) => self.manage(&pair.clone(), &message),
            // It was sent before the client saw that it has no credit.
            Some(Node::Messages(_)) if self.gate.is_at_quota() && received.is_confirmed() => {
                Err(Fault::new(LIMIT_EXCEEDED, isthmus_model::QUOTA_REACHED))
            }
            Some(Node::Messages(_)) | None => self.publish_one(message),
        };
        if let Err(fault) = result {
            self.reject(&received, &fault);
            self.finished(&received);
        }
    }

    fn publish_one(&mut self, mut message: Incoming) -> Result<(), Fault> {
        let received = message.received;
        let transaction = received.txn.map(|txn| self.transactions.id_of(txn)).transpose()?;
        if self.config.accepts_unverified_user
            && !self.peer.impersonates
            && let Some(bytes) = without_claimed_user(&message.bytes, &self.peer.user)
        {
            message.bytes = bytes;
        }
        let draft = check(&message.bytes, &self.peer, self.unix_ms())?;
        let Some(Publisher { node: Node::Messages(router), .. }) =
            self.publishers.get_mut(&received.place.id)
        else {
            return Err(Fault::new(
                INVALID_FIELD,
                "the link was closed before its message was sent",
            ));
        };
        let route = router.route(&draft, &mut self.known_queues)?;
        let nodes = &router.address.nodes;
        if nodes.len() > 1 && nodes.iter().any(|node| node.service().is_some()) {
            return Err(Fault::new(INVALID_FIELD, SERVICE_IN_COMPOSITE));
        }
        let stored = draft.stored_len().saturating_mul(nodes.len());
        if stored > self.config.message_bytes_max {
            return Err(Fault::too_large(stored, self.config.message_bytes_max));
        }
        if route == Route::Unknown {
            let queues = nodes.iter().filter(|node| node.is_queue());
            let names = queues.map(|queue| Arc::clone(&queue.key)).collect();
            let mut tasks = Vec::new();
            prepare_target(&router.address, &mut tasks);
            self.start(tasks, Goal::Publish(message, names));
            return Ok(());
        }
        let mut drafts = Drafts::default();
        let to = drafts.place(&nodes[0]);
        drafts.push(
            &draft,
            0,
            to,
            router.is_mandatory(&nodes[0], &received),
            received.is_confirmed(),
        );
        nodes[1..]
            .iter()
            .for_each(|node| drafts.repeat(node, router.is_mandatory(node, &received)));
        let bytes = message.bytes.len();
        // The buffer grew by doubling, and stays in memory for as long as the message.
        message.bytes.shrink_to(bytes + drafts.appended_len());
        self.publish_run(Run { bytes, received, transaction, drafts }, message.bytes.into());
        Ok(())
    }

    /// The temporary queues of a message that cannot be rejected without closing its link or failing
    /// its transaction. It is published although the requester has left, and dropped as unroutable.
    fn queues_of_late_reply(&self, received: &Received) -> Option<Vec<Arc<str>>> {
        let publisher = self.publishers.get(&received.place.id);
        let Node::Messages(router) = &publisher.filter(|_| !received.awaits_outcome())?.node else {
            return None;
        };
        let temporary = |node: &Destination| {
            (node.kind() == Kind::TemporaryQueue).then(|| Arc::clone(&node.key))
        };
        router.address.nodes.iter().map(temporary).collect()
    }

    /// The queues that a message names exist now, or cannot be created.
    pub(super) fn queues_prepared(
        &mut self,
        message: Incoming,
        queues: Result<Vec<Arc<str>>, CommandError>,
    ) {
        let queues = queues.or_else(|error| match error {
            CommandError::NotFound(_) => self.queues_of_late_reply(&message.received).ok_or(error),
            _ => Err(error),
        });
        match queues {
            Ok(queues) => {
                self.known_queues.add(queues);
                self.dispatch(message);
            }
            Err(error) => {
                self.reject(&message.received, &error.into());
                self.finished(&message.received);
            }
        }
    }
}
