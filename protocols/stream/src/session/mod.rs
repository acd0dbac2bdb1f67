//! The session: one client's connection, as commands and events.
//!
//! Requests are rare, so they are served one at a time ([`requests`]), and the input waits meanwhile.
//! Publishes, credit and stored offsets wait for nothing. Only a malformed frame ends the connection.

mod config;
mod connect;
mod deliver;
mod draft;
mod filter;
mod publish;
mod requests;
mod single_active;
mod subscribe;
mod super_streams;
mod topology;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Context;

use isthmus_contract::{
    Command, Description, DetachReason, Event, Input, Outbox, PublishGate, Session, TokenCounter,
    is_congested,
};
use isthmus_model::stream::{StreamCommand, StreamOp};
use isthmus_model::{CommandError, ConsumerId, Time, Token};

pub use config::SessionConfig;
use connect::{Peer, Phase};
use publish::{Appends, Publisher};
use requests::{Answer, Open};
use subscribe::Subscription;

use crate::codec::{Code, Fault, Frame, Incoming, PublishFrame, Writer, key};
use crate::groups::Signal;

/// The largest frame before the virtual host is open. An OAuth 2.0 token must fit.
const GREETING_BYTES_MAX: usize = 64 << 10;

/// The largest request.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The largest Publish frame. RabbitMQ 4.2 does not enforce the agreed frame size, so clients that
/// exceed it work there.
const PUBLISH_BYTES_MAX: usize = 16 << 20;

/// A client's connection that speaks RabbitMQ's stream protocol.
pub struct StreamSession {
    config: SessionConfig,
    /// The time of the call that is being handled.
    now: Time,
    phase: Phase,
    peer: Peer,
    outbox: Outbox,
    commands: Commands,
    /// The request that waits for the broker.
    open: Option<Open>,
    publishers: BTreeMap<u8, Publisher>,
    /// The frame whose remaining entries the input begins with.
    publishing: PublishFrame,
    appends: Appends,
    gate: PublishGate,
    subscriptions: BTreeMap<u8, Subscription>,
    /// Whether a subscription may have both credit and messages to send.
    may_deliver: bool,
    /// The subscription that is served first, so that none starves while the outbox is full.
    first_served: u8,
    /// Created for the first single active consumer.
    signal: Option<Arc<Signal>>,
    /// The correlation id of the last request to the client.
    last_correlation: u32,
    /// Whether a refusal that the client is not told of was logged as a warning.
    has_warned: bool,
    /// The client will send no more.
    eof: bool,
    close_reason: Option<String>,
}

/// Commands for the broker, and the ids that they need.
#[derive(Default)]
struct Commands {
    queue: VecDeque<Command>,
    tokens: TokenCounter,
    last_consumer: u64,
}

impl Commands {
    /// Adds a command that is answered.
    fn ask(&mut self, command: impl FnOnce(Token) -> Command) -> Token {
        let token = self.tokens.make();
        self.queue.push_back(command(token));
        token
    }

    fn stream(&mut self, stream: impl Into<Arc<str>>, op: StreamOp) -> Token {
        self.ask(|token| Command::Stream(StreamCommand { token, stream: stream.into(), op }))
    }

    fn detach_silently(&mut self, consumer: ConsumerId) {
        self.queue.push_back(Command::Detach { token: Token::SILENT, consumer });
    }

    fn new_consumer(&mut self) -> ConsumerId {
        self.last_consumer += 1;
        ConsumerId(self.last_consumer)
    }
}

impl StreamSession {
    /// A session for a client that has just connected.
    pub fn new(config: SessionConfig, now: Time) -> StreamSession {
        StreamSession {
            now,
            phase: Phase::Anonymous,
            peer: Peer::new(&config, now),
            outbox: Outbox::new(),
            commands: Commands::default(),
            open: None,
            publishers: BTreeMap::new(),
            publishing: PublishFrame::default(),
            appends: Appends::default(),
            gate: PublishGate::new(),
            subscriptions: BTreeMap::new(),
            may_deliver: false,
            first_served: 0,
            signal: None,
            last_correlation: 0,
            has_warned: false,
            eof: false,
            close_reason: None,
            config,
        }
    }

