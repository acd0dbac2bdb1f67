//! The connection: handshake, heartbeats, errors and the end (specification section 1.4, 2.2.4,
//! 4.2.7).

use std::sync::Arc;
use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, connection as class};
use isthmus_contract::{
    CloseReason, Command, CommandError, Credentials, HANDSHAKE_GRACE, Input, Reply, Secret, Session,
};
use isthmus_model::{Table, Time, Token, Value};

use crate::codec::frame::{self, Frame};
use crate::codec::method::{self, Method};
use crate::codec::publish::BASIC_PUBLISH;
use crate::codec::table;
use crate::fault::{Fault, ReplyCode};

use super::channel::Slot;
use super::{Amqp091Session, Handled, Reader};

/// How far the conversation is.
#[derive(Debug)]
pub(super) enum Phase {
    /// The protocol header is to come.
    Header { deadline: Time },
    /// connection.start is sent.
    Start { deadline: Time },
    /// The broker looks at the credentials.
    Authenticating { token: Token, deadline: Time },
    /// connection.tune is sent.
    Tune { deadline: Time },
    /// connection.open is to come.
    Open { deadline: Time },
    /// The broker opens the virtual host.
    Entering { token: Token, deadline: Time },
    /// The connection is open.
    Running,
    /// connection.close is sent; everything but close and close-ok is ignored. If the close
    /// `is_forced`, which is no fault of the client, a publish ends the wait for close-ok.
    Closing { deadline: Time, is_forced: bool },
    /// The client has closed the connection, which is over. If several of its threads do so at
    /// once, each waits for an answer.
    Left,
    /// Over.
    Closed,
}

/// What is known of the client.
#[derive(Debug)]
pub(super) struct Peer {
    /// Speaks AMQP 0-8, which differs from 0-9-1 in a few methods.
    pub(super) is_0_8: bool,
    pub(super) user: Arc<str>,
    /// Whether the user may publish messages in the name of others.
    pub(super) impersonates: bool,
    /// How it has logged in.
    pub(super) mechanism: Arc<str>,
    /// What it says of itself: a table without its length.
    pub(super) client_properties: Box<[u8]>,
    pub(super) vhost: Arc<str>,
    /// The largest frame in octets, as negotiated; what must be allowed for until then.
    pub(super) frame_max: u32,
    pub(super) channel_max: u16,
    /// Understands that a consumer is cancelled by the server.
    pub(super) cancel_notify: bool,
    /// Whether it is a bridge or link of another Isthmus.
    pub(super) is_isthmus: bool,
    /// Understands connection.blocked.
    pub(super) blocked: bool,
    /// Understands why a login fails.
    authentication_failure_close: bool,
}

/// The number of connection.close, and that of close-ok, which is one more.
const CLOSE: u16 = 50;

/// The number of connection.close in 0-8, where 50 is another method. Close-ok has one more, too.
const CLOSE_0_8: u16 = 60;

impl Peer {
    /// The number of connection.close in the client's protocol.
    fn close_number(&self) -> u16 {
        if self.is_0_8 { CLOSE_0_8 } else { CLOSE }
    }

    /// Whether a method on channel 0 is a connection.close that has another number than in 0-9-1.
    pub(super) fn is_older_close(&self, method: (u16, u16)) -> bool {
        self.is_0_8 && method == (10, CLOSE_0_8)
    }

    /// A client that has said nothing yet.
    pub(super) fn new(frame_max: u32) -> Peer {
        Peer {
            is_0_8: false,
            user: Arc::from(""),
            impersonates: false,
            mechanism: Arc::from(""),
            client_properties: Box::default(),
            vhost: Arc::from(""),
            frame_max,
            channel_max: 0,
            cancel_notify: false,
            is_isthmus: false,
            blocked: false,
            authentication_failure_close: false,
        }
    }

    /// The broker has said who the client is.
    fn identify(&mut self, reply: &Reply) {
        if let Reply::Authenticated { user, impersonates } = reply {
            self.user = Arc::clone(user);
            self.impersonates = *impersonates;
        }
    }
}

