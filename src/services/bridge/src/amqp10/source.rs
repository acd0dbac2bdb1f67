//! Receives from an address of another broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_amqp10::Amqp10Encoding;
use isthmus_amqp10::codec::frame::Performative;
use isthmus_amqp10::codec::{
    ACCEPTED, Detach, Disposition, Encode, Encoded, Item, Map, RECEIVER, RELEASED, Sections,
    Symbol, Transfer, descriptor,
};
use isthmus_amqp10::convert::batch_of;
use isthmus_contract::jms::Destination;
use isthmus_model::stream::{FILTER, MATCH_UNFILTERED};
use isthmus_model::{Encoding, EncodingId, Table, Value};

use super::connection::{Connection, Product};
use super::probe::Probe;
use crate::context::Context;
use crate::definition::{Consuming, Uri};
use crate::end::{Failure, Received, Source, Window, Work};
use crate::message::{Message, OVERSIZED_BYTES_MAX, Receipt, Unread};
use crate::rabbitmq;
use crate::stream::{self, OFFSET, Position};

const OFFSET_FILTER: &str = "rabbitmq:stream-offset-spec";

struct Receiver {
    connection: Connection,
    address: String,
    cx: Arc<Context>,
    is_started: bool,
    window: u32,
    position: Option<Position>,
    delivery_count: u32,
    credit: u32,
    /// The tags of unsettled deliveries.
    unsettled: BTreeSet<u64>,
    /// Grows with each delivery; its lower half is the delivery id.
    last_tag: u64,
    /// The bytes of the last delivery, while it is incomplete.
    partial: Option<Vec<u8>>,
    unread: Unread,
    probe: Probe,
}

/// Whether the bridge gets copies from `address`, by a subscription of its own.
pub(crate) fn is_topic(address: &str) -> bool {
    topic_of(address).is_some()
}

/// The exchange and the key of a topic's address.
pub(crate) fn topic_of(address: &str) -> Option<(&str, &str)> {
    let after =
        |prefixes: [&str; 2]| prefixes.iter().find_map(|prefix| address.strip_prefix(prefix));
    if let Some(name) = after(["topic://", "/topic/"]) {
        return Some(("amq.topic", name));
    }
    after(["/exchange/", "/exchanges/"]).map(|rest| rest.split_once('/').unwrap_or((rest, "")))
}

/// The filters of a link that reads a stream from `start`, with the filter values in `arguments`.
fn stream_filters(start: &Value, arguments: &Table) -> Encoded {
    let filters = [
        (Symbol(OFFSET_FILTER), Some(start)),
        (Symbol("rabbitmq:stream-filter"), arguments.get(FILTER)),
        (Symbol("rabbitmq:stream-match-unfiltered"), arguments.get(MATCH_UNFILTERED)),
    ];
    // Each is a described value whose descriptor is its name.
    let described = filters.into_iter().filter_map(|(name, value)| {
        let mut described = Encoded(vec![0]);
        name.encode(&mut described.0);
        value?.encode(&mut described.0);
        Some((name, described))
    });
    let described: Vec<_> = described.collect();
    let entries: Vec<_> =
        described.iter().map(|(name, value)| (*name, value as &dyn Encode)).collect();
    Encoded::of(&Map(&entries))
}

/// Attaches the link. Returns the initial delivery count, and the position if it may be a stream.
async fn attach(
    cx: &Context,
    connection: &mut Connection,
    uris: &[Uri],
    address: &str,
) -> Result<(u32, Option<Position>), Failure> {
    let arguments = &cx.definition.link_arguments;
    if connection.product == Product::RabbitMq && !is_topic(address) {
        let mut position = Position::load(cx, address, arguments).await?;
        let filter = stream_filters(&position.start(), arguments);
        match connection.attach(cx, address, RECEIVER, &filter).await {
            // It is not a stream.
            Err(refusal) if refusal.text.contains(OFFSET) && arguments.is_empty() => {
                stream::forget(cx).await?;
                *connection = Connection::open(cx, uris, RECEIVER).await?;
            }
            Ok(_)
                if !arguments.is_empty()
                    && connection.filters.item().get(OFFSET_FILTER).is_null() => {}
            attached => return Ok((attached?.0, Some(position))),
        }
    }
    if !arguments.is_empty() {
        let text = format!("'{address}' is not a stream; remove the consumer arguments");
        return Err(Failure::refused(text));
    }
    Ok((connection.attach(cx, address, RECEIVER, &Encoded::default()).await?.0, None))
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    address: &str,
) -> Result<Box<dyn Source>, Failure> {
    let mut connection = Connection::open(cx, uris, RECEIVER).await?;
    // Attaching may create a queue or a subscription.
    let (delivery_count, position) =
        if cx.is_test { (0, None) } else { attach(cx, &mut connection, uris, address).await? };
    Ok(receiver(cx, connection, address, delivery_count, position))
}

