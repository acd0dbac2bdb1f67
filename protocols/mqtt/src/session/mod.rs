//! The session: one client's connection, as commands and events.
//!
//! | | |
//! |-|-|
//! | [`connect`] | how a connection begins and ends |
//! | [`login`], [`authenticate`], [`client_id`] | who the client is |
//! | [`resume`], [`notes`] | restoring a session when its client comes back |
//! | [`suspended`] | stored subscriptions that have lost their permission |
//! | [`refused`] | new subscriptions that were refused |
//! | [`import`] | sessions from another broker |
//! | [`incoming`], [`in_use`] | messages that clients publish |
//! | [`subscribe`], [`lanes`], [`shared`] | subscriptions, and the queues behind them |
//! | [`replays`], [`replay_delivery`] | subscriptions to streams |
//! | [`filters`], [`by_filter`] | which subscriptions a message matches |
//! | [`outgoing`], [`packet_ids`], [`claims`] | deliveries, and how far each of them is |
//! | [`copies`] | messages that several subscriptions get a copy of |
//! | [`window`] | how many deliveries may be in flight |
//! | [`neighbours`], [`encode_once`] | deliveries that are written together |
//! | [`withhold`] | deliveries that the user may not read |
//! | [`gather`] | commands that take effect as a whole, and their answers |
//! | [`describe`] | what operators are shown |
//! | [`aliases`] | topic aliases |
//! | [`compact_queue`] | a queue that takes little memory while it is empty |
//!
//! The broker keeps what outlives a connection: queues, bindings and notes. It also publishes wills
//! and ends expired sessions.

mod aliases;
mod authenticate;
mod by_filter;
mod claims;
mod client_id;
mod compact_queue;
mod config;
mod connect;
mod copies;
mod describe;
mod encode_once;
mod filters;
mod gather;
mod import;
mod in_use;
mod incoming;
mod lanes;
mod login;
mod neighbours;
mod notes;
mod outgoing;
mod packet_ids;
mod refused;
mod replay_delivery;
mod replays;
mod resume;
mod shared;
mod subscribe;
mod suspended;
mod window;
mod withhold;

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_contract::{
    Command, Description, DetachReason, Event, Input, LoginTarget, Outbox, PublishGate, Session,
    TokenCounter, TopicSubscriber, is_congested,
};
use isthmus_model::{SessionId, Time};

use crate::codec::{Kind, Packet, Sender, Version, frame};
use crate::fault::{Fault, Problem};

use aliases::AssignedAliases;
use claims::Claims;
pub use config::{OwnConfig, SessionConfig};
use connect::{Client, Peer, Phase};
use copies::Copies;
pub use describe::{own_queues, shared_queue, stored_subscription};
use gather::{Gathered, Pendings};
pub use import::SessionImport;
use incoming::Incoming;
use login::{ImplicitLogin, Vhosts};
use outgoing::Waiting;
use packet_ids::Flights;
use resume::Unrestored;
use subscribe::Subscriptions;
use window::Window;

/// A client's connection that speaks MQTT. Most are idle, so what is seldom used is boxed, or in
/// ordered maps: an empty one is half as large as an empty hash map.
pub struct MqttSession {
    config: Arc<SessionConfig>,
    /// See [`SessionConfig::id`].
    id: SessionId,
    implicit_login: ImplicitLogin,
    /// As bytes: a `u128` would be aligned to 16 and waste space.
    name_secret: [u8; 16],
    /// The time of the call that is being handled.
    now: Time,
    phase: Phase,
    peer: Peer,
    client: Client,
    outbox: Outbox,
    commands: VecDeque<Command>,
    tokens: TokenCounter,
    /// What is requested at the end of the call that is being handled.
    gathered: Option<Box<Gathered>>,
    pendings: Pendings,
    /// Whether the transaction was begun.
    has_begun: bool,
    incoming: Incoming,
    subscriptions: Subscriptions,
    /// Until the session is restored completely.
    resuming: Option<Box<Unrestored>>,
    flights: Flights,
    window: Option<Box<Window>>,
    claims: Option<Box<Claims>>,
    copies: Option<Box<Copies>>,
    waiting: Waiting,
    assigned_aliases: AssignedAliases,
    gate: PublishGate,
    /// The client will send no more.
    eof: bool,
}