    /// Whether the session takes no input now.
    fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Failing(_) | Phase::Closed)
            || self.open.is_some()
            || self.appends.is_full()
            || is_congested(&self.outbox, self.appends.len())
    }

    fn take(&mut self, input: &mut Input) -> Result<(), Fault> {
        while !self.is_stopped() {
            if self.publishing.left > 0 {
                if !self.gate.admit() {
                    break;
                }
                self.publish(input)?;
                continue;
            }
            let is_running = self.phase == Phase::Running;
            let size_max = |key| match key {
                _ if !is_running => GREETING_BYTES_MAX - 4,
                key::PUBLISH => PUBLISH_BYTES_MAX,
                _ => REQUEST_BYTES_MAX,
            };
            let Some(frame) = Frame::peek(input.bytes(), size_max)? else { break };
            if input.len() < frame.len {
                input.expect(frame.len);
                break;
            }
            if frame.key == key::PUBLISH && is_running {
                self.publishing = PublishFrame::read(frame, input.bytes())?;
                input.skip(PublishFrame::HEAD_BYTES);
            } else if matches!(self.phase, Phase::Lingering(_)) && frame.key != key::CLOSE {
                input.skip(frame.len);
            } else {
                let fields = &input.bytes()[Frame::HEAD_BYTES..frame.len];
                self.handle(frame.key, Incoming::read(frame, fields)?)?;
                input.skip(frame.len);
            }
        }
        Ok(())
    }

    fn handle(&mut self, key: u16, frame: Incoming<'_>) -> Result<(), Fault> {
        if !self.phase.accepts(key) {
            return Err(Fault::malformed(format!("unexpected frame with key {key:#06x}")));
        }
        match frame {
            Incoming::Request(correlation, request) => self.begin(key, correlation, request),
            Incoming::Tune { frame_bytes_max, heartbeat_s } => {
                self.tune(frame_bytes_max, heartbeat_s)
            }
            Incoming::Heartbeat => {}
            Incoming::Credit { subscription, chunks } => self.credit(subscription, chunks),
            Incoming::StoreOffset { name, stream, offset } => {
                let (stream, op) = (stream.into(), StreamOp::StoreOffset(name.into(), offset));
                let command = StreamCommand { token: Token::SILENT, stream, op };
                self.commands.queue.push_back(Command::Stream(command));
            }
            Incoming::ConsumerUpdated { correlation, start } => {
                self.consumer_updated(correlation, start);
            }
        }
        Ok(())
    }

    fn done(&mut self, token: Token, answer: Answer) {
        if token == Token::SILENT {
            if let Err(error) = answer {
                self.log_failed_store(&error);
            }
        } else if let Some(append) = self.appends.take(token) {
            self.confirm(&append, answer.err());
        } else if self.open.as_ref().is_some_and(|open| open.waits_for(token)) {
            self.answered(token, answer);
        } else {
            self.subscription_answered(token, &answer);
        }
    }

    /// StoreOffset has no response, so only the log can tell. It warns once for each connection.
    /// The other silent command, a detach, cannot fail.
    fn log_failed_store(&mut self, error: &CommandError) {
        const TEXT: &str = "StoreOffset failed; the stream protocol does not tell the client";
        let (vhost, user, connection) = (&*self.peer.vhost, self.peer.user(), self.peer.name());
        if std::mem::replace(&mut self.has_warned, true) {
            tracing::debug!(vhost, user, connection, %error, "{TEXT}");
        } else {
            tracing::warn!(vhost, user, connection, %error, "{TEXT}");
        }
    }

    /// Ends the publishers and subscriptions of the stream that `consumer` has lost.
    fn stream_lost(&mut self, consumer: ConsumerId) {
        let publishers = self.publishers.values().map(|p| (p.consumer, &p.stream));
        let mut all =
            publishers.chain(self.subscriptions.values().map(|s| (s.consumer, &s.stream)));
        let Some((_, stream)) = all.find(|(id, _)| *id == consumer) else { return };
        let stream = Arc::clone(stream);
        let mut stays = |consumer, other: &str| {
            if other == &*stream {
                self.commands.detach_silently(consumer);
            }
            other != &*stream
        };
        self.publishers.retain(|_, p| stays(p.consumer, &p.stream));
        self.subscriptions.retain(|_, s| stays(s.consumer, &s.stream));
        let out = self.outbox.buf();
        Writer::new(out, key::METADATA_UPDATE).code(Code::StreamNotAvailable).str(&stream);
    }

    /// Closes a connection that is failing or at its end, once nothing is left to do for it.
    fn close_if_done(&mut self) {
        if let (Phase::Failing(code), 0) = (self.phase, self.appends.len()) {
            let reason = self.close_reason.as_deref().unwrap_or_default();
            let correlation = self.last_correlation.wrapping_add(1);
            Writer::new(self.outbox.buf(), key::CLOSE).u32(correlation).code(code).str(reason);
            self.phase = Phase::Closed;
        }
        let has_input = self.peer.idle.has_input_left() && (self.is_stopped() || self.is_holding());
        if self.eof && !has_input && self.open.is_none() {
            self.phase = Phase::Closed;
        }
    }
}