/// Whether the server says that it is RabbitMQ, as Isthmus does too.
pub(crate) async fn is_like_rabbitmq(cx: &Context, uris: &[Uri]) -> Result<bool, Failure> {
    let connection = Connection::open(cx, uris, RECEIVER).await?;
    let product = connection.product;
    connection.close().await.map(|()| product == Product::RabbitMq)
}

/// Opens a stream of RabbitMQ for a move, whose position is the same in every protocol.
pub(crate) async fn open_moved_stream(
    cx: &Arc<Context>,
    uris: &[Uri],
    from: &Consuming,
) -> Result<Box<dyn Source>, Failure> {
    let (mut connection, name) = (Connection::open(cx, uris, RECEIVER).await?, &from.queue.name);
    let mut position = Position::load(cx, name, &from.arguments).await?;
    let filter = stream_filters(&position.start(), &from.arguments);
    let (count, _) = connection.attach(cx, &rabbitmq::address(name), RECEIVER, &filter).await?;
    Ok(receiver(cx, connection, name, count, Some(position)))
}

fn receiver(
    cx: &Arc<Context>,
    connection: Connection,
    address: &str,
    delivery_count: u32,
    position: Option<Position>,
) -> Box<dyn Source> {
    cx.meter.recent.lock().reconnect();
    Box::new(Receiver {
        connection,
        address: address.to_owned(),
        cx: Arc::clone(cx),
        is_started: false,
        window: 0,
        position,
        delivery_count,
        credit: 0,
        unsettled: BTreeSet::new(),
        last_tag: u32::MAX.into(),
        partial: None,
        unread: Unread::default(),
        probe: Probe::default(),
    })
}

/// Ends the bridge's durable subscription.
pub(crate) async fn retire(cx: &Context, uris: &[Uri], address: &str) -> Result<(), Failure> {
    let mut connection = Connection::open(cx, uris, RECEIVER).await?;
    connection.attach(cx, address, RECEIVER, &Encoded::default()).await?;
    connection.send(&Detach { closed: true, ..Detach::default() });
    connection.expect(descriptor::DETACH).await?;
    connection.close().await
}

/// A delivery from `address`. One that cannot be read is dead-lettered with all its bytes as body.
pub(crate) fn message(
    bytes: Vec<u8>,
    address: &str,
    sets_first_acquirer: bool,
    now_ms: u64,
) -> Message {
    let bytes = bytes::Bytes::from(bytes);
    let sections = Sections::read(&bytes).unwrap_or_default();
    let annotation = |name| sections.annotations.get(name).as_str();
    let to = sections.properties().ok().and_then(|properties| properties.to).unwrap_or(address);
    let name = to.split_once("://").map_or(to, |(_, name)| name);
    let message = Message {
        exchange: annotation("x-exchange").unwrap_or_default().to_owned(),
        routing_key: annotation("x-routing-key").unwrap_or(name).to_owned(),
        redelivered: sections.header.delivery_count > Some(0)
            || sets_first_acquirer && !sections.header.first_acquirer,
        ..Message::default()
    };
    let now = now_ms.cast_signed();
    match batch_of(bytes.clone(), &Destination::queue(""), now) {
        Err(why) => {
            Message { rejection: Some(format!("it is invalid: {why}")), body: bytes, ..message }
        }
        Ok(batch) => {
            let record = &batch.records[0];
            let [head, body] =
                [record.head, record.body].map(|span| batch.chunk.slice_ref(span.of(&batch.chunk)));
            let mut properties = Amqp10Encoding::DEFAULT.properties(&head);
            properties.expiry_ms = record.ttl_ms.get().or(properties.expiry_ms);
            let expires_at = sections.properties().ok().and_then(|all| all.absolute_expiry_time);
            // A time to live of 0 alone would still be forwarded.
            let overdue = expires_at.map(|at| at.0).filter(|at| (1..now).contains(at));
            let waited_ms = overdue
                .filter(|_| properties.expiry_ms == Some(0))
                .map_or(0, |at| now.abs_diff(at));
            Message {
                properties,
                waited_ms,
                head: Some((EncodingId::AMQP_1_0, head)),
                body,
                ..message
            }
        }
    }
}