/// There are many idle sessions. Allocators have a size class of 512 bytes.
const _: () = assert!(size_of::<MqttSession>() <= 512);

impl MqttSession {
    /// A session for a client that just connected.
    pub fn new(config: SessionConfig, now: Time) -> MqttSession {
        let own = OwnConfig::of(&config);
        MqttSession::sharing(Arc::new(config), own, now)
    }

    /// The same with settings that many sessions share, except those in `own`.
    pub fn sharing(config: Arc<SessionConfig>, own: OwnConfig, now: Time) -> MqttSession {
        MqttSession {
            phase: Phase::Connect { deadline: now + own.connect_timeout, vhosts: None },
            peer: Peer::new(now),
            client: Client::default(),
            now,
            outbox: Outbox::new(),
            commands: VecDeque::new(),
            tokens: TokenCounter::new(),
            gathered: None,
            pendings: Pendings::default(),
            has_begun: false,
            incoming: Incoming::default(),
            subscriptions: Subscriptions::default(),
            resuming: None,
            flights: Flights::beginning_at(own.name_secret as u16),
            window: None,
            claims: None,
            copies: None,
            waiting: Waiting::default(),
            assigned_aliases: AssignedAliases::default(),
            gate: PublishGate::new(),
            eof: false,
            implicit_login: ImplicitLogin::of(
                &own,
                config.prefers_certificate,
                config.anonymous_fallback,
            ),
            config,
            id: own.id,
            name_secret: own.name_secret.to_le_bytes(),
        }
    }

    /// Only these virtual hosts exist, so other prefixes of a user name are part of that name.
    #[must_use]
    pub fn with_vhosts(mut self, names: Arc<Vhosts>) -> MqttSession {
        if let Phase::Connect { vhosts, .. } = &mut self.phase {
            *vhosts = Some(names);
        }
        self
    }

    fn version(&self) -> Version {
        self.peer.version
    }

    /// Whether the session takes no input now.
    fn is_stopped(&self) -> bool {
        !matches!(self.phase, Phase::Connect { .. } | Phase::Running)
            || is_congested(&self.outbox, self.outstanding())
    }

    /// Ends the connection once the client will send no more and all its input has been taken.
    fn end_at_eof(&mut self) {
        let is_waiting = self.is_stopped() || self.is_holding();
        if self.eof && !(is_waiting && self.peer.idle.has_input_left()) {
            self.end();
        }
    }

    /// Commands that the broker has not answered.
    fn outstanding(&self) -> usize {
        let resuming = self.resuming.as_ref().map_or(0, |resuming| resuming.asked.len());
        self.pendings.len() + self.subscriptions.outstanding() + resuming
    }

    /// The largest packet that is taken.
    fn packet_max(&self) -> u32 {
        match self.phase {
            Phase::Running => self.config.packet_bytes_max,
            _ => self.config.connect_bytes_max,
        }
    }

    /// Takes the packet at the front of `input`; returns whether there was one.
    fn packet(&mut self, input: &mut Input) -> Result<bool, Fault> {
        if let (Phase::Connect { .. }, Some(first)) = (&self.phase, input.bytes().first())
            && Kind::of(*first) != Kind::Connect
        {
            // [MQTT-3.1.0-1]. Nothing is said to what does not speak MQTT.
            self.phase = Phase::Closed(Some("the first packet is not a CONNECT".into()));
            return Ok(false);
        }
        let Some(frame) = frame::next(input.bytes(), self.packet_max())? else { return Ok(false) };
        let len = frame.wire_len();
        if let Phase::Connect { .. } = self.phase {
            self.first_packet(&frame);
        } else if frame.kind() == Kind::Connect {
            // [MQTT-3.1.0-2]. Checked before the packet is read, whose errors would be told in a
            // CONNACK.
            let problem = Problem::NotAllowed("after the first CONNECT");
            return Err(Fault::protocol(Kind::Connect, "packet type", problem));
        } else {
            let packet = Packet::read(&frame, self.version(), Sender::Client)?;
            self.running_packet(&frame, &packet)?;
        }
        input.skip(len);
        Ok(true)
    }

