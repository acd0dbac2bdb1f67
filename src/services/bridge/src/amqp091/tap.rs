//! Exclusive, bounded queues that receive copies of other queues' messages. Each has a number.

use isthmus_amqp091::client::method::Argument::{Bits, Fields, Long, LongLong, Name, Short};
use isthmus_amqp091::client::method::{self, TICKET};
use isthmus_model::{BindingDef, Table, Value};

use super::connection::Connection;
use super::decode::{Content, Event};
use crate::end::Failure;

pub(crate) const LENGTH_MAX: u32 = 1000;
pub(crate) const BYTES_MAX: u32 = 1 << 20;
const PREFETCH: u16 = 20;

/// Bits of `queue.declare` and of `basic.consume`.
const EXCLUSIVE: u8 = 4;
const NO_WAIT: u8 = 8;

pub(crate) struct Taps {
    pub(crate) connection: Connection,
    pub(crate) prefix: String,
}

impl Taps {
    pub(crate) fn name(&self, number: usize) -> String {
        format!("{}.{number}", self.prefix)
    }

    /// Its arguments override policies, which could make a full tap reject publishes, or dead-letter
    /// copies into an application's queue. No exchange has the tap's name.
    pub(crate) async fn declare(&mut self, number: usize) -> Result<(), Failure> {
        let name = self.name(number);
        let arguments = [
            ("x-queue-type", Value::String("classic".into())),
            ("x-max-length", Value::Int(LENGTH_MAX.into())),
            ("x-max-length-bytes", Value::Int(BYTES_MAX.into())),
            ("x-overflow", Value::String("drop-head".into())),
            ("x-dead-letter-exchange", Value::String(name.clone())),
            // RabbitMQ does not federate a queue that has it.
            ("x-internal-purpose", Value::String("rehearsal".into())),
        ];
        let arguments = Table(arguments.map(|(key, value)| (key.to_owned(), value)).into());
        let declare = [TICKET, Name(&name), Bits(EXCLUSIVE), Fields(&arguments)];
        self.connection.call(method::DECLARE, &declare).await.map(drop)
    }

    pub(crate) async fn bind(&mut self, number: usize, like: &BindingDef) -> Result<(), Failure> {
        let (name, BindingDef { source, routing_key, arguments, .. }) = (self.name(number), like);
        let bind =
            [TICKET, Name(&name), Name(source), Name(routing_key), Bits(0), Fields(arguments)];
        self.connection.call(method::BIND, &bind).await.map(drop)
    }

    /// Call it before [`Taps::consume`].
    pub(crate) async fn backlog(&mut self, number: usize) -> Result<u32, Failure> {
        self.connection.look_up(&self.name(number));
        self.connection.expect(method::DECLARE_OK).await
    }

    pub(crate) fn consume(&mut self, number: usize) {
        let (name, tag, none) = (self.name(number), number.to_string(), Table::default());
        self.connection.decoder.consumer_tag.get_or_insert_default();
        self.connection.send(method::QOS, &[Long(0), Short(PREFETCH), Bits(0)]);
        let consume = [TICKET, Name(&name), Name(&tag), Bits(NO_WAIT), Fields(&none)];
        self.connection.send(method::CONSUME, &consume);
    }

    pub(crate) fn delete(&mut self, number: usize) {
        self.connection.send(method::DELETE, &[TICKET, Name(&self.name(number)), Bits(0)]);
    }

    /// The next copy, with the number of its tap. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<(usize, Content), Failure> {
        loop {
            match self.connection.poll()? {
                Some(Event::Content(content)) => {
                    let consumer = self.connection.decoder.consumer_tag.as_deref();
                    let number = String::from_utf8_lossy(consumer.unwrap_or_default()).parse();
                    if let (Ok(number), Some(tag)) = (number, content.tag) {
                        self.connection.send(method::ACK, &[LongLong(tag), Bits(0)]);
                        return Ok((number, content));
                    }
                }
                Some(_) => {}
                None => self.connection.wire.exchange(true).await?,
            }
        }
    }
}
