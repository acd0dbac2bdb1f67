//! A client connection with one session and one link.

use std::time::Duration;

use bytes::{Buf, Bytes};
use isthmus_amqp10::codec::frame::{
    self, AMQP_HEADER, Frame, HEARTBEAT, MIN_MAX_BYTES, Performative, SASL_HEADER,
};
use isthmus_amqp10::codec::{
    Attach, Begin, Binary, Close, Decode, Detach, Encode, Encoded, End, Error, Flow,
    MODE_UNSETTLED, Malformed, Map, Open, RECEIVER, SaslInit, SaslOutcome, Source, Symbol, Symbols,
    Target, descriptor,
};
use tokio::time::{Instant, timeout, timeout_at};

use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;
use crate::wire::Wire;

const FRAME_BYTES_MAX: u32 = 128 << 10;
const WINDOW: u32 = i32::MAX as u32;

/// The highest durability of a terminus. It makes a subscription durable, and a queue that RabbitMQ 3
/// declares for the link.
const UNSETTLED_STATE: u32 = 2;

/// How long a closing connection waits for the server's `end`, which RabbitMQ 3 may lose.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// The SASL outcome of wrong credentials.
const SASL_AUTH: u8 = 1;

impl From<Malformed> for Failure {
    fn from(error: Malformed) -> Failure {
        Failure::temporary(format!("the server sent invalid AMQP 1.0: {error}"))
    }
}

/// The failure that an error of the server stands for.
pub(crate) fn failure(what: &str, error: Option<Error<'_>>) -> Failure {
    let Some(error) = error else { return Failure::temporary(format!("the server {what}")) };
    let text = format!("the server {what}: {error}");
    match error.condition.0 {
        "amqp:unauthorized-access" | "amqp:not-found" | "amqp:invalid-field" => {
            Failure::refused(text)
        }
        _ => Failure::temporary(text),
    }
}

fn reads_rabbitmq(cx: &Context) -> bool {
    crate::rabbitmq::reading(cx).is_some()
}

/// A frame that has arrived.
pub(crate) struct Arrived {
    pub(crate) channel: u16,
    body: Bytes,
}

impl Arrived {
    pub(crate) fn performative(&self) -> Result<Performative<'_>, Malformed> {
        Performative::read(&self.body)
    }
}

/// The servers that need special treatment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Product {
    RabbitMq,
    ActiveMq,
    Other,
}

pub(crate) struct Connection {
    pub(crate) wire: Wire,
    /// The largest frame that may be sent.
    pub(crate) frame_bytes_max: usize,
    /// The highest channel that the server accepts.
    pub(crate) channel_max: u16,
    pub(crate) product: Product,
    /// The filters that the server applies to the link.
    pub(crate) filters: Encoded,
    /// How often the server needs to hear from the bridge, and when it does next.
    heartbeat: (Duration, Instant),
    /// The server's channel for the session with the link.
    channel: u16,
    next_incoming_id: u32,
    pub(crate) next_outgoing_id: u32,
    /// Transfer frames that the server still accepts.
    pub(crate) window: u32,
}

impl Connection {
    /// Connects for a link with this `role`.
    pub(crate) async fn open(
        cx: &Context,
        uris: &[Uri],
        role: bool,
    ) -> Result<Connection, Failure> {
        cx.connect(uris, |wire, uri| {
            let unlimited = Duration::from_secs(3600);
            let mut this = Connection {
                wire,
                frame_bytes_max: MIN_MAX_BYTES as usize,
                channel_max: 0,
                heartbeat: (unlimited, Instant::now() + unlimited),
                product: Product::Other,
                filters: Encoded::default(),
                channel: 0,
                next_incoming_id: 0,
                next_outgoing_id: 0,
                window: 0,
            };
            Box::pin(async move {
                this.log_in(cx, uri).await?;
                this.begin(cx, uri, role).await?;
                Ok(this)
            })
        })
        .await
    }

    async fn exchange_headers(&mut self, header: &[u8; 8]) -> Result<(), Failure> {
        self.wire.output.extend_from_slice(header);
        while self.wire.input.len() < header.len() {
            self.exchange(true).await?;
        }
        if self.wire.input.split_to(header.len()) == header[..] {
            return Ok(());
        }
        Err(Failure::refused("the server does not offer AMQP 1.0 with this login at this port"))
    }