/// The mechanisms that everybody may use: RFC 4616, and the one of AMQP 0-8.
const MECHANISMS: &str = "PLAIN AMQPLAIN";
/// Those of clients with a certificate (RFC 4422, appendix A).
const MECHANISMS_WITH_CERTIFICATE: &str = "PLAIN AMQPLAIN EXTERNAL";
/// The locale that is offered.
const LOCALE: &str = "en_US";

/// Which broker clients are to treat this one as. Several go by the product and its version: Celery
/// for the meaning of the global bit of `basic.qos`, which differs before 3.3 and from 4.0 on, and
/// NServiceBus, which refuses versions before 3.10.
const COMPATIBLE_PRODUCT: &str = "RabbitMQ";
const COMPATIBLE_VERSION: &str = "3.13.7";

impl Amqp091Session {
    /// Looks for the protocol header in `bytes`; returns its length once it is there.
    pub(super) fn protocol_header(&mut self, bytes: &[u8], deadline: Time) -> Option<usize> {
        match frame::is_0_8(bytes) {
            Ok(is_0_8) => self.peer.is_0_8 = is_0_8?,
            Err(unknown) => {
                // Section 4.2.2: say which protocol is spoken here, and close.
                self.out.outbox.buf().extend_from_slice(&frame::PROTOCOL_HEADER);
                self.close_because(unknown.to_string());
                return Some(bytes.len());
            }
        }
        self.send_start();
        self.phase = Phase::Start { deadline };
        Some(frame::PROTOCOL_HEADER.len())
    }

    fn send_start(&mut self) {
        let (properties, is_0_8) = (self.server_properties(), self.peer.is_0_8);
        let mechanisms =
            if self.config.has_certificate { MECHANISMS_WITH_CERTIFICATE } else { MECHANISMS };
        frame::write(self.out.outbox.buf(), frame::METHOD, 0, |out| {
            // connection.start, and the version: 0-9 or, as its specification has it, 8-0.
            out.extend_from_slice(&[0, 10, 0, 10]);
            out.extend_from_slice(if is_0_8 { &[8, 0] } else { &[0, 9] });
            table::write(out, &properties);
            for text in [mechanisms, LOCALE] {
                table::with_length(out, |out| out.extend_from_slice(text.as_bytes()));
            }
        });
    }

    fn server_properties(&self) -> Table {
        let text = |s: &str| Value::String(s.to_owned());
        let capabilities = [
            "publisher_confirms",
            "exchange_exchange_bindings",
            "basic.nack",
            "consumer_cancel_notify",
            "connection.blocked",
            "consumer_priorities",
            "authentication_failure_close",
            "per_consumer_qos",
            "direct_reply_to",
            isthmus_model::federation::MESH_CONSUMER,
        ];
        let capabilities = capabilities.map(|name| (name.to_owned(), Value::Bool(true))).to_vec();
        let (name, version) = (&self.config.product, &self.config.version);
        let information =
            format!("{name} {version}, compatible with {COMPATIBLE_PRODUCT} {COMPATIBLE_VERSION}");
        // Some clients read all that RabbitMQ has, and fail if one is missing.
        Table(vec![
            ("capabilities".to_owned(), Value::Map(Table(capabilities))),
            ("cluster_name".to_owned(), text(&self.config.cluster_name)),
            ("copyright".to_owned(), text(&format!("The authors of {name}"))),
            ("host".to_owned(), text(&self.config.host)),
            ("information".to_owned(), text(&information)),
            ("platform".to_owned(), text("Rust")),
            ("product".to_owned(), text(COMPATIBLE_PRODUCT)),
            ("version".to_owned(), text(COMPATIBLE_VERSION)),
            ("product_name".to_owned(), text(name)),
            ("product_version".to_owned(), text(version)),
        ])
    }

