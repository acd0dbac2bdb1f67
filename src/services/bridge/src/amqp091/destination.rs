//! Publishes to another broker, with confirms and as mandatory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::ReplyCode;
use isthmus_amqp091::client::method::Argument::{Bits, Fields, Name};
use isthmus_amqp091::client::method::{self, CHANNEL, TICKET};
use isthmus_amqp091::client::{self, Delivery, HEADER_BYTES, Incoming};
use isthmus_amqp091::codec::fields::Fields as Properties;
use isthmus_model::Table;

use super::calls::Calls;
use super::connection::Connection;
use super::head;
use crate::context::Context;
use crate::definition::{Queue, Uri};
use crate::end::{Cause, Destination, Failure, Verdict, Work};
use crate::message::Message;
use crate::meter::{Part, State};
use crate::migration::address::rollback_exchange;
use crate::migration::requests::ReplyQueues;
use crate::rabbitmq::round_trip;
use crate::wire::longest_transfer;

const MANDATORY: u8 = 1;
const DURABLE_AUTO_DELETE: u8 = 0b110;

struct AmqpDestination {
    cx: Arc<Context>,
    connection: Connection,
    /// Whether the bridge declares its destination queue.
    has_queue: bool,
    /// The number of the last publish on this channel.
    last_tag: u64,
    proven: Proven,
    rollback: Option<Rollback>,
    reply_queues: ReplyQueues,
}

/// What a move's bridge back to a queue knows about its connection.
struct Rollback {
    queue: String,
    exchange: String,
    /// The exchanges that have been bound to that one.
    entrances: BTreeSet<String>,
    /// Whether the server accepts other users' `user-id`; `None` until a message has one.
    may_impersonate: Option<bool>,
}

async fn declare_fanout(connection: &mut Connection, name: &str) -> Result<(), Failure> {
    connection.declare_exchange(name, "fanout", DURABLE_AUTO_DELETE, &Table::default()).await
}

/// What the server has confirmed on this connection.
///
/// For an oversized message or a missing exchange it closes the channel, and the confirms of earlier
/// messages are lost. So a message that may cause this begins a new batch, or they would be repeated.
struct Proven {
    body_bytes: usize,
    /// `None` if all messages go to the same exchange.
    exchanges: Option<BTreeSet<String>>,
}

impl Proven {
    /// Servers are assumed to accept this size.
    const BODY_BYTES_MIN: usize = 64 << 10;
    const EXCHANGES_MAX: usize = 10_000;

    fn lacks(&self, exchange: &str) -> bool {
        self.exchanges.as_ref().is_some_and(|known| {
            !exchange.is_empty() && known.len() < Self::EXCHANGES_MAX && !known.contains(exchange)
        })
    }

    fn covers(&self, message: &Message) -> bool {
        message.body.len() <= self.body_bytes.max(Self::BODY_BYTES_MIN)
            && !self.lacks(&message.exchange)
    }

    fn add(&mut self, message: &Message) {
        self.body_bytes = self.body_bytes.max(message.body.len());
        if self.lacks(&message.exchange) {
            self.exchanges.get_or_insert_default().insert(message.exchange.clone());
        }
    }
}

/// By their tags: each message's place in its batch, and the head that it was sent with.
type Unconfirmed = BTreeMap<u64, (usize, Vec<u8>)>;

pub(crate) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    queue: Option<&Queue>,
) -> Result<Box<dyn Destination>, Failure> {
    let mut connection = Connection::open(cx, uris).await?;
    *cx.meter.destination_cluster.lock() = connection.cluster_name();
    let found = match (queue, cx.definition.changes.fixed_exchange()) {
        (Some(queue), _) => connection.ensure_queue(queue, cx.is_test).await.map(drop),
        (None, None | Some("")) => Ok(()),
        (None, Some(exchange)) => connection.look_up_exchange(exchange).await,
    };
    match found {
        // A user may be allowed to publish and nothing else. Publishing shows what is missing.
        Err(_) if connection.is_closed_with(ReplyCode::AccessRefused) => {
            connection.open_channel().await?
        }
        found => found?,
    }
    let mut rollback = None;
    if let (Some(exchange), Some(queue), false) = (rollback_exchange(cx), queue, cx.is_test) {
        declare_fanout(&mut connection, &exchange).await?;
        connection.bind_queue(&queue.name, &exchange, "").await?;
        let (queue, entrances) = (queue.name.clone(), BTreeSet::new());
        rollback = Some(Rollback { queue, exchange, entrances, may_impersonate: None });
    }
    connection.call(method::CONFIRM_SELECT, &[Bits(0)]).await?;
    Ok(Box::new(AmqpDestination {
        cx: Arc::clone(cx),
        connection,
        has_queue: queue.is_some(),
        last_tag: 0,
        rollback,
        reply_queues: ReplyQueues::default(),
        proven: Proven {
            body_bytes: 0,
            exchanges: cx.definition.changes.fixed_exchange().is_none().then(BTreeSet::new),
        },
    }))
}

