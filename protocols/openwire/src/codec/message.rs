//! Messages, as producers send them and consumers get them.

use super::{
    EndpointId, Malformed, MessageId, Put, Reader, Text, TransactionRef, WireDestination, types,
};

/// A local transaction id up to its connection: two bytes for the type, and the number.
const LOCAL_ID_BYTES: usize = 10;

/// Whether `id` is a valid [`Message::transaction_id`], which is copied into frames as it is.
pub(crate) fn is_transaction_id(id: &[u8]) -> bool {
    let mut r = Reader(id);
    match id {
        [1..=255, types::LOCAL_TRANSACTION_ID, ..] => id.len() == LOCAL_ID_BYTES,
        _ => matches!(TransactionRef::read(&mut r), Ok(Some(_))) && r.0.is_empty(),
    }
}

/// The JMS header fields, which are adjacent on the wire and the same in all versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fields<'a> {
    /// `JMSXGroupID`.
    pub group: Option<Text<'a>>,
    /// `JMSXGroupSeq`.
    pub group_sequence: i32,
    /// `JMSCorrelationID`.
    pub correlation_id: Option<Text<'a>>,
    /// `JMSDeliveryMode`.
    pub persistent: bool,
    /// `JMSExpiration`, in milliseconds since 1970; 0 for never.
    pub expiration: i64,
    /// `JMSPriority`.
    pub priority: u8,
    /// `JMSReplyTo`.
    pub reply_to: Option<WireDestination<'a>>,
    /// `JMSTimestamp`, in milliseconds since 1970; 0 for none.
    pub timestamp: i64,
    /// `JMSType`.
    pub subject: Option<Text<'a>>,
}

impl<'a> Fields<'a> {
    /// The fields of a delayed message. As in ActiveMQ, its time to live begins when it is due.
    pub(crate) fn postponed(mut self, delay_ms: u32) -> Fields<'a> {
        if self.timestamp > 0 && self.expiration > 0 {
            self.timestamp = self.timestamp.saturating_add(delay_ms.into());
            self.expiration = self.expiration.saturating_add(delay_ms.into());
        }
        self
    }

    #[inline]
    pub(crate) fn read(r: &mut Reader<'a>) -> Result<Fields<'a>, Malformed> {
        Ok(Fields {
            group: r.text()?,
            group_sequence: r.i32()?,
            correlation_id: r.text()?,
            persistent: r.bool()?,
            expiration: r.i64()?,
            priority: r.u8()?,
            reply_to: WireDestination::read(r)?,
            timestamp: r.i64()?,
            subject: r.text()?,
        })
    }

    #[inline]
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.put_text(self.group);
        out.put_i32(self.group_sequence);
        out.put_text(self.correlation_id);
        out.push(self.persistent.into());
        out.put_i64(self.expiration);
        out.push(self.priority);
        WireDestination::write(self.reply_to, out);
        out.put_i64(self.timestamp);
        out.put_text(self.subject);
    }
}

/// A message, without the fields that only networks of ActiveMQ brokers use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message<'a> {
    /// Where it is sent to, or delivered from.
    pub destination: Option<WireDestination<'a>>,
    pub(crate) transaction: Option<TransactionRef>,
    /// The same, encoded, for `JMSXProducerTXID`. A local id lacks its connection, which is the
    /// producer's.
    pub(crate) transaction_id: Option<&'a [u8]>,
    pub(crate) original_destination: Option<WireDestination<'a>>,
    /// Its id.
    pub id: MessageId<'a>,
    /// Its header fields.
    pub fields: Fields<'a>,
    /// Its body, in the form of its type.
    pub content: Option<&'a [u8]>,
    /// Its properties, as an encoded map.
    pub properties: Option<&'a [u8]>,
    /// The encoded object of an advisory. Only written.
    pub(crate) advisory: Option<&'a [u8]>,
    /// Whether `content` is deflated.
    pub compressed: bool,
    /// How often it was delivered before.
    pub redeliveries: i32,
    /// `JMSXUserID`. Only written: a client does not get to say who it is.
    pub(crate) user: Option<Text<'a>>,
    /// `JMSXGroupFirstForConsumer`. Only written.
    pub(crate) first_of_group: bool,
    /// `JMSActiveMQBrokerInTime` and `…OutTime`, in milliseconds since 1970. Only written.
    pub(crate) broker_times: (i64, i64),
}

impl<'a> Message<'a> {
    /// Reads what follows the command's id and flag, as far as it is of use.
    #[inline]
    pub fn read(r: &mut Reader<'a>, version: u8) -> Result<Message<'a>, Malformed> {
        EndpointId::read(r, types::PRODUCER_ID)?;
        let (destination, encoded) = (WireDestination::read(r)?, r.0);
        let transaction = TransactionRef::read(r)?;
        let transaction_id = transaction.as_ref().map(|id| match id {
            TransactionRef::Local(_) => &encoded[..LOCAL_ID_BYTES],
            TransactionRef::Xa(_) => &encoded[..encoded.len() - r.0.len()],
        });
        let original_destination = WireDestination::read(r)?;
        let id = MessageId::read(r, version)?.ok_or(Malformed::Null)?;
        TransactionRef::read(r)?; // originalTransactionId
        let (fields, content, properties) = (Fields::read(r)?, r.bytes()?, r.bytes()?);
        // Any object could follow here, and the consumer's client would build it.
        if let Some(kind) = r.object()? {
            return Err(Malformed::Type(kind));
        }
        EndpointId::read(r, types::CONSUMER_ID)?; // targetConsumerId
        Ok(Message {
            destination,
            transaction,
            transaction_id,
            original_destination,
            id,
            fields,
            content,
            properties,
            compressed: r.bool()?,
            redeliveries: r.i32()?,
            ..Message::default()
        })
    }

    /// Writes what follows the command's id and flag.
    pub fn write(&self, out: &mut Vec<u8>, version: u8) {
        self.write_before_content(out, version);
        out.put_bytes(self.content);
        self.write_after_content(out, version);
    }

    #[inline]
    pub(crate) fn write_before_content(&self, out: &mut Vec<u8>, version: u8) {
        self.id.producer.write(out, types::PRODUCER_ID);
        WireDestination::write(self.destination, out);
        match self.transaction_id {
            None => out.push(0),
            Some(id) => {
                out.extend_from_slice(id);
                if id.len() == LOCAL_ID_BYTES && id[1] == types::LOCAL_TRANSACTION_ID {
                    out.put_object(types::CONNECTION_ID);
                    out.put_text(Some(self.id.producer.connection));
                }
            }
        }
        WireDestination::write(self.original_destination, out);
        self.id.write(out, version);
        out.push(0); // originalTransactionId
        self.fields.write(out);
    }

    #[inline]
    pub(crate) fn write_after_content(&self, out: &mut Vec<u8>, version: u8) {
        out.put_bytes(self.properties);
        match self.advisory {
            Some(object) => out.extend_from_slice(object),
            None => out.push(0),
        }
        out.push(0); // targetConsumerId
        out.push(self.compressed.into());
        out.put_i32(self.redeliveries);
        out.put_unset(9); // brokerPath, arrival
        out.put_text(self.user);
        match version {
            1 => out.put_unset(1), // recievedByDFBridge
            2 => out.put_unset(2), // and droppable
            _ => {
                out.put_unset(3); // and cluster
                out.put_i64(self.broker_times.0);
                out.put_i64(self.broker_times.1);
            }
        }
        if version >= 10 {
            out.push(self.first_of_group.into());
        }
    }
}
