//! Sends to a queue or topic of another broker, and waits for the response to each message.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_amqp10::convert::activemq;
use isthmus_contract::jms::{self, Kind};
use isthmus_model::EncodingId;
use isthmus_openwire::client::{Event, Outgoing};

use super::{Connection, is_about_size, outgoing};
use crate::context::Context;
use crate::definition::Uri;
use crate::definition::openwire::MessageIds;
use crate::end::{Destination, Failure, Verdict, Work};
use crate::message::Message;
use crate::migration::requests::ReplyQueues;

struct OpenWireDestination {
    cx: Arc<Context>,
    connection: Connection,
    reply_queues: ReplyQueues,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    to: Option<&jms::Destination>,
    ids: MessageIds,
) -> Result<Box<dyn Destination>, Failure> {
    let mut connection = Connection::open(cx, uris, None).await?;
    if ids == MessageIds::New {
        connection.commands.replace_ids();
    }
    // A producer creates its destination.
    connection.call(|it, out| it.open_producer(out, to.filter(|_| !cx.is_test))).await?;
    let reply_queues = ReplyQueues::default();
    Ok(Box::new(OpenWireDestination { cx: Arc::clone(cx), connection, reply_queues }))
}

impl OpenWireDestination {
    /// Its head and body. A move gives an AMQP 1.0 message the form from which ActiveMQ restores it.
    fn encode(&self, message: &Message) -> (Vec<u8>, Bytes) {
        let plain = outgoing(message, self.cx.shared.broker.encodings(), self.cx.env().now_ms());
        let (Some((EncodingId::AMQP_1_0, head)), Some(_)) =
            (&message.head, &self.cx.definition.migration)
        else {
            return (plain.head(), message.body.clone());
        };
        let mut properties = message.properties.clone();
        let native = activemq::to_openwire(head, &mut properties, &message.body);
        let original = plain.original.filter(|_| native.is_none());
        let body = native.map_or_else(|| message.body.clone(), Bytes::from);
        (Outgoing { properties: &properties, body: &body, original, ..plain }.head(), body)
    }

    /// Returns the id of the response, or why the message cannot be sent.
    fn write(&mut self, message: &Message) -> Result<i32, String> {
        let name = &*message.routing_key;
        // ActiveMQ would send it to several destinations.
        if name.is_empty() || name.contains(',') || jms::is_pattern(name) {
            return Err(format!("'{}' is not the name of one queue or topic", name.escape_debug()));
        }
        let kind = if message.exchange.is_empty() { Kind::Queue } else { Kind::Topic };
        let (head, body) = self.encode(message);
        let origin = message.origin.as_ref().map(|it| (it.kind(), it.name()));
        let origin = origin.as_ref().map(|(kind, name)| (*kind, name.as_str()));
        let start = self.connection.wire.output.len();
        let sent = self.connection.send(|it, out| it.send(out, (kind, name), origin, &head, &body));
        let id = sent.map_err(|error| error.to_string())?;
        // The server would close the connection without a reason. It does not count the length prefix.
        let Connection { wire, server_format, .. } = &mut self.connection;
        let bytes = (wire.output.len() - start - 4) as u64;
        if let Some(max) = server_format.frame_bytes_max().filter(|max| bytes > *max) {
            wire.output.truncate(start);
            return Err(format!(
                "it has {bytes} bytes with its headers, and the server's limit is {max} \
                 (wireFormat.maxFrameSize)"
            ));
        }
        Ok(id)
    }
}

impl Destination for OpenWireDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(async move {
            let mut unanswerable = self.reply_queues.refusals(&self.cx, batch).await?;
            let mut awaited = HashMap::new();
            for (at, message) in batch.iter().enumerate() {
                let sent = unanswerable.remove(&at).map_or_else(|| self.write(message), Err);
                let sent = sent.map(|id| awaited.insert(id, at));
                verdicts[at] = sent.map_or_else(Verdict::Rejected, |_| Verdict::InDoubt);
            }
            self.connection.wire.note_progress();
            while !awaited.is_empty() {
                let Some(frame) = self.connection.frame()? else {
                    // Flow control holds responses back for as long as the server is full. A new
                    // connection would only repeat the batch.
                    self.connection.wire.exchange(true).await?;
                    continue;
                };
                if let Event::Response(id, result) = self.connection.event(&frame)?
                    && let Some(at) = awaited.remove(&id)
                {
                    verdicts[at] = match result {
                        Ok(()) => Verdict::Accepted,
                        Err(refusal) if is_about_size(&refusal.text) => {
                            Verdict::Rejected(refusal.text)
                        }
                        Err(refusal) => Verdict::Retry(refusal.into()),
                    };
                    self.cx.meter.note_confirmation();
                }
            }
            Ok(())
        })
    }

    fn idle(&mut self) -> Work<'_> {
        Box::pin(async {
            loop {
                while let Some(frame) = self.connection.frame()? {
                    self.connection.event(&frame)?;
                }
                self.connection.wire.exchange(true).await?;
            }
        })
    }

    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(self.connection.close())
    }
}
