//! Writes the commands of a connection with one session, one producer and any number of consumers.

use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::Typed;

use super::JmsMessage;
use super::messages::content;
use crate::codec::{
    EndpointId, MAGIC, Malformed, Message, MessageId, Put, Text, VERSION_MAX, WireDestination,
    types, values,
};
use crate::convert::stored::Head;

/// The frame of a `KeepAliveInfo`.
pub const KEEP_ALIVE: [u8; 10] = [0, 0, 0, 6, types::KEEP_ALIVE_INFO, 0, 0, 0, 0, 0];

/// The property with the id that a message had before [`Commands::replace_ids`].
const PREVIOUS_ID: &str = "x-isthmus-message-id";

const SESSION: i64 = 1;
const PRODUCER: i64 = 1;

/// The type of the `TransactionInfo` that lists prepared transactions.
const RECOVER: u8 = 5;

/// A step of a local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStep {
    /// Opens it.
    Begin = 0,
    /// Commits it.
    Commit = 2,
    /// Rolls it back.
    Rollback = 4,
}

/// What a consumer says of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It cannot be processed.
    Poison = 1,
    /// It has been processed.
    Consumed = 4,
}

/// How a consumer is served.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConsumerOptions {
    /// The limit on unacknowledged messages.
    pub prefetch: i32,
    /// The limit on a subscriber's backlog; 0 for none.
    pub pending_max: i32,
    /// Whether it leaves the messages in their queue.
    pub browses: bool,
    /// Whether it gets all of a queue's messages.
    pub exclusive: bool,
    /// Whether it gets retained messages.
    pub retroactive: bool,
    /// Its priority among a queue's consumers.
    pub priority: i8,
}

/// As `lastDeliveredSequenceId`: no unacknowledged message counts as delivered.
const NONE_DELIVERED: i64 = -1;

/// Writes the `WireFormatInfo` with which a connection begins.
pub fn greet(out: &mut Vec<u8>, inactivity_ms: u32) {
    let mut options = Vec::new();
    values::write_options(&mut options, inactivity_ms);
    out.put_frame(types::WIRE_FORMAT_INFO, |out| {
        out.extend_from_slice(MAGIC);
        out.put_i32(VERSION_MAX.into());
        out.put_bytes(Some(&options));
    });
}

/// What a consumer asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// Queue or topic.
    pub kind: Kind,
    /// Its name, which may have wildcards.
    pub destination: String,
    /// The selector that the broker applies.
    pub selector: Option<String>,
    /// The name of a durable subscription.
    pub subscription: Option<String>,
    /// Whether it leaves out what its own client publishes.
    pub no_local: bool,
}

/// See the module's documentation. Methods that ask for a response return its id.
pub struct Commands {
    version: u8,
    connection: Vec<u8>,
    last_id: i32,
    last_transaction: i64,
    last_sequence: i64,
    replaces_ids: bool,
}

fn put_destination(out: &mut Vec<u8>, kind: Kind, name: &str) {
    WireDestination::write(Some(WireDestination { kind, name: Text(&Text::encode(name)) }), out);
}

fn put_optional(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => out.put_str(text),
        None => out.push(0),
    }
}

impl Commands {
    /// `connection` must be unique: brokers discard messages whose producer and sequence repeat.
    pub fn new(version: u8, connection: &str) -> Commands {
        let connection = Text::encode(connection).into_owned();
        Commands {
            version,
            connection,
            last_id: 0,
            last_transaction: 0,
            last_sequence: 0,
            replaces_ids: false,
        }
    }

    /// Gives each message a new `JMSMessageID`. ActiveMQ's STOMP connector parses the producer and
    /// the sequence out of an id's text, so it refuses the acknowledgement of a message that kept its id.
    pub fn replace_ids(&mut self) {
        self.replaces_ids = true;
    }