    /// Takes a method on channel 0.
    pub(super) fn connection_method(&mut self, method: &Method<'_>) -> Handled {
        use class::AMQPMethod as M;
        let AMQPClass::Connection(class) = &method.class else {
            return Err(Fault::new(
                ReplyCode::CommandInvalid,
                "channel 0 is for methods of class connection",
            ));
        };
        match (class, &self.phase) {
            (M::StartOk(start), &Phase::Start { deadline }) => {
                self.start_ok(start, method.table, deadline)
            }
            (M::TuneOk(tune), &Phase::Tune { deadline }) => self.tune_ok(tune, deadline),
            (M::Open(open), &Phase::Open { deadline }) => {
                let token = self.out.token(0);
                self.peer.vhost = super::name(&open.virtual_host);
                self.phase = Phase::Entering { token, deadline };
                self.command(Command::Enter { token, vhost: self.peer.vhost.clone() });
                Ok(())
            }
            (M::Close(_), _) => {
                self.closed_by_client();
                Ok(())
            }
            (M::UpdateSecret(update), Phase::Running) => self.update_secret(update),
            _ => Err(Fault::new(ReplyCode::CommandInvalid, "connection method out of its turn")),
        }
    }

    /// The client closes the connection.
    pub(super) fn closed_by_client(&mut self) {
        self.say_connection(class::AMQPMethod::CloseOk(class::CloseOk {}));
        self.close_batch();
        self.phase = Phase::Left;
    }

    fn start_ok(&mut self, start: &class::StartOk, properties: &[u8], deadline: Time) -> Handled {
        table::validate(properties)
            .map_err(|e| Fault::new(ReplyCode::SyntaxError, e.to_string()))?;
        if let Some(capabilities) = table::find(properties, "capabilities")
            && capabilities.kind == b'F'
        {
            let has = |name| {
                table::find(capabilities.value, name)
                    .is_some_and(|e| e.kind == b't' && e.value != [0])
            };
            self.peer.cancel_notify = has("consumer_cancel_notify");
            self.peer.blocked = has("connection.blocked");
            self.peer.authentication_failure_close = has("authentication_failure_close");
        }
        self.peer.is_isthmus =
            table::find(properties, "product").is_some_and(|it| it.value == b"Isthmus");
        self.peer.client_properties = properties.into();
        let mechanism = start.mechanism.as_str();
        let credentials = self.credentials(mechanism, start.response.as_bytes())?;
        let token = self.out.token(0);
        self.peer.mechanism = mechanism.into();
        self.phase = Phase::Authenticating { token, deadline };
        self.command(Command::Authenticate { token, credentials });
        Ok(())
    }

    /// What the client's response proves.
    fn credentials(&self, mechanism: &str, response: &[u8]) -> Result<Credentials, Fault> {
        let given = match mechanism {
            "PLAIN" => plain(response),
            "AMQPLAIN" => amqplain(response),
            "EXTERNAL" if self.config.has_certificate => return Ok(Credentials::Certificate),
            _ => {
                let text = format!("unknown authentication mechanism '{mechanism}'");
                return Err(Fault::new(ReplyCode::CommandInvalid, text));
            }
        };
        let (user, password) = given.ok_or_else(|| {
            Fault::new(ReplyCode::SyntaxError, format!("invalid {mechanism} response"))
        })?;
        Ok(Credentials::Password { user, password: Secret(password) })
    }

    /// The client has a new secret, as the one that it has logged in with is about to run out
    /// (RabbitMQ's extension).
    fn update_secret(&mut self, update: &class::UpdateSecret) -> Handled {
        let secret = String::from_utf8(update.new_secret.as_bytes().to_vec())
            .map_err(|_| Fault::new(ReplyCode::SyntaxError, "the new secret is not UTF-8"))?;
        let token = self.out.token(0);
        self.refreshing.push_back(token);
        let (user, password) = (self.peer.user.to_string(), Secret(secret));
        let credentials = Credentials::Password { user, password };
        self.command(Command::Authenticate { token, credentials });
        Ok(())
    }