/// Deletes the exchange of a rollback, if the bridge has one. Its entrances are auto-delete.
pub(crate) async fn retire(cx: &Context, uris: &[Uri]) -> Result<(), Failure> {
    let Some(exchange) = rollback_exchange(cx) else { return Ok(()) };
    let mut connection = Connection::open(cx, uris).await?;
    connection.delete_exchange(&exchange).await?;
    connection.close().await
}

impl AmqpDestination {
    /// Prepares the server for a batch of a rollback.
    async fn prepare_rollback(&mut self, batch: &[Message]) -> Result<(), Failure> {
        let Some(rollback) = &mut self.rollback else { return Ok(()) };
        for Message { exchange, .. } in batch {
            let is_entrance =
                exchange.strip_prefix(&rollback.exchange).is_some_and(|it| !it.is_empty());
            if is_entrance && !rollback.entrances.contains(exchange) {
                declare_fanout(&mut self.connection, exchange).await?;
                let (to, none) = (Name(&rollback.exchange), Table::default());
                let bind = [TICKET, to, Name(exchange), Name(""), Bits(0), Fields(&none)];
                self.connection.call(method::EXCHANGE_BIND, &bind).await?;
                rollback.entrances.insert(exchange.clone());
            }
        }
        if rollback.may_impersonate.is_some()
            || !batch.iter().any(|it| round_trip::verified_user(it).is_some())
        {
            return Ok(());
        }
        round_trip::ensure_signing_key(&self.cx).await?;
        // No queue and no user has this name.
        let name = rollback.exchange.as_bytes();
        let head = Properties { user_id: Some(name), ..Properties::default() }.write();
        let publish = [TICKET, Name(""), Name(&rollback.exchange), Bits(0)];
        self.connection.send(method::PUBLISH, &publish);
        write_content(&mut self.connection, &head, &[]);
        self.last_tag += 1;
        let result = self.connection.call(method::CONFIRM_SELECT, &[Bits(0)]).await;
        let is_refused = result.is_err() && !self.connection.is_open();
        rollback.may_impersonate = Some(!is_refused);
        if is_refused { self.reopen_channel().await } else { result.map(drop) }
    }

    async fn reopen_channel(&mut self) -> Result<(), Failure> {
        self.connection.open_channel().await?;
        self.last_tag = 0;
        self.connection.call(method::CONFIRM_SELECT, &[Bits(0)]).await.map(drop)
    }