    fn command(
        &mut self,
        out: &mut Vec<u8>,
        kind: u8,
        waits: bool,
        fields: impl FnOnce(&Commands, &mut Vec<u8>),
    ) -> i32 {
        self.last_id = self.last_id.wrapping_add(1);
        out.put_frame(kind, |out| {
            out.put_i32(self.last_id);
            out.push(waits.into());
            fields(self, out);
        });
        self.last_id
    }

    fn endpoint(&self, value: i64) -> EndpointId<'_> {
        EndpointId { connection: Text(&self.connection), session: SESSION, value }
    }

    fn put_connection(&self, out: &mut Vec<u8>) {
        out.put_object(types::CONNECTION_ID);
        out.put_text(Some(Text(&self.connection)));
    }

    fn put_transaction(&self, out: &mut Vec<u8>, number: Option<i64>) {
        let Some(number) = number else { return out.push(0) };
        out.put_object(types::LOCAL_TRANSACTION_ID);
        out.put_i64(number);
        self.put_connection(out);
    }

    /// Logs in.
    pub fn connect(
        &mut self,
        out: &mut Vec<u8>,
        client_id: &str,
        user: Option<&str>,
        password: Option<&str>,
    ) -> i32 {
        self.command(out, types::CONNECTION_INFO, true, |this, out| {
            this.put_connection(out);
            out.put_str(client_id);
            put_optional(out, password);
            put_optional(out, user);
            out.put_unset(2); // brokerPath, brokerMasterConnector
            out.extend([1, 1]); // manageable, clientMaster
            out.put_unset(3); // faultTolerant, failoverReconnect, clientIp
        })
    }

    /// Opens the session.
    pub fn open_session(&mut self, out: &mut Vec<u8>) -> i32 {
        self.command(out, types::SESSION_INFO, true, |this, out| {
            out.put_object(types::SESSION_ID);
            out.put_text(Some(Text(&this.connection)));
            out.put_i64(SESSION);
        })
    }

    /// Opens the producer. Without a destination, each message names its own.
    pub fn open_producer(&mut self, out: &mut Vec<u8>, to: Option<&Destination>) -> i32 {
        self.command(out, types::PRODUCER_INFO, true, |this, out| {
            this.endpoint(PRODUCER).write(out, types::PRODUCER_ID);
            match to {
                Some(to) => put_destination(out, to.kind(), &to.name()),
                None => out.push(0),
            }
            out.put_unset(6); // brokerPath, dispatchAsync, windowSize
        })
    }

    /// Creates the temporary queue `name`, which must begin with the connection's id.
    pub fn create_temporary_queue(&mut self, out: &mut Vec<u8>, name: &str) -> i32 {
        self.create_destination(out, Kind::TemporaryQueue, name)
    }

    /// Creates a destination.
    pub fn create_destination(&mut self, out: &mut Vec<u8>, kind: Kind, name: &str) -> i32 {
        self.command(out, types::DESTINATION_INFO, true, |this, out| {
            this.put_connection(out);
            put_destination(out, kind, name);
            out.put_unset(10); // operationType, timeout, brokerPath
        })
    }

    /// Opens the consumer with this number.
    pub fn consume(
        &mut self,
        out: &mut Vec<u8>,
        number: i64,
        how: &Consumer,
        prefetch: u16,
    ) -> i32 {
        let options = ConsumerOptions { prefetch: prefetch.into(), ..ConsumerOptions::default() };
        self.open_consumer(out, number, how, options)
    }

    /// Opens a consumer with this number that leaves the messages in `queue`.
    pub fn browse(&mut self, out: &mut Vec<u8>, number: i64, queue: &str, prefetch: u16) -> i32 {
        let (kind, destination) = (Kind::Queue, queue.to_owned());
        let how =
            Consumer { kind, destination, selector: None, subscription: None, no_local: false };
        let options = ConsumerOptions {
            prefetch: prefetch.into(),
            browses: true,
            ..ConsumerOptions::default()
        };
        self.open_consumer(out, number, &how, options)
    }

    /// Opens any kind of consumer.
    pub fn open_consumer(
        &mut self,
        out: &mut Vec<u8>,
        number: i64,
        how: &Consumer,
        options: ConsumerOptions,
    ) -> i32 {
        self.command(out, types::CONSUMER_INFO, true, |this, out| {
            this.endpoint(number).write(out, types::CONSUMER_ID);
            out.push(options.browses.into());
            put_destination(out, how.kind, &how.destination);
            out.put_i32(options.prefetch);
            out.put_i32(options.pending_max);
            out.push(1); // dispatchAsync
            put_optional(out, how.selector.as_deref());
            out.push(0); // clientId
            put_optional(out, how.subscription.as_deref());
            out.push(how.no_local.into());
            out.extend([
                options.exclusive.into(),
                options.retroactive.into(),
                options.priority.cast_unsigned(),
            ]);
            out.put_unset(6); // brokerPath, additionalPredicate, three flags, networkConsumerPath
        })
    }

    /// Changes a consumer's prefetch.
    pub fn set_prefetch(&mut self, out: &mut Vec<u8>, number: i64, prefetch: i32) {
        self.command(out, types::CONSUMER_CONTROL, false, |this, out| {
            out.put_unset(2); // destination, close
            this.endpoint(number).write(out, types::CONSUMER_ID);
            out.put_i32(prefetch);
            out.put_unset(3); // flush, start, stop
        });
    }

    /// Closes a consumer. What it has not acknowledged does not count as a failed delivery.
    pub fn close_consumer(&mut self, out: &mut Vec<u8>, number: i64) -> i32 {
        self.close_consumer_after(out, number, None)
    }

    /// Closes a consumer whose application may have seen the deliveries up to this tag.
    pub fn close_consumer_after(
        &mut self,
        out: &mut Vec<u8>,
        number: i64,
        seen: Option<i64>,
    ) -> i32 {
        self.command(out, types::REMOVE_INFO, true, |this, out| {
            this.endpoint(number).write(out, types::CONSUMER_ID);
            out.put_i64(seen.unwrap_or(NONE_DELIVERED));
        })
    }

    /// Deletes a durable subscription.
    pub fn unsubscribe(&mut self, out: &mut Vec<u8>, client_id: &str, name: &str) -> i32 {
        self.command(out, types::REMOVE_SUBSCRIPTION_INFO, true, |this, out| {
            this.put_connection(out);
            out.put_str(name);
            out.put_str(client_id);
        })
    }

    /// Acknowledges deliveries, each given as its [`Dispatch::ticket`](super::Dispatch::ticket). That
    /// happens in a transaction, because ActiveMQ syncs only those acknowledgements to disk.
    pub fn acknowledge(&mut self, out: &mut Vec<u8>, tickets: &[Ticket]) -> i32 {
        self.last_transaction += 1;
        let number = self.last_transaction;
        self.transact(out, number, TransactionStep::Begin, false);
        for ticket in tickets {
            self.settle(out, ticket, Verdict::Consumed, Some(number), false);
        }
        self.transact(out, number, TransactionStep::Commit, true)
    }

    /// Settles one delivery, and asks for a response if the caller `waits`.
    pub fn settle(
        &mut self,
        out: &mut Vec<u8>,
        ticket: &Ticket,
        verdict: Verdict,
        transaction: Option<i64>,
        waits: bool,
    ) -> i32 {
        self.command(out, types::MESSAGE_ACK, waits, |this, out| {
            let (destination, id) = ticket.encoded.split_at(ticket.id_at);
            out.extend_from_slice(destination);
            this.put_transaction(out, transaction);
            this.endpoint(ticket.consumer).write(out, types::CONSUMER_ID);
            out.push(verdict as u8);
            out.extend_from_slice(id);
            out.extend_from_slice(id);
            out.put_i32(1);
            out.push(0); // poisonCause
        })
    }

    /// Takes a step of the transaction with this number.
    pub fn transact(
        &mut self,
        out: &mut Vec<u8>,
        number: i64,
        step: TransactionStep,
        waits: bool,
    ) -> i32 {
        self.command(out, types::TRANSACTION_INFO, waits, |this, out| {
            this.put_connection(out);
            this.put_transaction(out, Some(number));
            out.push(step as u8);
        })
    }

    /// Asks for the prepared XA transactions of all clients.
    pub fn recover(&mut self, out: &mut Vec<u8>) -> i32 {
        self.command(out, types::TRANSACTION_INFO, true, |this, out| {
            this.put_connection(out);
            this.put_transaction(out, None);
            out.push(RECOVER);
        })
    }

    /// Sends a message under a new ID.
    pub fn send_new(
        &mut self,
        out: &mut Vec<u8>,
        message: &JmsMessage<'_>,
        transaction: Option<i64>,
        waits: bool,
    ) -> i32 {
        self.last_sequence += 1;
        self.command(out, message.body.kind(), waits, |this, out| {
            let (producer, sequence) = (this.endpoint(PRODUCER), this.last_sequence);
            let mut encoded = Vec::new();
            this.put_transaction(&mut encoded, transaction);
            let id = MessageId { text: None, producer, sequence, tag: 0 };
            message.write(out, id, &encoded, this.version);
        })
    }

    /// Sends a message with a stored `head`. It keeps its `JMSMessageID`, but gets this producer's
    /// sequence: a broker that had it before would discard it as a duplicate.
    ///
    /// # Errors
    /// If the head cannot be read.
    pub fn send(
        &mut self,
        out: &mut Vec<u8>,
        (kind, name): (Kind, &str),
        original: Option<(Kind, &str)>,
        head: &[u8],
        body: &[u8],
    ) -> Result<i32, Malformed> {
        let head = Head::read(head)?;
        let (name, content) = (Text::encode(name), content(&head, body));
        let original = original.map(|(kind, name)| (kind, Text::encode(name)));
        let has_id = head.id != MessageId::default();
        let mut id = has_id.then(|| head.id.to_text());
        let properties = id.take_if(|_| self.replaces_ids).map(|id| {
            let added = [(PREVIOUS_ID.to_owned(), Typed::String(id))];
            values::edited_map(head.properties.unwrap_or_default(), |it| it != PREVIOUS_ID, &added)
        });
        let id = id.as_deref().map(Text::encode);
        self.last_sequence += 1;
        Ok(self.command(out, head.kind, true, |this, out| {
            let (producer, sequence) = (this.endpoint(PRODUCER), this.last_sequence);
            let message = Message {
                destination: Some(WireDestination { kind, name: Text(&name) }),
                original_destination: original
                    .as_ref()
                    .map(|(kind, name)| WireDestination { kind: *kind, name: Text(name) }),
                id: MessageId { text: id.as_deref().map(Text), producer, sequence, tag: 0 },
                fields: head.fields,
                content: content.as_deref(),
                compressed: head.extras.compressed.is_some(),
                properties: properties.as_deref().or(head.properties),
                user: head.user,
                ..Message::default()
            };
            message.write(out, this.version);
        }))
    }

    /// Ends the connection. Call [`Commands::shut_down`] after the response.
    pub fn disconnect(&mut self, out: &mut Vec<u8>) -> i32 {
        self.command(out, types::REMOVE_INFO, true, |this, out| {
            this.put_connection(out);
            out.put_i64(NONE_DELIVERED);
        })
    }

    /// Announces that the socket is closed on purpose.
    pub fn shut_down(&mut self, out: &mut Vec<u8>) {
        self.command(out, types::SHUTDOWN_INFO, false, |_, _| {});
    }
}

/// What an acknowledgement repeats of a delivery.
pub struct Ticket {
    pub(super) consumer: i64,
    /// The destination, and from `id_at` on the message id.
    pub(super) encoded: Vec<u8>,
    pub(super) id_at: usize,
}
