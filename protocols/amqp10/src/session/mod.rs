//! One client's connection, as commands and events.
//!
//! The broker calls a connection a session. To keep the two apart, an AMQP session is called a
//! [`channel`] here. A link on which the client sends is a publisher ([`publish`]); one on which it
//! receives is a consumer ([`deliver`], [`settle`]). The broker uses the client's own channel and
//! handle numbers.
//!
//! Transfers, dispositions and flows are pipelined. Everything else that needs the broker is an
//! [`operation`], and later frames wait in the input until it has finished.

mod attach;
mod channel;
mod config;
mod confirm;
mod connect;
mod deliver;
mod detach;
mod filters;
mod management;
mod operation;
mod publish;
mod registrations;
mod routes;
mod settle;
mod source;
mod streams;
mod transaction;
mod unsettled;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isthmus_contract::{
    ChannelDescription, ChannelQuota, CloseReason, Command, CommandError, Description, Event,
    Input, Outbox, PublishGate, Reply, Session, TokenCounter, is_congested,
};
use isthmus_model::{AttachMode, ConsumerId, IdMap, Time, Token};

use crate::codec::frame::{self, Frame, Performative};
use crate::codec::{Begin, Close, Detach, Disposition, Encode, End, Flow, descriptor};
use crate::fault::{DECODE_ERROR, FRAME_TOO_SMALL, FRAMING_ERROR, Fault, ILLEGAL_STATE};

use channel::Channel;
pub use config::SessionConfig;
use confirm::Pending;
use connect::{Peer, Phase};
use deliver::Consumer;
use detach::Ending;
use operation::Operation;
use publish::Publisher;
use routes::KnownQueues;
use transaction::Transactions;

/// A link. Ids start at 1 and are never reused; a consumer has the same id in the broker.
type LinkId = ConsumerId;

/// Where a link is attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    id: LinkId,
    channel: u16,
    handle: u32,
}

/// A client's connection that speaks AMQP 1.0.
pub struct Amqp10Session {
    config: SessionConfig,
    /// The time of the call that is being handled.
    now: Time,
    phase: Phase,
    peer: Peer,
    outbox: Outbox,
    commands: VecDeque<Command>,
    tokens: TokenCounter,
    operation: Option<Box<Operation>>,
    /// Pipelined commands without an answer.
    pending: IdMap<Token, Pending>,
    channels: BTreeMap<u16, Channel>,
    quota: Option<Arc<ChannelQuota>>,
    publishers: IdMap<LinkId, Publisher>,
    consumers: IdMap<LinkId, Consumer>,
    /// Detached consumers for which the broker may still check messages out.
    leaving: IdMap<LinkId, AttachMode>,
    links_made: u64,
    /// Handles in use on all channels.
    handles: usize,
    /// Bytes of all messages that have arrived in part.
    partial_bytes: usize,
    known_queues: KnownQueues,
    transactions: Transactions,
    gate: PublishGate,
    eof: bool,
    close_reason: Option<String>,
}

impl Amqp10Session {
    /// A session for a client that has just connected.
    pub fn new(config: SessionConfig, now: Time) -> Amqp10Session {
        Amqp10Session {
            peer: Peer::new(now, config.handshake_timeout),
            known_queues: KnownQueues::new(config.syntax()),
            config,
            now,
            phase: Phase::Header,
            outbox: Outbox::new(),
            commands: VecDeque::new(),
            tokens: TokenCounter::new(),
            operation: None,
            pending: IdMap::default(),
            channels: BTreeMap::new(),
            quota: None,
            publishers: IdMap::default(),
            consumers: IdMap::default(),
            leaving: IdMap::default(),
            links_made: 0,
            handles: 0,
            partial_bytes: 0,
            transactions: Transactions::default(),
            gate: PublishGate::new(),
            eof: false,
            close_reason: None,
        }
    }

    fn unix_ms(&self) -> i64 {
        self.config.unix_ms_at_zero.saturating_add_unsigned(self.now.as_millis())
    }

