//! The AMQP 0-9-1 client of bridges and federation.

use std::time::Duration;

use bytes::Bytes;
use isthmus_amqp091::ReplyCode;
use isthmus_amqp091::client::method::Argument::{self, Bits, Fields, Name};
use isthmus_amqp091::client::method::{self, CHANNEL, MethodId, PASSIVE, TICKET, reply_to};
use isthmus_amqp091::client::{self, Decoder, HEARTBEAT, Incoming, Limits, Login};
use isthmus_amqp091::codec::frame::{self, FrameError};
use isthmus_amqp091::codec::{Malformed, deliver, table};
use isthmus_model::Table;

use super::calls::Calls;
use crate::config::Config;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::{Failure, Work};
use crate::message::OVERSIZED_BYTES_MAX;
use crate::migration::itself;
use crate::remote::AmqpUri;
use crate::wire::Wire;

const TX_SELECT: MethodId = (90, 10);
const TX_COMMIT: MethodId = (90, 20);

const CAPABILITIES: [&str; 6] = [
    "publisher_confirms",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "authentication_failure_close",
    "exchange_exchange_bindings",
];

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Failure {
        Failure::temporary(format!("the server sent a {malformed}"))
    }
}

impl From<FrameError> for Failure {
    fn from(error: FrameError) -> Failure {
        Failure::refused(format!("the server does not speak AMQP 0-9-1: {error}"))
    }
}

/// The failure for the reply code and text with which a server has closed a channel or a connection.
pub fn closing_failure(code: u16, text: &str) -> Failure {
    let (text, is_refusal) =
        (format!("{code} {text}"), matches!(code, 402..=406 | 503 | 530 | 540));
    if is_refusal { Failure::refused(text) } else { Failure::temporary(text) }
}

/// Compatible brokers, this one included, give RabbitMQ's name and version, but not its platform.
fn rabbitmq_version(properties: &[u8]) -> Option<u32> {
    table::find(properties, "platform").filter(|entry| entry.value.starts_with(b"Erlang"))?;
    let version = String::from_utf8_lossy(table::find(properties, "version")?.value);
    version.split('.').next()?.parse().ok()
}

/// A client connection without a task: its owner drives the wire.
///
/// A bridge uses one channel. Federation takes what arrives on any from [`Connection::receive`].
pub struct Connection {
    /// The socket with its buffers and heartbeats.
    pub wire: Wire,
    /// The encoded table of `connection.start`.
    pub server_properties: Vec<u8>,
    pub(super) decoder: Decoder,
    pub(super) heartbeat: Duration,
    /// The largest payload of a frame that may be sent.
    pub(super) payload_max: usize,
    /// Why the server blocks publishers.
    pub(super) blocked: Option<String>,
    rabbitmq: Option<u32>,
    /// The code with which the server has closed the channel.
    closed_with: Option<u16>,
}

impl Connection {
    /// Waits for the server to introduce itself, so that it can be checked before it gets a password.
    pub async fn start(wire: Wire, decoder: Decoder) -> Result<Connection, Failure> {
        let mut this = Connection {
            wire,
            server_properties: Vec::new(),
            decoder,
            heartbeat: Duration::ZERO,
            payload_max: 0,
            blocked: None,
            rabbitmq: None,
            closed_with: None,
        };
        this.wire.output.extend_from_slice(&frame::PROTOCOL_HEADER);
        let start = this.expect(method::START).await?;
        this.server_properties = client::server_properties(&start)?.to_vec();
        this.rabbitmq = rabbitmq_version(&this.server_properties);
        Ok(this)
    }

    /// Logs in with the secrets of `local_vhost`, and opens `vhost`. Returns the highest channel number.
    pub async fn log_in(
        &mut self,
        (config, local_vhost): (&Config, &str),
        (uri, vhost): (&AmqpUri, &str),
        connection_name: &str,
    ) -> Result<u16, Failure> {
        let (mechanism, response) = config.login(local_vhost, uri)?;
        let login = Login {
            product: "Isthmus",
            connection_name,
            capabilities: &CAPABILITIES,
            mechanism,
            response: &response,
        };
        login.write(&mut self.wire.output);
        let offer = Limits::read(&self.expect(method::TUNE).await?)?;
        let limits = offer.negotiate(self.decoder.channels_max());
        self.payload_max = limits.frame_max as usize - frame::OVERHEAD_BYTES;
        self.heartbeat = Duration::from_secs(uri.heartbeat_s().into());
        client::write_open(&mut self.wire.output, limits, uri.heartbeat_s(), vhost);
        self.wire.keep_alive(&HEARTBEAT, self.heartbeat);
        self.expect(method::OPEN_OK).await?;
        Ok(limits.channels_max)
    }

