//! Bounded queues that receive copies of other queues' messages. Each has a number.
//!
//! RabbitMQ nacks a publish whose queue is deleted before it has confirmed, so a tap must outlive its
//! bindings, also when this broker crashes. The bindings therefore lead to an auto-delete exchange,
//! the inlet, whose alternate exchange fills the tap. The inlet's only binding leads to an exclusive
//! queue, the anchor, which gets no message. When the connection ends, RabbitMQ deletes the anchor and
//! with it all inlets. The taps expire later.

use std::time::Duration;

use isthmus_amqp091::client::method::Argument::{Bits, Fields, Long, LongLong, Name, Short};
use isthmus_amqp091::client::method::{self, TICKET};
use isthmus_amqp091::client::{Delivery, Incoming};
use isthmus_model::{BindingDef, Table, Value};

use super::calls::Calls;
use super::connection::Connection;
use crate::end::Failure;

pub(crate) const LENGTH_MAX: u32 = 1000;
pub(crate) const BYTES_MAX: u32 = 1 << 20;
const PREFETCH: u16 = 20;

/// How long a tap without a consumer remains.
const EXPIRES_MS: i64 = 60_000;

/// Time for taps to confirm the publishes that were routed before their inlets were deleted.
const CONFIRM_PAUSE: Duration = Duration::from_secs(1);

/// Bits of `exchange.declare`. An internal exchange is not federated.
const AUTO_DELETE_INTERNAL: u8 = 0b1100;

/// Bits of `queue.declare` and of `basic.consume`.
const DURABLE: u8 = 2;
const EXCLUSIVE: u8 = 4;
const NO_WAIT: u8 = 8;

pub(crate) struct Taps {
    pub(crate) connection: Connection,
    pub(crate) prefix: String,
}

/// RabbitMQ does not federate a queue that has it.
const PURPOSE: (&str, &str) = ("x-internal-purpose", "rehearsal");

fn texts(entries: &[(&str, &str)]) -> Table {
    let entry = |(key, text): &(&str, &str)| ((*key).to_owned(), Value::String((*text).to_owned()));
    Table(entries.iter().map(entry).collect())
}

impl Taps {
    pub(crate) fn name(&self, number: usize) -> String {
        format!("{}.{number}", self.prefix)
    }

    fn inlet(&self, number: usize) -> String {
        format!("{}.{number}.in", self.prefix)
    }

    /// Call it first. The anchor's name is the prefix.
    pub(crate) async fn declare_anchor(&mut self) -> Result<(), Failure> {
        let arguments = texts(&[("x-queue-type", "classic"), PURPOSE]);
        self.connection.declare_queue(&self.prefix, EXCLUSIVE, &arguments).await.map(drop)
    }

    /// Declares an exchange that ends with `queue`. Its binding key is the queue's name.
    async fn declare_exchange(
        &mut self,
        (name, kind): (&str, &str),
        arguments: &Table,
        queue: &str,
    ) -> Result<(), Failure> {
        self.connection.declare_exchange(name, kind, AUTO_DELETE_INTERNAL, arguments).await?;
        self.connection.bind_queue(queue, name, queue).await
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
            ("x-expires", Value::Int(EXPIRES_MS)),
            (PURPOSE.0, Value::String(PURPOSE.1.into())),
        ];
        let arguments = Table(arguments.map(|(key, value)| (key.to_owned(), value)).into());
        // Recent releases refuse a transient queue that is not exclusive.
        self.connection.declare_queue(&name, DURABLE, &arguments).await?;
        let (inlet, outlet, anchor) =
            (self.inlet(number), format!("{name}.out"), self.prefix.clone());
        self.declare_exchange((&outlet, "fanout"), &Table::default(), &name).await?;
        let arguments = texts(&[("alternate-exchange", &outlet)]);
        self.declare_exchange((&inlet, "direct"), &arguments, &anchor).await
    }

    pub(crate) async fn bind(&mut self, number: usize, like: &BindingDef) -> Result<(), Failure> {
        let (name, BindingDef { source, routing_key, arguments, .. }) = (self.inlet(number), like);
        let bind =
            [TICKET, Name(&name), Name(source), Name(routing_key), Bits(0), Fields(arguments)];
        self.connection.run(method::EXCHANGE_BIND, &bind).await
    }

    /// Call it before [`Taps::consume`].
    pub(crate) async fn backlog(&mut self, number: usize) -> Result<u32, Failure> {
        let name = self.name(number);
        Ok(self.connection.look_up_queue(&name).await?.0)
    }

    pub(crate) fn consume(&mut self, number: usize) {
        let (name, tag, none) = (self.name(number), number.to_string(), Table::default());
        self.connection.send(method::QOS, &[Long(0), Short(PREFETCH), Bits(0)]);
        let consume = [TICKET, Name(&name), Name(&tag), Bits(NO_WAIT), Fields(&none)];
        self.connection.send(method::CONSUME, &consume);
    }

    /// Removes the bindings of a tap.
    pub(crate) fn unbind(&mut self, number: usize) {
        self.connection
            .send(method::EXCHANGE_DELETE, &[TICKET, Name(&self.inlet(number)), Bits(0)]);
    }

    /// Deletes the first `count` taps, which are all unbound, without waiting for their expiry.
    pub(crate) async fn close(mut self, count: usize) -> Result<(), Failure> {
        // Its reply follows those of the deletions.
        self.connection.call(method::QOS, &[Long(0), Short(PREFETCH), Bits(0)]).await?;
        tokio::time::sleep(CONFIRM_PAUSE).await;
        for number in 0..count {
            let name = self.name(number);
            self.connection.delete_queue(&name, 0).await?;
        }
        self.connection.close().await
    }

    /// The next copy, with the number of its tap. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<(usize, Delivery), Failure> {
        loop {
            match self.connection.poll()? {
                Some(Incoming::Delivery(delivery)) if !delivery.is_returned => {
                    let consumer =
                        String::from_utf8_lossy(self.connection.decoder.consumer_tag()).parse();
                    if let Ok(number) = consumer {
                        self.connection.send(method::ACK, &[LongLong(delivery.tag), Bits(0)]);
                        return Ok((number, delivery));
                    }
                }
                Some(_) => {}
                None => self.connection.wire.exchange(true).await?,
            }
        }
    }
}
