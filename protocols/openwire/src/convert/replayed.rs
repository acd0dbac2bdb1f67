//! The heads of messages that are delivered from a stream.

use isthmus_model::stream::{OFFSET, offset_of};
use isthmus_model::{Delivery, Sequence, Typed};

use super::stored::Head;
use crate::codec::{EndpointId, MessageId, Text, values};

/// The first version in which a message id has a text of its own.
const TEXT_IDS_FROM: u8 = 10;

/// `head` with its offset, and changed so that the client does not discard it.
pub(crate) fn replayed(
    head: &Head<'_>,
    delivery: &Delivery,
    sequence: Sequence,
    version: u8,
) -> Vec<u8> {
    let id = head.id.to_text();
    let text = Text::encode(&id);
    let added = [(OFFSET.to_owned(), Typed::Long(offset_of(sequence).cast_signed()))];
    let properties =
        values::edited_map(head.properties.unwrap_or_default(), |name| name != OFFSET, &added);
    let mut head = Head { properties: Some(&properties), ..*head };
    head.fields.expiration = 0;
    // A failover client drops a message if it has seen its producer and sequence. So each pass
    // through the stream, which has its own epoch, is another producer. The JMSMessageID stays.
    if version >= TEXT_IDS_FROM {
        let session = delivery.queue.0.cast_signed();
        let value = (delivery.epoch.0 ^ (delivery.salt.0 >> 1)).cast_signed();
        let producer = EndpointId { connection: Text(b"ID:isthmus-stream"), session, value };
        let sequence = sequence.cast_signed();
        head.id = MessageId { text: Some(Text(&text)), producer, sequence, tag: 0 };
        // A local transaction's id is completed from the producer's.
        head.extras.transaction_id = None;
    }
    let mut out = Vec::with_capacity(256 + properties.len());
    head.write(&mut out);
    out
}