    /// The option `sasl` is that of RabbitMQ's shovels.
    async fn log_in(&mut self, cx: &Context, uri: &Uri) -> Result<(), Failure> {
        let password = cx.reveal(uri.password.as_ref(), uri)?.unwrap_or_default();
        let (mechanism, response) = match (uri.option("sasl"), &uri.user) {
            // Its URI is one for AMQP 0-9-1.
            _ if reads_rabbitmq(cx) => cx.shared.config.sasl(&cx.vhost, uri)?,
            (Some("none"), _) => return Ok(()),
            (Some("external"), _) => ("EXTERNAL", String::new()),
            (Some("anon"), _) | (_, None) => ("ANONYMOUS", String::new()),
            (_, Some(user)) => ("PLAIN", format!("\0{user}\0{password}")),
        };
        self.exchange_headers(SASL_HEADER).await?;
        self.expect(descriptor::SASL_MECHANISMS).await?;
        let init = SaslInit {
            mechanism: Symbol(mechanism),
            initial_response: Some(Binary(response.as_bytes())),
            hostname: Some(&uri.host),
        };
        frame::write_sasl(&mut self.wire.output, &init);
        let outcome = self.expect(descriptor::SASL_OUTCOME).await?;
        match SaslOutcome::from_list(outcome.performative()?.fields)?.code {
            0 => Ok(()),
            SASL_AUTH => Err(Failure::refused(format!("the server refused the {mechanism} login"))),
            _ => Err(Failure::temporary("the server cannot check logins at the moment")),
        }
    }

    async fn begin(&mut self, cx: &Context, uri: &Uri, role: bool) -> Result<(), Failure> {
        self.exchange_headers(AMQP_HEADER).await?;
        // ActiveMQ allows one connection for each container id, and finds subscriptions by it.
        let end = if role == RECEIVER { "src" } else { "dest" };
        let container =
            format!("isthmus-{}-{end}{}", cx.mark, if cx.is_test { "-test" } else { "" });
        let vhost =
            (uri.vhost() != "/" || reads_rabbitmq(cx)).then(|| format!("vhost:{}", uri.vhost()));
        let properties = Encoded::of(&Map(&[(Symbol("product"), &"Isthmus")]));
        self.send(&Open {
            container_id: Some(&container),
            hostname: uri.option("hostname").or(vhost.as_deref()).or(Some(&uri.host)),
            max_frame_size: Some(FRAME_BYTES_MAX),
            idle_time_out: Some(u32::from(uri.heartbeat_s()) * 1000),
            properties: properties.item(),
            ..Open::default()
        });
        let open = self.expect(descriptor::OPEN).await?;
        let open = Open::from_list(open.performative()?.fields)?;
        self.product = match open.properties.get("product").as_str() {
            Some("RabbitMQ") => Product::RabbitMq,
            Some("ActiveMQ") => Product::ActiveMq,
            _ => Product::Other,
        };
        self.channel_max = open.channel_max.unwrap_or(u16::MAX);
        let frame_bytes_max = open.max_frame_size.unwrap_or(u32::MAX);
        self.frame_bytes_max = frame_bytes_max.clamp(MIN_MAX_BYTES, FRAME_BYTES_MAX) as usize;
        self.wire.keep_alive(HEARTBEAT, Duration::from_secs(uri.heartbeat_s().into()));
        if let Some(ms) = open.idle_time_out.filter(|ms| *ms > 0) {
            self.heartbeat = (Duration::from_millis(ms.max(100).into()) / 2, Instant::now());
        }
        self.send_begin(0);
        self.expect(descriptor::BEGIN).await?;
        crate::migration::itself::refuse(cx, &container).await
    }

    pub(crate) fn send_begin(&mut self, channel: u16) {
        let begin = Begin { incoming_window: WINDOW, outgoing_window: WINDOW, ..Begin::default() };
        frame::write(&mut self.wire.output, channel, &begin, &[]);
    }

    pub(crate) fn send_end(&mut self, channel: u16) {
        frame::write(&mut self.wire.output, channel, &End::default(), &[]);
    }

    /// Attaches the link. Returns the server's initial delivery count and its largest message.
    pub(crate) async fn attach(
        &mut self,
        cx: &Context,
        address: &str,
        role: bool,
        filter: &Encoded,
    ) -> Result<(u32, u64), Failure> {
        // Artemis takes a bare name for a topic unless it is told otherwise.
        let is_bare = !address.starts_with('/') && !address.contains(':');
        let capabilities = Encoded::of(&is_bare.then_some(Symbols(&["queue"])));
        let (address, durable, capabilities) =
            (Some(address), Some(UNSETTLED_STATE), capabilities.item());
        let (mut source, mut target) = (Source::default(), Target::default());
        if role == RECEIVER {
            source = Source {
                address,
                durable,
                capabilities,
                filter: filter.item(),
                expiry_policy: Some(Symbol("never")),
                ..source
            };
        } else {
            target = Target { address, durable, capabilities, ..target };
        }
        self.send(&Attach {
            name: &format!("bridge.{}", cx.mark),
            role,
            snd_settle_mode: Some(MODE_UNSETTLED),
            rcv_settle_mode: Some(0),
            source: Encoded::of(&source).item(),
            target: Encoded::of(&target).item(),
            initial_delivery_count: (role != RECEIVER).then_some(0),
            ..Attach::default()
        });
        let answer = self.expect(descriptor::ATTACH).await?;
        let answer = Attach::from_list(answer.performative()?.fields)?;
        let terminus = if role == RECEIVER { answer.source } else { answer.target };
        if terminus.is_null() {
            self.expect(descriptor::DETACH).await?;
            return Err(Failure::refused("the server refused the link"));
        }
        if let Ok(source) = Source::decode(answer.source) {
            self.filters = Encoded::of(&source.filter);
        }
        let message_bytes_max = answer.max_message_size.filter(|max| *max > 0).unwrap_or(u64::MAX);
        Ok((answer.initial_delivery_count.unwrap_or(0), message_bytes_max))
    }