    /// Appends the frames of `message`. Returns its head, or why it cannot be sent.
    fn write(&mut self, message: &Message) -> Result<Vec<u8>, &'static str> {
        let Message { exchange, routing_key, body, .. } = message;
        let goes_back =
            self.cx.definition.migration.is_some() && self.connection.rabbitmq().is_some();
        let trusts_user_id = self.cx.definition.trusts_user_id
            || self.rollback.as_ref().is_some_and(|it| it.may_impersonate == Some(true));
        let (head, body) =
            match goes_back.then(|| crate::rabbitmq::forms::wrapped(message)).flatten() {
                Some(wrapped) => wrapped,
                None => (head::encode(message, trusts_user_id), body.clone()),
            };
        let exact =
            goes_back.then(|| crate::rabbitmq::pair::with_binary_properties(message, &head));
        let head = exact.flatten().unwrap_or(head);
        let returnable = self.rollback.as_ref().and_then(|Rollback { queue, .. }| {
            let resets_deaths = self.connection.rabbitmq() >= Some(4);
            round_trip::prepare(&self.cx, message, (&head, queue), resets_deaths)
        });
        let head = returnable.unwrap_or(head);
        if exchange.len().max(routing_key.len()) > 255 {
            return Err("its exchange or routing key is longer than 255 bytes");
        }
        if HEADER_BYTES + head.len() > self.connection.payload_max {
            return Err("its headers do not fit into one frame");
        }
        self.connection
            .send(method::PUBLISH, &[TICKET, Name(exchange), Name(routing_key), Bits(MANDATORY)]);
        write_content(&mut self.connection, &head, &body);
        self.last_tag += 1;
        Ok(head)
    }

    async fn publish(
        &mut self,
        batch: &[Message],
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let mut unanswerable = self.reply_queues.refusals(&self.cx, batch).await?;
        let mut unconfirmed = Unconfirmed::new();
        self.connection.wire.transfer = longest_transfer(batch);
        for (at, message) in batch.iter().enumerate() {
            if let Some(reason) = unanswerable.remove(&at) {
                verdicts[at] = Verdict::Rejected(reason);
                continue;
            }
            if !unconfirmed.is_empty() && !self.proven.covers(message) {
                break;
            }
            verdicts[at] = match self.write(message) {
                Ok(head) => {
                    unconfirmed.insert(self.last_tag, (at, head));
                    Verdict::InDoubt
                }
                Err(reason) => Verdict::Rejected(reason.to_owned()),
            };
        }
        self.connection.wire.note_progress();
        let nacked = Verdict::Retry(Failure::new(
            State::Full,
            "the server refused a message (basic.nack); a queue there is full or unavailable",
        ));
        while !unconfirmed.is_empty() {
            match self.connection.poll()? {
                Some(Incoming::Confirm { tag, multiple, is_ack }) => {
                    for (_, (at, _)) in
                        unconfirmed.extract_if(if multiple { 0 } else { tag }..=tag, |_, _| true)
                    {
                        self.proven.add(&batch[at]);
                        if verdicts[at] == Verdict::InDoubt {
                            verdicts[at] = if is_ack { Verdict::Accepted } else { nacked.clone() };
                        }
                    }
                    self.connection.wire.note_progress();
                    self.cx.meter.note_confirmation();
                }
                // Opening the destination again declares the queue.
                Some(Incoming::Delivery(_)) if self.has_queue => {
                    return Err(Failure::unroutable(&batch[0]));
                }
                Some(Incoming::Delivery(returned)) => {
                    mark_returned(&returned, &unconfirmed, batch, verdicts)?
                }
                Some(_) => {}
                None => self.wait().await?,
            }
        }
        Ok(())
    }

    /// A server that blocks publishers is waited for without a limit: a new connection would be
    /// blocked too, and would repeat the batch.
    async fn wait(&mut self) -> Result<(), Failure> {
        if let Some(reason) = &self.connection.blocked {
            let failure =
                Failure::new(State::Blocked, format!("the server blocks publishers: {reason}"));
            self.cx.meter.fail(Part::Destination, &failure, Duration::ZERO);
            self.connection.wire.note_progress();
        }
        self.connection.wire.check_progress()?;
        self.connection.wire.exchange(true).await
    }
}

fn write_content(connection: &mut Connection, head: &[u8], body: &[u8]) {
    client::write_content(&mut connection.wire.output, CHANNEL, head, body, connection.payload_max);
}

/// A return has no tag, so its message is found by its content. If the server has changed the head,
/// all with the same address and body count as returned: a duplicate is better than a loss.
fn mark_returned(
    returned: &Delivery,
    unconfirmed: &Unconfirmed,
    batch: &[Message],
    verdicts: &mut [Verdict],
) -> Result<(), Failure> {
    let alike = unconfirmed.values().filter(|(at, _)| {
        let Message { exchange, routing_key, body, .. } = &batch[*at];
        returned.routing_key == *routing_key
            && returned.exchange == *exchange
            && *body == returned.body
    });
    let exact = alike
        .clone()
        .find(|(at, head)| verdicts[*at] == Verdict::InDoubt && returned.head == *head);
    let marked: Vec<_> = exact.map_or_else(|| alike.collect(), |exact| vec![exact]);
    for (at, _) in &marked {
        verdicts[*at] = Verdict::Retry(Failure::unroutable(&batch[*at]));
    }
    if marked.is_empty() {
        Err(Failure::temporary("the server returned an unknown message"))
    } else {
        Ok(())
    }
}

impl Destination for AmqpDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(async move {
            let prepared = self.prepare_rollback(batch).await;
            prepared.map_err(|failure| failure.caused_by(Cause::Outage))?;
            let Err(failure) = self.publish(batch, verdicts).await else { return Ok(()) };
            let names_exchange = self.cx.definition.changes.fixed_exchange().is_none();
            if self.connection.is_closed_with(ReplyCode::PreconditionFailed) {
                // One message is too large or has an invalid property, and the server does not say which.
                Verdict::blame(verdicts, &failure);
            } else if self.connection.is_closed_with(ReplyCode::NotFound) && names_exchange {
                // The exchange of one message is missing.
                Verdict::blame(verdicts, &failure);
                if let [only] = verdicts {
                    *only = Verdict::Retry(Failure { state: State::Unroutable, ..failure });
                }
            } else {
                return Err(failure);
            }
            self.reopen_channel().await
        })
    }

    fn idle(&mut self) -> Work<'_> {
        Box::pin(async {
            loop {
                while self.connection.poll()?.is_some() {}
                self.connection.wire.exchange(true).await?;
            }
        })
    }

    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(self.connection.close())
    }
}
