//! Receives from an address of another broker.

use std::time::SystemTime;

use isthmus_amqp10::Amqp10Encoding;
use isthmus_amqp10::codec::frame::Performative;
use isthmus_amqp10::codec::{
    ACCEPTED, Detach, Disposition, RECEIVER, Sections, Transfer, descriptor,
};
use isthmus_amqp10::convert::batch_of;
use isthmus_contract::jms::Destination;
use isthmus_model::{Encoding, EncodingId};

use super::connection::Connection;
use super::probe::Probe;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Message, Receipt, Unread};
use crate::transform::unix_ms;

struct Receiver {
    connection: Connection,
    address: String,
    message_bytes_max: usize,
    prefetch: u32,
    delivery_count: u32,
    credit: u32,
    unsettled: u32,
    /// Grows with each delivery; its lower half is the delivery id.
    last_tag: u64,
    /// The bytes of the last delivery, while it is incomplete.
    partial: Option<Vec<u8>>,
    unread: Unread,
    probe: Probe,
}

/// Whether the bridge gets copies from `address`, by a subscription of its own.
pub(crate) fn is_topic(address: &str) -> bool {
    ["topic://", "/topic/", "/exchange/", "/exchanges/"]
        .iter()
        .any(|prefix| address.starts_with(prefix))
}

pub(crate) async fn open(
    cx: &Context,
    uris: &[Uri],
    address: &str,
) -> Result<Box<dyn Source>, Failure> {
    let mut connection = Connection::open(cx, uris, RECEIVER).await?;
    // Attaching may create a queue or a subscription.
    let delivery_count =
        if cx.is_test { 0 } else { connection.attach(cx, address, RECEIVER).await?.0 };
    Ok(Box::new(Receiver {
        connection,
        address: address.to_owned(),
        message_bytes_max: usize::try_from(cx.shared.message_bytes_max).unwrap_or(usize::MAX),
        prefetch: cx.definition.prefetch.into(),
        delivery_count,
        credit: 0,
        unsettled: 0,
        last_tag: u32::MAX.into(),
        partial: None,
        unread: Unread::default(),
        probe: Probe::default(),
    }))
}

/// Ends the bridge's durable subscription.
pub(crate) async fn retire(cx: &Context, uris: &[Uri], address: &str) -> Result<(), Failure> {
    let mut connection = Connection::open(cx, uris, RECEIVER).await?;
    connection.attach(cx, address, RECEIVER).await?;
    connection.send(&Detach { closed: true, ..Detach::default() });
    connection.expect(descriptor::DETACH).await?;
    connection.close().await
}

/// A delivery from `address`. One that cannot be read is dead-lettered with all its bytes as body.
fn message(bytes: Vec<u8>, address: &str, sets_first_acquirer: bool) -> Message {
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
    let now = unix_ms(SystemTime::now()).cast_signed();
    match batch_of(bytes.clone(), &Destination::queue(""), now) {
        Err(why) => {
            Message { rejection: Some(format!("it is invalid: {why}")), body: bytes, ..message }
        }
        Ok(batch) => {
            let record = &batch.records[0];
            let [head, body] =
                [record.head, record.body].map(|span| batch.chunk.slice_ref(span.of(&batch.chunk)));
            let mut properties = Amqp10Encoding.properties(&head);
            properties.expiry_ms = record.ttl_ms.get().or(properties.expiry_ms);
            Message { properties, head: Some((EncodingId::AMQP_1_0, head)), body, ..message }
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
                return Err(Failure::passing("the server sent a delivery without an id"));
            }
        };
        if bytes.len() + payload.len() > self.message_bytes_max {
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
            let mut message = message(bytes, &self.address, self.connection.sets_first_acquirer);
            message.receipt = Receipt { tag: self.last_tag, id: message.publishers_id() };
            self.unsettled += 1;
            self.unread.push(message);
        }
        self.grant_credit();
        Ok(())
    }

    /// Keeps credit and unsettled messages together at the prefetch count, in few flows.
    fn grant_credit(&mut self) {
        let wanted = self.prefetch.saturating_sub(self.unsettled);
        if wanted > 2 * self.credit {
            self.credit = wanted;
            self.connection.send_flow(self.delivery_count, wanted, false);
        }
    }
}

impl Source for Receiver {
    fn start(&mut self) -> Work<'_> {
        self.grant_credit();
        Box::pin(std::future::ready(Ok(())))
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
                if let Some(messages) = self.unread.take(room) {
                    return Ok(Received::Messages(messages));
                }
                self.connection.exchange(self.unread.has_room()).await?;
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        for run in receipts.chunk_by(|one, next| one.tag + 1 == next.tag) {
            let (first, last) = (run[0].tag as u32, run.last().map(|last| last.tag as u32));
            self.connection.send(&Disposition {
                role: RECEIVER,
                first,
                last,
                settled: true,
                state: ACCEPTED,
            });
        }
        self.unsettled = self.unsettled.saturating_sub(receipts.len() as u32);
        self.grant_credit();
        self.probe.add(&mut self.connection, receipts.iter().filter_map(|receipt| receipt.id));
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        self.probe.tick(&mut self.connection);
        Box::pin(std::future::ready(Ok(None)))
    }

    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(self.connection.close())
    }
}
