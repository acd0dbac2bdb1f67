//! A client connection with one channel.

use std::time::Duration;

use isthmus_amqp091::ReplyCode;
use isthmus_amqp091::client::method::Argument::{self, Bits, Fields, Name, Short};
use isthmus_amqp091::client::method::{self, MethodId, TICKET, reply_to};
use isthmus_amqp091::client::{self, HEARTBEAT, Limits, Login};
use isthmus_amqp091::codec::{deliver, frame};
use isthmus_model::Table;
use isthmus_model::stream::MAX_AGE;
use tokio::time::{Instant, sleep};

use super::decode::{Decoder, Event};
use crate::context::Context;
use crate::definition::{Queue, Uri, declares_stream};
use crate::end::Failure;
use crate::message::OVERSIZED_BYTES_MAX;
use crate::migration::itself;
use crate::wire::Wire;

/// Brokers close a silent connection after two or three heartbeat intervals.
const LOST_AFTER_HEARTBEATS: u32 = 4;
const CONSUMERS_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Bits of `queue.declare`.
const PASSIVE: u8 = 1;
const DURABLE: u8 = 2;

const TX_SELECT: MethodId = (90, 10);
const TX_COMMIT: MethodId = (90, 20);

const CAPABILITIES: [&str; 5] = [
    "publisher_confirms",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "authentication_failure_close",
];

/// What a source queue is, as far as its consumer must know.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueueKind {
    /// Cancelling the last consumer would then delete it with its messages.
    pub(crate) may_auto_delete: bool,
    pub(crate) may_be_stream: bool,
    pub(crate) is_stream: bool,
}

pub(crate) struct Connection {
    pub(crate) wire: Wire,
    pub(super) decoder: Decoder,
    heartbeat: Duration,
    /// The largest payload of a frame that may be sent.
    pub(crate) payload_max: usize,
    /// Why the server blocks publishers.
    pub(crate) blocked: Option<String>,
    /// The code with which the server has closed the channel.
    closed_with: Option<u16>,
}

impl Connection {
    pub(crate) async fn open(cx: &Context, uris: &[Uri]) -> Result<Connection, Failure> {
        cx.connect(uris, |wire, uri| Box::pin(Connection::log_in(cx, wire, uri))).await
    }

    async fn log_in(cx: &Context, wire: Wire, uri: &Uri) -> Result<Connection, Failure> {
        let decoder = Decoder::new(cx.shared.message_bytes_max.max(OVERSIZED_BYTES_MAX));
        let heartbeat = Duration::from_secs(uri.heartbeat_s().into());
        let mut this = Connection {
            wire,
            decoder,
            heartbeat,
            payload_max: 0,
            blocked: None,
            closed_with: None,
        };
        this.wire.output.extend_from_slice(&frame::PROTOCOL_HEADER);
        this.expect(method::START).await?;
        let (mechanism, response) = cx.shared.config.sasl(&cx.vhost, uri)?;
        let name = itself::connection_name(cx);
        let login = Login {
            product: "Isthmus",
            connection_name: &name,
            capabilities: &CAPABILITIES,
            mechanism,
            response: &response,
        };
        login.write(&mut this.wire.output);
        let frame_max = this.expect(method::TUNE).await?;
        let limits = Limits { channels_max: 0, frame_max }.negotiate(method::CHANNEL);
        this.payload_max = limits.frame_max as usize - frame::OVERHEAD_BYTES;
        client::write_open(&mut this.wire.output, limits, uri.heartbeat_s(), uri.vhost());
        this.wire.keep_alive(&HEARTBEAT, heartbeat);
        this.expect(method::OPEN_OK).await?;
        itself::refuse(cx, &name).await?;
        this.open_channel().await?;
        Ok(this)
    }

    /// The major version, if the server is RabbitMQ.
    pub(crate) fn rabbitmq(&self) -> Option<u32> {
        self.decoder.rabbitmq
    }

    pub(crate) fn cluster_name(&self) -> Option<String> {
        self.decoder.cluster_name.clone()
    }

    pub(crate) async fn open_channel(&mut self) -> Result<(), Failure> {
        self.closed_with = None;
        self.call(method::CHANNEL_OPEN, &[Name("")]).await.map(drop)
    }

    /// Whether the server has closed the channel, and not the connection, with `code`.
    pub(crate) fn is_closed_with(&self, code: ReplyCode) -> bool {
        self.closed_with == Some(code.number())
    }

    /// Whether the server has left the channel open.
    pub(crate) fn is_open(&self) -> bool {
        self.closed_with.is_none()
    }