    pub(crate) fn send(&mut self, performative: &dyn Encode) {
        frame::write(&mut self.wire.output, 0, performative, &[]);
    }

    pub(crate) fn send_flow(&mut self, delivery_count: u32, credit: u32, drain: bool) {
        self.send(&Flow {
            next_incoming_id: Some(self.next_incoming_id),
            incoming_window: WINDOW,
            next_outgoing_id: self.next_outgoing_id,
            outgoing_window: WINDOW,
            handle: Some(0),
            delivery_count: Some(delivery_count),
            link_credit: Some(credit),
            drain,
            ..Flow::default()
        });
    }

    /// As [`Wire::exchange`]. In AMQP 1.0 the server has an idle time-out of its own.
    pub(crate) async fn exchange(&mut self, reads: bool) -> Result<(), Failure> {
        let (interval, due) = &mut self.heartbeat;
        if Instant::now() >= *due {
            *due = Instant::now() + *interval;
            self.wire.output.extend_from_slice(HEARTBEAT);
        }
        timeout_at(*due, self.wire.exchange(reads)).await.unwrap_or(Ok(()))
    }

    /// Waits for the performative `wanted`, and discards what comes before it.
    pub(crate) async fn expect(&mut self, wanted: u64) -> Result<Arrived, Failure> {
        self.wire.note_progress();
        loop {
            match self.poll_for(Some(wanted))? {
                Some(frame) if frame.performative()?.descriptor == wanted => return Ok(frame),
                Some(_) => {}
                None => self.exchange(true).await?,
            }
            self.wire.check_progress()?;
        }
    }

    /// The next frame that has arrived. The end of the link, its session or the connection is a failure.
    pub(crate) fn poll(&mut self) -> Result<Option<Arrived>, Failure> {
        self.poll_for(None)
    }

    fn poll_for(&mut self, wanted: Option<u64>) -> Result<Option<Arrived>, Failure> {
        let arrived = loop {
            let frame = Frame::read(&self.wire.input, FRAME_BYTES_MAX);
            let frame =
                frame.map_err(|error| Failure::temporary(format!("invalid frame: {error}")))?;
            let Some(Frame { channel, body, len, .. }) = frame else { return Ok(None) };
            let body_len = body.len();
            self.wire.input.advance(len - body_len);
            if body_len > 0 {
                break Arrived { channel, body: self.wire.input.split_to(body_len).freeze() };
            }
        };
        let Performative { descriptor, fields, .. } = arrived.performative()?;
        let ended = |what, error: Option<Error<'_>>| match error {
            None if wanted == Some(descriptor) => Ok(()),
            error => Err(failure(what, error)),
        };
        match descriptor {
            descriptor::CLOSE => ended("closed the connection", Close::from_list(fields)?.error)?,
            descriptor::BEGIN if wanted == Some(descriptor) => {
                let begin = Begin::from_list(fields)?;
                (self.next_incoming_id, self.window) =
                    (begin.next_outgoing_id, begin.incoming_window);
                self.channel = arrived.channel;
            }
            _ if arrived.channel != self.channel => {}
            descriptor::END => ended("ended the session", End::from_list(fields)?.error)?,
            descriptor::DETACH => ended("closed the link", Detach::from_list(fields)?.error)?,
            descriptor::FLOW => {
                self.window = Flow::from_list(fields)?.window_left(self.next_outgoing_id)
            }
            descriptor::TRANSFER => self.next_incoming_id = self.next_incoming_id.wrapping_add(1),
            _ => {}
        }
        Ok(Some(arrived))
    }

    /// The link is not closed, because that would end a durable subscription.
    pub(crate) async fn close(mut self) -> Result<(), Failure> {
        // RabbitMQ may drop the frames of a session that are still queued when its connection closes.
        self.send_end(0);
        let ending = async {
            while self.expect(descriptor::END).await?.channel != self.channel {}
            Ok::<(), Failure>(())
        };
        timeout(END_TIMEOUT, ending).await.unwrap_or(Ok(()))?;
        self.send(&Close::default());
        self.expect(descriptor::CLOSE).await.map(drop)
    }
}