impl Receiver {
    fn transfer(&mut self, transfer: &Transfer<'_>, payload: &[u8]) -> Result<(), Failure> {
        let mut bytes = match (self.partial.take(), transfer.delivery_id) {
            (Some(bytes), _) => bytes,
            (None, Some(id)) => {
                self.last_tag +=
                    u64::from(id.wrapping_sub(self.last_tag as u32).wrapping_sub(1)) + 1;
                Vec::new()
            }
            (None, None) => {
                return Err(Failure::temporary("the server sent a delivery without an id"));
            }
        };
        let bytes_max = self.cx.shared.message_bytes_max;
        if (bytes.len() + payload.len()) as u64 > bytes_max.max(OVERSIZED_BYTES_MAX) {
            return Err(Failure::refused("the next message exceeds limits.message_bytes_max"));
        }
        bytes.extend_from_slice(payload);
        if transfer.more && !transfer.aborted {
            self.partial = Some(bytes);
            return Ok(());
        }
        self.delivery_count = self.delivery_count.wrapping_add(1);
        self.credit = self.credit.saturating_sub(1);
        if !transfer.aborted {
            // ActiveMQ and Artemis do not mark first deliveries; they only count failed ones.
            let sets_first_acquirer = self.connection.product == Product::RabbitMq;
            let mut message =
                message(bytes, &self.address, sets_first_acquirer, self.cx.env().now_ms());
            message.receipt = Receipt { tag: self.last_tag, id: message.publishers_id() };
            if !sets_first_acquirer {
                let prefetch = self.cx.definition.prefetch;
                message.redelivered |= self.cx.meter.recent.lock().add(&message, prefetch);
                message.may_be_unflagged = true;
            }
            message.check_size(bytes_max);
            message.start_expiry();
            if let Some(position) = &mut self.position {
                position.deliver(&mut message);
            }
            if let Some(reading) = rabbitmq::reading(&self.cx) {
                reading.restore_entry(&mut message);
            }
            self.unsettled.insert(self.last_tag);
            self.unread.push(message);
        }
        self.grant_credit();
        Ok(())
    }

    fn settle(&mut self, tags: &[u64], state: Item<'_>) {
        for run in tags.chunk_by(|one, next| one + 1 == *next) {
            let (first, last) = (run[0] as u32, run.last().map(|last| *last as u32));
            self.connection.send(&Disposition {
                role: RECEIVER,
                first,
                last,
                settled: true,
                state,
            });
        }
        for tag in tags {
            self.unsettled.remove(tag);
        }
    }

    /// Keeps credit and unsettled messages together at the window, in few flows.
    fn grant_credit(&mut self) {
        let wanted = self.window.saturating_sub(self.unsettled.len() as u32);
        if self.is_started && (wanted > 2 * self.credit || wanted < self.credit) {
            self.credit = wanted;
            self.connection.send_flow(self.delivery_count, wanted, false);
        }
    }
}

impl Source for Receiver {
    fn start(&mut self) -> Work<'_> {
        self.is_started = true;
        self.grant_credit();
        Box::pin(std::future::ready(Ok(())))
    }

    fn set_window(&mut self, window: Window) {
        self.window = window.size(self.cx.definition.prefetch).into();
        self.grant_credit();
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                while let Some(frame) = self.connection.poll()? {
                    let Performative { descriptor, fields, payload } = frame.performative()?;
                    if descriptor == descriptor::TRANSFER {
                        self.transfer(&Transfer::from_list(fields)?, payload)?;
                    } else if let Some(ids) =
                        self.probe.follow(&mut self.connection, frame.channel, descriptor)
                    {
                        return Ok(Received::Confirmed(ids));
                    }
                }
                if let Some(messages) =
                    self.unread.take(Position::room(self.position.as_ref(), room))
                {
                    return Ok(Received::Messages(messages));
                }
                tokio::select! {
                    ids = Position::confirmed(self.position.as_mut()) => {
                        return Ok(Received::Confirmed(ids?));
                    }
                    moved = self.connection.exchange(self.unread.has_room()) => moved?,
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.settle(&receipts.iter().map(|receipt| receipt.tag).collect::<Vec<_>>(), ACCEPTED);
        let ids = Position::accept(self.position.as_mut(), receipts);
        self.probe.add(&mut self.connection, ids.into_iter());
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        self.probe.tick(&mut self.connection);
        Box::pin(std::future::ready(Ok(None)))
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        // Unlike a lost link, a release does not count as a failed delivery.
        self.set_window(Window::Reduced(0));
        self.settle(&self.unsettled.iter().copied().collect::<Vec<_>>(), RELEASED);
        Box::pin(async move {
            Position::close(self.position).await?;
            self.connection.close().await
        })
    }
}