    fn take(&mut self, input: &mut Input) -> Result<(), Fault> {
        while !self.is_stopped() {
            if let Phase::Running = self.phase
                && (self.publish_run(input)? || self.acknowledged_run(input))
            {
                continue;
            }
            if self.gate.is_holding() || !self.packet(input)? {
                break;
            }
        }
        Ok(())
    }
}

impl Session for MqttSession {
    fn handle_bytes(&mut self, now: Time, input: &mut Input) {
        self.now = now;
        self.peer.idle.input_found(now, input.len());
        if self.gate.look_again() {
            // Its pings were left unread for as long as it was held back.
            self.peer.idle.reset(now);
        }
        if let Err(fault) = self.take(input) {
            self.fail(&fault);
        }
        self.flush();
        self.watch_window();
        if self.is_closed() {
            input.skip(input.len());
        } else if let (Phase::Running, Some(len)) =
            (&self.phase, frame::expected_len(input.bytes()))
        {
            input.expect(len);
        }
        self.peer.idle.input_left(input.len());
        self.end_at_eof();
    }

    fn handle_eof(&mut self, now: Time) {
        self.now = now;
        self.eof = true;
        // A client may connect, publish and hang up at once; its messages still count.
        self.end_at_eof();
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        self.now = now;
        if self.is_closed() {
            return;
        }
        match event {
            Event::Done { token, result } => self.done(token, result),
            Event::Deliveries(deliveries) => self.deliver(&deliveries),
            Event::Detached { consumer, reason: DetachReason::ShardEnded } => {
                self.shard_ended(consumer)
            }
            Event::Detached { .. } => self.queue_deleted(),
            Event::Pressure(shortage) => {
                self.gate.set_shortage(shortage);
                // Its pings were left unread for as long as it was held back.
                self.peer.idle.reset(self.now);
            }
            Event::Closed(reason) => self.closed(reason),
            // No consumer of a session has explicit credit.
            Event::CreditState { .. } => {}
        }
        self.flush();
        self.watch_window();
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
        self.next_timeout()
    }

    fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed(_))
    }

    fn topic_subscriber(&mut self) -> Option<&mut dyn TopicSubscriber> {
        Some(self)
    }

    fn reset_idle_timer(&mut self, now: Time) {
        self.peer.idle.reset(now);
    }

    fn is_holding(&self) -> bool {
        self.gate.is_holding() && matches!(self.phase, Phase::Running)
    }

    fn limit_publishes(&mut self, messages: u64) {
        self.gate.set_allowance(messages);
    }

    fn close_reason(&self) -> Option<&str> {
        match &self.phase {
            Phase::Closed(reason) => reason.as_deref(),
            _ => None,
        }
    }

    fn greeting_bytes_max(&self) -> usize {
        self.config.connect_bytes_max as usize
    }

    fn release_memory(&mut self) {
        if self.commands.is_empty() {
            self.commands = VecDeque::new();
        }
        self.subscriptions.release_memory();
        self.resuming
            .take_if(|it| it.asked.is_empty() && it.suspended.is_empty() && it.refused.is_empty());
    }

    fn login_target(&self) -> Option<LoginTarget> {
        let (vhost, client) = (Arc::clone(&self.config.vhost), Arc::clone(&self.client.id));
        Some(LoginTarget { vhost, client })
    }

    fn describe(&self) -> Description {
        self.description()
    }

    fn protocol(&self) -> &'static str {
        self.peer.version.as_str()
    }
}