    /// Handles the broker's answer to a login or to entering the virtual host. Returns whether
    /// `done` stands for one of them.
    pub(super) fn handshake_done(
        &mut self,
        done: Token,
        result: &Result<Reply, CommandError>,
    ) -> bool {
        match (&self.phase, result) {
            (&Phase::Authenticating { token, deadline }, result) if token == done => match result {
                Ok(reply) => {
                    self.peer.identify(reply);
                    self.send_tune(deadline.max(self.now + HANDSHAKE_GRACE));
                }
                Err(error) if error.is_temporary() => self.fail(0, &Fault::from_refusal(error)),
                Err(error) => self.refuse_login(error),
            },
            (&Phase::Entering { token, .. }, Ok(_)) if token == done => {
                self.phase = Phase::Running;
                self.say_connection(class::AMQPMethod::OpenOk(class::OpenOk {}));
            }
            (&Phase::Entering { token, .. }, Err(error))
                if token == done && error.is_temporary() =>
            {
                let fault = Fault::from_refusal(error);
                self.fail(0, &fault.of((10, 40)));
            }
            (&Phase::Entering { token, .. }, Err(error)) if token == done => {
                let text = error.to_string();
                self.fail(0, &Fault::new(ReplyCode::NotAllowed, text).of((10, 40)));
            }
            (Phase::Running, result) if self.refreshing.contains(&done) => {
                // If another secret comes before the first is verified, the broker answers only the
                // later one. The client expects an answer to each.
                let answered =
                    self.refreshing.iter().take_while(|token| **token != done).count() + 1;
                self.refreshing.drain(..answered);
                match result {
                    Ok(reply) => {
                        self.peer.identify(reply);
                        for _ in 0..answered {
                            let ok = class::AMQPMethod::UpdateSecretOk(class::UpdateSecretOk {});
                            self.say_connection(ok);
                        }
                    }
                    Err(error) if error.is_temporary() => {
                        self.fail(0, &Fault::from_refusal(error).of((10, 70)))
                    }
                    Err(_) => {
                        let text = "New secret was refused by one of the backends";
                        self.fail(0, &Fault::new(ReplyCode::NotAllowed, text).of((10, 70)));
                    }
                }
            }
            _ => return false,
        }
        true
    }

    fn send_tune(&mut self, deadline: Time) {
        self.phase = Phase::Tune { deadline };
        self.say_connection(class::AMQPMethod::Tune(class::Tune {
            channel_max: self.config.channel_max,
            frame_max: self.config.frame_max(),
            heartbeat: self.config.heartbeat_s,
        }));
    }

    fn refuse_login(&mut self, error: &CommandError) {
        let refused =
            format!("Login was refused using authentication mechanism {}.", self.peer.mechanism);
        // The client is referred to the log, so the details must be there.
        let for_log = format!("{} - {refused} Reason: {error}", ReplyCode::AccessRefused.name());
        if !self.peer.authentication_failure_close {
            // Older clients take any answer for success; the specification has them see the
            // socket close (section 2.2.4).
            return self.close_because(for_log);
        }
        let text = format!("{refused} For details see the broker logfile.");
        self.close_connection(&Fault::new(ReplyCode::AccessRefused, text));
        self.close_reason = Some(for_log.into());
    }

    fn tune_ok(&mut self, tune: &class::TuneOk, deadline: Time) -> Handled {
        let ours = self.config.frame_max();
        self.peer.frame_max = match tune.frame_max {
            0 => ours,
            n if n < frame::MIN_MAX_BYTES => {
                return Err(not_allowed("frame_max", n, "lower than the minimum", 4096));
            }
            n if n > ours => {
                return Err(not_allowed("frame_max", n, "higher than the maximum", ours));
            }
            n => n,
        };
        let ours = self.config.channel_max;
        self.peer.channel_max = match tune.channel_max {
            0 => ours,
            n if n > ours => {
                let (n, ours) = (u32::from(n), u32::from(ours));
                return Err(not_allowed("channel_max", n, "higher than the maximum", ours));
            }
            n => n,
        };
        // Section 4.2.7: the client is gone after two intervals of silence.
        let interval = Duration::from_secs(u64::from(tune.heartbeat));
        self.idle.set_timeout(interval * 2);
        self.idle.reset(self.now);
        self.heartbeat.start(self.now, interval / 2);
        self.phase = Phase::Open { deadline };
        Ok(())
    }

    /// Answers for an error: the channel is closed, or the whole connection.
    pub(super) fn fail(&mut self, channel: u16, fault: &Fault) {
        let open = matches!(self.channels.get(usize::from(channel)), Some(Slot::Open(_)));
        if channel != 0 && open && !fault.code.ends_connection() {
            self.fail_channel(channel, fault);
        } else {
            self.fail_connection(fault);
        }
    }