    /// Writes a frame, unless the connection is closed.
    fn send(&mut self, channel: u16, performative: &dyn Encode) {
        if self.is_closed() {
            return;
        }
        let out = self.outbox.buf();
        let start = out.len();
        frame::write(out, channel, performative, &[]);
        let (len, max) = (out.len() - start, self.peer.frame_bytes_max);
        if len > max {
            out.truncate(start);
            let text = format!("a response needs {len} bytes: raise max-frame-size from {max}");
            self.fail(&Fault::new(FRAME_TOO_SMALL, text));
        }
    }

    /// Sends a pipelined command.
    fn ask(&mut self, pending: Pending, command: impl FnOnce(Token) -> Command) {
        let token = self.tokens.make();
        self.pending.insert(token, pending);
        self.commands.push_back(command(token));
    }

    /// Whether the next frame must stay in the input for now.
    fn is_stopped(&self) -> bool {
        self.is_closed()
            || self.operation.is_some()
            || self.gate.is_holding()
            || is_congested(&self.outbox, self.pending.len())
    }

    /// Takes frames until one is incomplete or must wait. An error closes the connection.
    fn take(&mut self, input: &mut Input) -> Result<(), Fault> {
        while !self.is_stopped() {
            let max = match self.phase {
                Phase::Header | Phase::HeaderAfterSasl => {
                    let Some(header) = input.bytes().first_chunk().copied() else { break };
                    input.skip(header.len());
                    self.header(&header)?;
                    continue;
                }
                Phase::Running => self.config.frame_bytes_max,
                _ => self.config.initial_frame_bytes_max,
            };
            let Some(frame) = Frame::read(input.bytes(), max)? else {
                if let Some(size) = input.bytes().first_chunk() {
                    input.expect(u32::from_be_bytes(*size) as usize);
                }
                break;
            };
            if let Some(run) = self.read_run(&frame, input.bytes()) {
                let chunk = run.take_chunk(input);
                self.publish_run(run, chunk);
                continue;
            }
            self.frame(&frame)?;
            if !self.gate.is_holding() {
                input.skip(frame.len);
            }
        }
        Ok(())
    }

    fn frame(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        if frame.is_sasl != matches!(self.phase, Phase::SaslInit | Phase::SaslResponse) {
            let text = "SASL frames must come before the login ends, and AMQP frames after it";
            return Err(Fault::new(FRAMING_ERROR, text));
        }
        if frame.body.is_empty() {
            return Ok(());
        }
        let Performative { descriptor, fields, payload } = frame.performative()?;
        // A disposition is the one frequent frame here; its state is checked where it is used.
        if descriptor != descriptor::DISPOSITION {
            fields.check()?;
        }
        if self.phase != Phase::Running {
            return self.handshake(descriptor, fields);
        }
        let channel = frame.channel;
        match descriptor {
            descriptor::OPEN => return Err(Fault::new(ILLEGAL_STATE, "a second open")),
            descriptor::CLOSE => self.close(Ending::of(Close::from_list(fields)?.error.as_ref())),
            descriptor::BEGIN => self.begin(channel, &Begin::from_list(fields)?)?,
            descriptor::END => {
                self.end(channel, Ending::of(End::from_list(fields)?.error.as_ref()))?
            }
            descriptor::ATTACH..=descriptor::DETACH if self.channel(channel)?.is_ending => {}
            descriptor::ATTACH => self.attach(channel, fields)?,
            descriptor::FLOW => self.flow(channel, &Flow::from_list(fields)?)?,
            descriptor::TRANSFER => self.transfer(channel, fields, payload)?,
            descriptor::DISPOSITION => {
                self.disposition(channel, &Disposition::from_list(fields)?)?
            }
            descriptor::DETACH => self.detach(channel, &Detach::from_list(fields)?),
            other => {
                return Err(Fault::new(DECODE_ERROR, format!("unknown performative {other:#x}")));
            }
        }
        Ok(())
    }

    fn done(&mut self, token: Token, result: Result<Reply, CommandError>) {
        if self.phase == Phase::Running && matches!(result, Err(CommandError::NotLeader)) {
            // Clients resend what is unsettled when they reconnect, but not what was rejected.
            self.send_close(Some(&CloseReason::NotLeader.into()));
        } else if let Some(pending) = self.pending.remove(&token) {
            self.answered(pending, result);
        } else if let Some(operation) = self.operation.take_if(|waiting| waiting.token == token) {
            self.resume(operation, result);
        }
    }