impl Session for StreamSession {
    fn handle_bytes(&mut self, now: Time, input: &mut Input) {
        self.now = now;
        self.peer.idle.input_found(now, input.len());
        self.gate.look_again();
        if let Err(Fault { code, text }) = self.take(input) {
            (self.phase, self.close_reason) = (Phase::Failing(code), Some(text));
        }
        if matches!(self.phase, Phase::Failing(_) | Phase::Closed) {
            input.skip(input.len());
        }
        self.peer.idle.input_left(input.len());
        self.deliver();
        self.close_if_done();
    }

    fn handle_eof(&mut self, now: Time) {
        (self.now, self.eof) = (now, true);
        self.close_if_done();
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        self.now = now;
        if self.is_closed() {
            return;
        }
        match event {
            Event::Done { token, result } => self.done(token, result),
            Event::Deliveries(deliveries) => self.enqueue(deliveries),
            Event::Detached { consumer, reason: DetachReason::ShardEnded } => {
                self.shard_ended(consumer)
            }
            Event::Detached { consumer, .. } => self.stream_lost(consumer),
            Event::Pressure(shortage) => {
                self.gate.set_shortage(shortage);
                // Its heartbeats were left unread while it was blocked.
                self.peer.idle.reset(now);
            }
            // No Close frame, as in RabbitMQ: after one, its Java client does not reconnect.
            Event::Closed(_) => self.phase = Phase::Closed,
            Event::CreditState { .. } => {}
        }
        // If input is left, the driver calls with it next.
        if !self.peer.idle.has_input_left() {
            self.close_if_done();
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        self.timeout();
    }

    fn poll_command(&mut self) -> Option<Command> {
        let command = self.commands.queue.pop_front();
        if command.is_none() && self.is_closed() {
            // The next single active consumer need not wait for the socket to close.
            self.subscriptions.clear();
        }
        command
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        self.next_timeout()
    }

    fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Also writes chunks: this is called after all events of a round, whose deliveries can then be
    /// joined, and after each write, which makes room in the outbox.
    fn poll_shared(&mut self, cx: &mut Context<'_>) -> bool {
        let is_signalled = self.signal.as_ref().is_some_and(|signal| signal.take(cx.waker()));
        if is_signalled {
            self.follow_groups();
        }
        self.deliver() || is_signalled
    }

    fn close_reason(&self) -> Option<&str> {
        self.close_reason.as_deref()
    }

    fn is_holding(&self) -> bool {
        self.gate.is_holding() && self.phase == Phase::Running
    }

    fn limit_publishes(&mut self, messages: u64) {
        self.gate.set_allowance(messages);
    }

    fn reset_idle_timer(&mut self, now: Time) {
        self.peer.idle.reset(now);
    }

    fn greeting_bytes_max(&self) -> usize {
        GREETING_BYTES_MAX
    }

    fn describe(&self) -> Description {
        Description {
            stream_publishers: self.publishers.iter().map(|(id, p)| p.describe(*id)).collect(),
            stream_subscriptions: self.subscriptions.values().map(Subscription::describe).collect(),
            ..self.peer.describe()
        }
    }

    fn protocol(&self) -> &'static str {
        "stream"
    }
}