    fn fail_connection(&mut self, fault: &Fault) {
        if !matches!(self.phase, Phase::Closing { .. } | Phase::Left | Phase::Closed) {
            self.close_reason = Some(fault.reply_text().into());
        }
        self.close_connection(fault);
    }

    /// Closes the connection without connection.close, for a client that is gone or would not
    /// understand it.
    fn close_because(&mut self, reason: impl Into<Box<str>>) {
        self.close_reason = Some(reason.into());
        self.phase = Phase::Closed;
    }

    /// Sends connection.close.
    fn close_connection(&mut self, fault: &Fault) {
        if matches!(self.phase, Phase::Closing { .. } | Phase::Left | Phase::Closed) {
            // The client has been told already.
            self.phase = Phase::Closed;
            return;
        }
        self.release_channels();
        self.phase = Phase::Closing {
            deadline: self.now + self.config.close_timeout,
            is_forced: matches!(fault.code, ReplyCode::ConnectionForced),
        };
        self.say_connection(class::AMQPMethod::Close(class::Close {
            reply_code: fault.code.number(),
            reply_text: fault.reply_text().into(),
            class_id: fault.method.0,
            method_id: fault.method.1,
        }));
    }

    fn release_channels(&mut self) {
        self.close_batch();
        for number in 0..self.channels.len() {
            self.release_channel(number as u16);
            self.drop_channel(number as u16, Slot::Free);
        }
        self.channels = Vec::new();
    }

    /// Takes a frame that comes between connection.close and its close-ok.
    pub(super) fn frame_while_closing(&mut self, frame: &Frame<'_>) {
        if frame.kind != frame::METHOD {
            return;
        }
        if frame.channel != 0 {
            // Log shippers never read: they would lose every message until a write fails.
            if matches!(self.phase, Phase::Closing { is_forced: true, .. })
                && method::ids(frame.payload) == Ok(BASIC_PUBLISH)
            {
                self.phase = Phase::Closed;
                if self.reader != Reader::Reads {
                    self.reader = Reader::IgnoresClose;
                }
            }
            return;
        }
        let close = self.peer.close_number();
        match method::ids(frame.payload) {
            Ok((10, number)) if number == close + 1 => self.phase = Phase::Closed,
            // Both closed at the same time.
            Ok((10, number)) if number == close => {
                self.say_connection(class::AMQPMethod::CloseOk(class::CloseOk {}));
                self.phase = Phase::Left;
            }
            _ => {}
        }
    }

    /// Answers every further connection.close of a client that has closed the connection, and
    /// ignores the rest of `input`.
    pub(super) fn answer_closes(&mut self, input: &mut Input) {
        let close = (10, self.peer.close_number());
        loop {
            let len = match frame::next(input.bytes(), self.payload_max()) {
                Ok(Some(frame)) => {
                    if (frame.kind, frame.channel) == (frame::METHOD, 0)
                        && method::ids(frame.payload) == Ok(close)
                    {
                        self.say_connection(class::AMQPMethod::CloseOk(class::CloseOk {}));
                    }
                    frame.wire_len()
                }
                Ok(None) => return,
                // Where the next frame begins is not known.
                Err(_) => {
                    self.phase = Phase::Closed;
                    input.len()
                }
            };
            input.skip(len);
        }
    }

    /// The broker ends the connection.
    pub(super) fn closed_by_broker(&mut self, reason: CloseReason) {
        let cause = match reason {
            CloseReason::Shutdown => "shutdown",
            CloseReason::NotLeader => "this node is no longer the leader",
            CloseReason::TakenOver => "its session was opened by another connection",
            CloseReason::Forced => "Closed via management plugin",
            CloseReason::VhostDeleted => "vhost is gone",
            CloseReason::Expired => "credentials have expired",
            CloseReason::Revoked => "certificate has been revoked",
            CloseReason::PermissionRevoked => "a permission has been revoked",
        };
        if matches!(self.phase, Phase::Header { .. }) {
            self.phase = Phase::Closed;
            return;
        }
        let text = match reason {
            CloseReason::Forced => cause.to_owned(),
            _ => format!("broker forced connection closure with reason '{cause}'"),
        };
        self.close_connection(&Fault::new(ReplyCode::ConnectionForced, text));
        // As in RabbitMQ, a log shipper's next write fails, so it sends that message again.
        if self.reader == Reader::OnlyPublishes
            && matches!(self.phase, Phase::Closing { .. })
            && matches!(reason, CloseReason::Shutdown | CloseReason::NotLeader)
        {
            (self.phase, self.reader) = (Phase::Closed, Reader::IgnoresClose);
        }
    }