    /// The next method or message that has arrived, with its channel. A close is confirmed.
    pub fn receive(&mut self) -> Result<Option<(u16, Incoming)>, Failure> {
        let next = self.decoder.next::<Failure>(&mut self.wire.input)?;
        match &next {
            Some((channel, Incoming::Closed(close, ..))) => {
                method::write_on(&mut self.wire.output, *channel, reply_to(*close), &[])
            }
            Some((_, Incoming::Blocked(reason))) => self.blocked.clone_from(reason),
            _ => {}
        }
        Ok(next)
    }

    /// Closes the connection, and waits for the server's reply.
    pub async fn disconnect(&mut self, reason: &str) -> Result<(), Failure> {
        client::write_close(&mut self.wire.output, 0, reason);
        self.wire.note_progress();
        loop {
            match self.receive()? {
                Some((_, Incoming::Method(method::CLOSE_OK, _))) => return Ok(()),
                Some((0, Incoming::Closed(_, code, text))) => {
                    return Err(closing_failure(code, &text));
                }
                Some(_) => {}
                None => self.wire.exchange(true).await?,
            }
            self.wire.check_progress()?;
        }
    }

    /// A bridge's connection, with its channel.
    pub(crate) async fn open(cx: &Context, uris: &[Uri]) -> Result<Connection, Failure> {
        cx.connect(uris, |wire, uri| Box::pin(Connection::open_at(cx, wire, uri))).await
    }

    async fn open_at(cx: &Context, wire: Wire, uri: &Uri) -> Result<Connection, Failure> {
        let decoder = Decoder::new(CHANNEL, cx.shared.message_bytes_max.max(OVERSIZED_BYTES_MAX));
        let (mut this, name) =
            (Connection::start(wire, decoder).await?, itself::connection_name(cx));
        this.log_in((&cx.shared.config, &cx.vhost), (&AmqpUri(uri.clone()), uri.vhost()), &name)
            .await?;
        itself::refuse(cx, &name).await?;
        this.open_channel().await?;
        Ok(this)
    }

    /// The major version, if the server is RabbitMQ.
    pub(crate) fn rabbitmq(&self) -> Option<u32> {
        self.rabbitmq
    }

    /// The server's name, unless it is the one that all clusters of earlier releases have.
    pub(crate) fn cluster_name(&self) -> Option<String> {
        let name = table::find(&self.server_properties, "cluster_name")?;
        (name.kind == b'S' && name.value != b"isthmus")
            .then(|| String::from_utf8_lossy(name.value).into_owned())
    }

    pub(crate) async fn open_channel(&mut self) -> Result<(), Failure> {
        self.closed_with = None;
        self.run(method::CHANNEL_OPEN, &[Name("")]).await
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

    /// Waits for `wanted`, and returns its arguments. Discards what comes before it.
    pub(crate) async fn expect(&mut self, wanted: MethodId) -> Result<Bytes, Failure> {
        self.wire.note_progress();
        loop {
            match self.poll()? {
                Some(Incoming::Method(method, arguments)) if method == wanted => {
                    return Ok(arguments);
                }
                Some(_) => {}
                None => self.wire.exchange(true).await?,
            }
            self.wire.check_progress()?;
        }
    }

    /// As [`Connection::receive`], for one channel. A close or an oversized message is a failure.
    pub(crate) fn poll(&mut self) -> Result<Option<Incoming>, Failure> {
        let next = self.receive()?.map(|(_, incoming)| incoming);
        let skipped_bytes = match &next {
            Some(Incoming::Closed(close, code, text)) => {
                self.closed_with = (*close == method::CHANNEL_CLOSE).then_some(*code);
                return Err(closing_failure(*code, text));
            }
            Some(Incoming::Delivery(delivery)) => delivery.skipped_bytes,
            _ => self.decoder.skipping(CHANNEL),
        };
        let Some(size) = skipped_bytes else { return Ok(next) };
        Err(Failure::refused(format!("a message has {size} bytes; raise limits.message_bytes_max")))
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
            deliver::ack(&mut self.wire.output, CHANNEL, *tag, false);
        }
        if is_transacted { self.run(TX_COMMIT, &[]).await } else { Ok(()) }
    }

    /// Asks how many messages `queue` has, without waiting for the reply.
    pub(crate) fn ask_for_backlog(&mut self, queue: &str) {
        self.send(
            method::DECLARE,
            &[TICKET, Name(queue), Bits(PASSIVE), Fields(&Table::default())],
        );
    }

    /// The reply says that the server has processed all acknowledgements. It requeues the other messages.
    pub(crate) async fn close_channel(&mut self, reason: &str) -> Result<(), Failure> {
        client::write_close(&mut self.wire.output, CHANNEL, reason);
        self.expect(method::CHANNEL_CLOSE_OK).await.map(drop)
    }

    pub(crate) async fn close(mut self) -> Result<(), Failure> {
        if self.is_open() {
            self.close_channel("bridge stopped").await?;
        }
        self.disconnect("bridge stopped").await
    }
}

impl Calls for Connection {
    fn call(&mut self, method: MethodId, arguments: &[Argument<'_>]) -> Work<'_, Bytes> {
        self.send(method, arguments);
        Box::pin(self.expect(reply_to(method)))
    }
}