    pub(crate) fn send(&mut self, method: MethodId, arguments: &[Argument<'_>]) {
        method::write(&mut self.wire.output, method, arguments);
    }

    /// Sends a method and waits for its reply.
    pub(crate) async fn call(
        &mut self,
        method: MethodId,
        arguments: &[Argument<'_>],
    ) -> Result<u32, Failure> {
        self.send(method, arguments);
        self.expect(reply_to(method)).await
    }

    /// Waits for `wanted`, and discards what comes before it.
    pub(crate) async fn expect(&mut self, wanted: MethodId) -> Result<u32, Failure> {
        self.wire.note_progress();
        loop {
            match self.poll()? {
                Some(Event::Method(method, number)) if method == wanted => return Ok(number),
                Some(_) => {}
                None => self.wire.exchange(true).await?,
            }
            self.wire.check_progress()?;
        }
    }

    /// The next event that has arrived. A closed channel or connection is a failure.
    pub(crate) fn poll(&mut self) -> Result<Option<Event>, Failure> {
        let event = self.decoder.next(&mut self.wire.input)?;
        match &event {
            Some(Event::Closed { method, code, text }) => {
                self.send(reply_to(*method), &[]);
                self.closed_with = (*method == method::CHANNEL_CLOSE).then_some(*code);
                let text = format!("{code} {text}");
                let is_refusal = matches!(code, 402..=406 | 530);
                return Err(if is_refusal {
                    Failure::refused(text)
                } else {
                    Failure::temporary(text)
                });
            }
            Some(Event::Blocked(reason)) => self.blocked.clone_from(reason),
            _ => {}
        }
        Ok(event)
    }

    /// Acknowledges `tags` so that closing the channel does not undo it. The channel stays
    /// transactional.
    ///
    /// RabbitMQ holds back a channel's commands to a quorum queue while 32 are pending, and discards
    /// them with the channel. A transaction's acknowledgements are one command.
    pub(crate) async fn commit_acknowledgements(&mut self, tags: &[u64]) -> Result<(), Failure> {
        let is_transacted = !tags.is_empty() && self.rabbitmq().is_some();
        if is_transacted {
            self.send(TX_SELECT, &[]);
        }
        for tag in tags {
            deliver::ack(&mut self.wire.output, method::CHANNEL, *tag, false);
        }
        if is_transacted { self.call(TX_COMMIT, &[]).await.map(drop) } else { Ok(()) }
    }

    /// Asks how many messages `queue` has.
    pub(crate) fn look_up(&mut self, queue: &str) {
        self.send(
            method::DECLARE,
            &[TICKET, Name(queue), Bits(PASSIVE), Fields(&Table::default())],
        );
    }

    /// Fails if there is no such exchange.
    pub(crate) async fn look_up_exchange(&mut self, name: &str) -> Result<u32, Failure> {
        let none = Table::default();
        self.call(
            method::EXCHANGE_DECLARE,
            &[TICKET, Name(name), Name("direct"), Bits(PASSIVE), Fields(&none)],
        )
        .await
    }

    /// Declares `queue` if it is missing, and returns how many messages it has.
    pub(crate) async fn ensure_queue(
        &mut self,
        queue: &Queue,
        is_test: bool,
    ) -> Result<u32, Failure> {
        self.look_up(&queue.name);
        let found = self.expect(method::DECLARE_OK).await;
        if queue.is_predeclared || !self.is_closed_with(ReplyCode::NotFound) {
            return found;
        }
        self.open_channel().await?;
        if is_test {
            return Ok(0);
        }
        self.call(
            method::DECLARE,
            &[TICKET, Name(&queue.name), Bits(DURABLE), Fields(&queue.arguments)],
        )
        .await
    }

    /// Waits until `queue` has no consumer, at most until the server must have noticed a lost
    /// connection. Returns how many messages it has then.
    pub(crate) async fn wait_for_lost_consumers(&mut self, queue: &str) -> Result<u32, Failure> {
        let timeout = self.heartbeat * LOST_AFTER_HEARTBEATS;
        let (deadline, mut is_logged) = (Instant::now() + timeout, false);
        loop {
            self.look_up(queue);
            let messages = self.expect(method::DECLARE_OK).await?;
            if self.decoder.consumers == 0 || Instant::now() >= deadline {
                return Ok(messages);
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    queue,
                    seconds = timeout.as_secs(),
                    "the source queue has another consumer, which may be a lost connection; waiting for it to leave, to keep strict order"
                );
            }
            sleep(CONSUMERS_CHECK_INTERVAL).await;
        }
    }

    /// The queue's consumers at the last look-up.
    pub(crate) fn consumers(&self) -> u32 {
        self.decoder.consumers
    }

    /// Finds out what an existing queue is. AMQP tells that only by refusing a declaration that differs.
    pub(crate) async fn kind_of(&mut self, queue: &Queue) -> Result<QueueKind, Failure> {
        let declare = [TICKET, Name(&queue.name), Bits(DURABLE), Fields(&queue.arguments)];
        let refusal = match self.call(method::DECLARE, &declare).await {
            Ok(_) => {
                let is_stream = declares_stream(&queue.arguments);
                return Ok(QueueKind {
                    may_auto_delete: false,
                    may_be_stream: is_stream,
                    is_stream,
                });
            }
            Err(failure) if self.closed_with.is_none() => return Err(failure),
            Err(failure) => failure.text,
        };
        let is_unknown = !self.is_closed_with(ReplyCode::PreconditionFailed);
        self.open_channel().await?;
        // Only the first difference is named, and these two are checked first.
        let differs = |argument: &str| refusal.contains(&format!("arg '{argument}'"));
        let is_temporary = differs("durable") || differs("auto_delete");
        let actual = refusal.rsplit_once("current is").map_or("", |(_, actual)| actual);
        let is_queue = differs("x-queue-type")
            && ["quorum", "classic"].iter().any(|kind| actual.contains(kind));
        Ok(QueueKind {
            may_auto_delete: is_temporary || is_unknown,
            may_be_stream: !is_temporary && !is_queue,
            is_stream: differs("x-queue-type") && actual.contains("stream")
                || differs(MAX_AGE) && !actual.contains("none"),
        })
    }

    /// Closes the channel first: its reply says that the server has processed all acknowledgements.
    pub(crate) async fn close(mut self) -> Result<(), Failure> {
        let goodbye = [Short(200), Name("bridge stopped"), Short(0), Short(0)];
        if self.closed_with.is_none() {
            self.call(method::CHANNEL_CLOSE, &goodbye).await?;
        }
        self.call(method::CLOSE, &goodbye).await.map(drop)
    }
}
