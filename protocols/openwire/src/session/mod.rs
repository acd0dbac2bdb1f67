//! The session: one client's connection, as commands and events.
//!
//! [`input`] cuts bytes into commands, and [`answers`] goes on with them when the broker has answered.
//! A command that fails gets an exception and the connection stays. Only a frame that cannot be read,
//! or a failed login, ends it.

mod ack;
mod advisory;
mod answers;
mod config;
mod connect;
mod consumer;
mod credit;
mod deliver;
mod destinations;
mod failover;
mod idle;
mod input;
mod not_local;
mod poison;
mod producer_audit;
mod registrations;
mod send;
mod subscribe;
mod transaction;
mod xa;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use isthmus_contract::{
    ChannelPermit, ChannelQuota, Command as BrokerCommand, Description, Event, Input, Outbox,
    PublishGate, Session, TokenCounter, is_congested,
};
use isthmus_model::{IdMap, Time, Token};

pub use advisory::ReplyBoards;
pub use config::SessionConfig;
use connect::{Peer, Phase};
pub use idle::IdleConnections;

/// A client's connection that speaks OpenWire.
pub struct OpenWireSession {
    config: SessionConfig,
    /// The time of the call that is being handled.
    now: Time,
    phase: Phase,
    peer: Peer,
    large: input::LargeFrame,
    outbox: Outbox,
    commands: VecDeque<BrokerCommand>,
    tokens: TokenCounter,
    /// What follows on each answer of the broker.
    waits: IdMap<Token, answers::Wait>,
    /// No input is taken until this is answered.
    blocked_by: Option<Token>,
    gate: PublishGate,
    quota: Arc<ChannelQuota>,
    /// JMS sessions by their numbers. They count as the user's channels.
    sessions: HashMap<i64, ChannelPermit>,
    destinations: destinations::Destinations,
    sending: send::Sending,
    consumers: consumer::Consumers,
    transactions: transaction::Transactions,
    advisories: advisory::Advisories,
    registrations: registrations::Registrations,
    failover: failover::Failover,
    /// The client will send no more.
    eof: bool,
    close_reason: Option<Box<str>>,
}

impl OpenWireSession {
    /// A session for a client that just connected.
    pub fn new(config: SessionConfig, now: Time) -> OpenWireSession {
        let unix_ms = config.unix_ms_at_zero.saturating_add_unsigned(now.as_millis());
        OpenWireSession {
            now,
            phase: Phase::Negotiating,
            peer: Peer::new(now, config.connect_timeout),
            large: input::LargeFrame::default(),
            outbox: Outbox::new(),
            commands: VecDeque::new(),
            tokens: TokenCounter::new(),
            waits: IdMap::default(),
            blocked_by: None,
            gate: PublishGate::new(),
            quota: Arc::default(),
            sessions: HashMap::new(),
            destinations: destinations::Destinations::default(),
            sending: send::Sending::default(),
            consumers: consumer::Consumers::new(unix_ms),
            transactions: transaction::Transactions::default(),
            advisories: advisory::Advisories::default(),
            registrations: registrations::Registrations::default(),
            failover: failover::Failover::default(),
            eof: false,
            close_reason: None,
            config,
        }
    }

    fn unix_ms(&self) -> i64 {
        self.config.unix_ms_at_zero.saturating_add_unsigned(self.now.as_millis())
    }

    /// Whether the session takes no input now.
    #[inline]
    fn is_stopped(&self) -> bool {
        self.is_closed()
            || self.blocked_by.is_some()
            || is_congested(&self.outbox, self.waits.len())
    }

    /// Ends the connection once the client will send no more and all that it sent has been taken.
    fn end_at_eof(&mut self) {
        let has_more = self.peer.idle.has_input_left() && (self.is_stopped() || self.is_holding());
        if self.eof && !has_more && self.blocked_by.is_none() {
            self.phase = Phase::Closed;
        }
    }
}

impl Session for OpenWireSession {
    fn handle_bytes(&mut self, now: Time, input: &mut Input) {
        self.now = now;
        self.peer.idle.input_found(now, input.len());
        self.gate.look_again();
        self.take(input);
        if self.is_closed() {
            input.skip(input.len());
        }
        self.peer.idle.input_left(input.len());
        self.end_at_eof();
    }

    fn handle_eof(&mut self, now: Time) {
        self.now = now;
        self.eof = true;
        self.end_at_eof();
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        self.now = now;
        if self.is_closed() {
            return;
        }
        match event {
            Event::Done { token, result } => self.done(token, result),
            Event::Deliveries(runs) => runs.iter().for_each(|run| self.deliver(run)),
            Event::CreditState { consumer, drained, .. } => self.credit_ended(consumer, drained),
            Event::Detached { consumer, reason } => self.source_ended(consumer, reason),
            Event::Pressure(shortage) => {
                self.gate.set_shortage(shortage);
                self.peer.idle.reset(now);
            }
            Event::Closed(reason) => self.closed(reason),
        }
        // If input is left, the driver calls with it next.
        if !self.peer.idle.has_input_left() {
            self.end_at_eof();
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        if !self.is_closed() {
            self.scan();
            self.keep_alive();
        }
    }

    fn poll_command(&mut self) -> Option<BrokerCommand> {
        self.commands.pop_front()
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        if self.is_closed() {
            Time::NEVER
        } else {
            self.peer.next_timeout().min(self.consumers.scan_at)
        }
    }

    fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    fn poll_shared(&mut self, cx: &mut Context<'_>) -> bool {
        if self.phase == Phase::Connecting {
            return self.close_if_evicted(cx.waker());
        }
        self.phase == Phase::Running && self.watch_board(cx.waker())
    }

    fn lets_client_hang_up(&self) -> bool {
        // A client that sees the end of the stream reports that instead of the exception before it.
        self.peer.version > 0 && self.close_reason.is_some()
    }

    fn close_delay(&self) -> Duration {
        if self.eof { Duration::ZERO } else { self.peer.restores_until.since(self.now) }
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

    fn set_channel_quota(&mut self, quota: Arc<ChannelQuota>) {
        self.quota = quota;
    }

    fn greeting_bytes_max(&self) -> usize {
        input::GREETING_BYTES_MAX
    }

    fn describe(&self) -> Description {
        self.peer.description.clone()
    }

    fn protocol(&self) -> &'static str {
        "OpenWire"
    }
}