    pub(super) fn say_connection(&mut self, method: class::AMQPMethod) {
        use class::AMQPMethod::{Close, CloseOk};
        let has_older_number = self.peer.is_0_8 && matches!(method, Close(_) | CloseOk(_));
        let out = self.out.outbox.buf();
        let start = out.len();
        method::write(out, 0, &AMQPClass::Connection(method));
        if has_older_number {
            // The low octet of the method's number, behind the frame's prefix and the class.
            out[start + frame::PREFIX_BYTES + 3] += (CLOSE_0_8 - CLOSE) as u8;
        }
    }

    /// When [`Amqp091Session::timeout`] has something to do.
    pub(super) fn next_timeout(&self) -> Time {
        match self.phase {
            Phase::Header { deadline }
            | Phase::Start { deadline }
            | Phase::Authenticating { deadline, .. }
            | Phase::Tune { deadline }
            | Phase::Open { deadline }
            | Phase::Entering { deadline, .. }
            | Phase::Closing { deadline, .. } => deadline,
            Phase::Running => self.heartbeat.deadline().min(self.idle.deadline()),
            Phase::Left | Phase::Closed => Time::NEVER,
        }
    }

    pub(super) fn timeout(&mut self) {
        if self.now < self.next_timeout() {
            return;
        }
        match self.phase {
            Phase::Running => self.beat(),
            Phase::Left | Phase::Closed => {}
            Phase::Closing { .. } => self.phase = Phase::Closed,
            _ => {
                let seconds = self.config.handshake_timeout.as_secs_f64();
                self.close_because(format!("handshake not completed within {seconds} s"));
            }
        }
    }

    /// Section 4.2.7: a heartbeat when nothing else was sent, the end when nothing was received.
    fn beat(&mut self) {
        let now = self.now;
        if now >= self.idle.deadline() {
            if self.is_holding() || self.is_stopped() {
                // Its heartbeats are left unread.
                self.idle.reset(now);
            } else {
                self.close_batch();
                let seconds = self.idle.timeout().as_secs() / 2;
                let text = format!("missed heartbeats from client, timeout: {seconds}s");
                return self.close_because(text);
            }
        }
        if now >= self.heartbeat.deadline() {
            if self.out.outbox.is_empty() {
                frame::write_heartbeat(self.out.outbox.buf());
            }
            self.heartbeat.restart(now);
        }
    }
}

fn not_allowed(what: &str, value: u32, relation: &str, limit: u32) -> Fault {
    Fault::new(
        ReplyCode::NotAllowed,
        format!("negotiated {what} = {value} is {relation} allowed value ({limit})"),
    )
}

/// User and password of a PLAIN response: an identity to act as (not looked at), the user, the
/// password, with a zero octet between them.
fn plain(response: &[u8]) -> Option<(String, String)> {
    let mut parts = response.splitn(3, |b| *b == 0);
    let _identity = parts.next()?;
    let user = String::from_utf8(parts.next()?.to_vec()).ok()?;
    let password = String::from_utf8(parts.next()?.to_vec()).ok()?;
    Some((user, password))
}

/// User and password of an AMQPLAIN response: a table without its length.
fn amqplain(response: &[u8]) -> Option<(String, String)> {
    table::validate(response).ok()?;
    let text = |name| {
        let entry = table::find(response, name).filter(|entry| entry.kind == b'S')?;
        String::from_utf8(entry.value.to_vec()).ok()
    };
    Some((text("LOGIN")?, text("PASSWORD")?))
}