    /// A client may send messages and hang up at once, so its input is used up first.
    fn close_at_eof(&mut self) {
        let has_work = self.is_stopped() && self.peer.idle.has_input_left();
        if self.eof && !has_work && self.operation.is_none() {
            self.phase = Phase::Closed;
        }
    }

    fn describe_channel(&self, number: u16, channel: &Channel) -> ChannelDescription {
        let publishers = || channel.links().filter_map(|id| self.publishers.get(&id));
        ChannelDescription {
            number,
            consumers: channel.links().filter(|id| self.consumers.contains_key(id)).collect(),
            confirms: publishers().next().is_some(),
            transacts: publishers().any(Publisher::is_coordinator),
            unacked: channel.unsettled.len(),
            unconfirmed: publishers().map(|publisher| u64::from(publisher.unanswered)).sum(),
            ..ChannelDescription::default()
        }
    }
}

impl Session for Amqp10Session {
    fn handle_bytes(&mut self, now: Time, input: &mut Input) {
        self.now = now;
        self.peer.idle.input_found(now, input.len());
        self.gate.look_again();
        if let Err(fault) = self.take(input) {
            self.fail(&fault);
        }
        if self.is_closed() {
            input.skip(input.len());
        }
        self.peer.idle.input_left(input.len());
        self.close_at_eof();
    }

    fn handle_eof(&mut self, now: Time) {
        (self.now, self.eof) = (now, true);
        self.close_at_eof();
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        self.now = now;
        match event {
            _ if self.is_closed() => {}
            Event::Done { token, result } => self.done(token, result),
            Event::Deliveries(deliveries) => {
                deliveries.into_iter().for_each(|delivery| self.deliver(delivery));
            }
            Event::CreditState { consumer, ready, .. } => self.drained(consumer, ready),
            Event::Detached { consumer, reason } => self.cancelled(consumer, reason),
            Event::Pressure(shortage) => self.pressure(shortage),
            Event::Closed(reason) => self.send_close(Some(&reason.into())),
        }
        // If input is left, the driver calls `handle_bytes` next.
        if !self.peer.idle.has_input_left() {
            self.close_at_eof();
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        self.timeout();
    }

    fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        match self.phase {
            Phase::Running => self.peer.heartbeat.deadline().min(self.peer.idle.deadline()),
            Phase::Closed => Time::NEVER,
            _ => self.peer.handshake_deadline,
        }
    }

    fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    fn close_reason(&self) -> Option<&str> {
        self.close_reason.as_deref()
    }

    fn is_holding(&self) -> bool {
        self.gate.is_holding() && !self.is_closed()
    }

    fn limit_publishes(&mut self, messages: u64) {
        self.gate.set_allowance(messages);
    }

    fn reset_idle_timer(&mut self, now: Time) {
        self.peer.idle.reset(now);
    }

    fn set_channel_quota(&mut self, quota: Arc<ChannelQuota>) {
        self.quota = Some(quota);
    }

    fn greeting_bytes_max(&self) -> usize {
        self.config.initial_frame_bytes_max as usize
    }

    fn describe(&self) -> Description {
        let channels = self.channels.iter();
        Description {
            client_properties: crate::convert::value::to_table(self.peer.properties.item()),
            client_name: Some(self.peer.container_id.clone()).filter(|id| !id.is_empty()),
            auth_mechanism: self.peer.mechanism.map(str::to_owned),
            heartbeat_s: u32::try_from(self.config.heartbeat.as_secs()).unwrap_or(u32::MAX),
            frame_bytes_max: Some(self.config.frame_bytes_max),
            channels_max: Some(self.config.channel_max),
            channels: channels.map(|(number, one)| self.describe_channel(*number, one)).collect(),
            ..Description::default()
        }
    }

    fn protocol(&self) -> &'static str {
        "AMQP 1.0"
    }
}
