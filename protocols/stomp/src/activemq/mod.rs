//! ActiveMQ's dialect (ADR 51). As in ActiveMQ, frames are translated to OpenWire, so STOMP and JMS
//! clients share one implementation of subscriptions, selectors, prefetch and dead letters.
//!
//! An ERROR ends the connection only if the login fails or a frame cannot be read.

mod connect;
mod deliver;
mod destinations;
mod maps;
mod receipts;
mod send;
mod settle;
mod subscribe;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, VecDeque};

use isthmus_contract::{
    Command as BrokerCommand, Description, Event, HeartbeatTimer, IdleTimer, Input, Outbox,
    Session, is_congested,
};
use isthmus_model::Time;
use isthmus_openwire::OpenWireSession;
use isthmus_openwire::client::{Commands, Event as JmsEvent};
use isthmus_openwire::codec::VERSION_MAX;

use crate::SessionConfig;
use crate::codec::{Command, Decoder, Frame, Headers, Rules, Version, frame};
use crate::fault::Fault;
use receipts::{Outcome, Pending};

/// How much is translated before the OpenWire session runs, and publishes it as one batch.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    LoggingIn,
    Running,
    /// It closes once the earlier frames have their responses.
    Closing,
    Closed,
}

/// A STOMP connection at a listener with ActiveMQ's dialect.
pub struct ActiveMqSession {
    config: SessionConfig,
    now: Time,
    phase: Phase,
    version: Option<Version>,
    decoder: Decoder,
    outbox: Outbox,
    idle: IdleTimer,
    heartbeat: HeartbeatTimer,
    eof: bool,
    close_reason: Option<String>,
    jms: OpenWireSession,
    connection_id: String,
    commands: Commands,
    /// Commands that have not been passed to `jms` yet, and those that it has not read.
    translated: Vec<u8>,
    unread: Input,
    pending: VecDeque<Pending>,
    subscriptions: BTreeMap<i64, subscribe::Subscription>,
    unacked: settle::Unacked,
    transactions: HashMap<String, settle::Transaction>,
    temporaries: destinations::Temporaries,
    /// Numbers consumers, transactions and temporary destinations.
    last_number: i64,
}

/// A header's value. In 1.0, ActiveMQ trims both ends.
fn header<'a>(headers: Headers<'a>, name: &str) -> Option<Cow<'a, str>> {
    headers.get(name).map(|value| trimmed(headers, value))
}

fn trimmed<'a>(headers: Headers<'_>, value: Cow<'a, str>) -> Cow<'a, str> {
    match value {
        Cow::Borrowed(text) if headers.rules() == Rules::V1_0 => text.trim().into(),
        other => other,
    }
}

fn required<'a>(frame: &Frame<'a>, name: &str) -> Result<Cow<'a, str>, Fault> {
    let missing = || Fault::header(name, format!("{} requires it", frame.command));
    header(frame.headers, name).ok_or_else(missing)
}

impl ActiveMqSession {
    /// A session for a client that has just connected.
    pub fn new(config: SessionConfig, jms: isthmus_openwire::SessionConfig, now: Time) -> Self {
        let jms = isthmus_openwire::SessionConfig {
            vhost: config.vhost.clone(),
            consumers_max: config.subscriptions_max,
            idle_connections_max: 0,
            is_translated: true,
            ..jms
        };
        let connection_id = format!("ID:isthmus-{:x}-1:{}", config.id_prefix, config.id.0);
        ActiveMqSession {
            config,
            now,
            phase: Phase::New,
            version: None,
            decoder: Decoder::default(),
            outbox: Outbox::new(),
            idle: IdleTimer::new(now),
            heartbeat: HeartbeatTimer::new(),
            eof: false,
            close_reason: None,
            jms: OpenWireSession::new(jms, now),
            commands: Commands::new(VERSION_MAX, &connection_id),
            connection_id,
            translated: Vec::new(),
            unread: Input::new(),
            pending: VecDeque::new(),
            subscriptions: BTreeMap::new(),
            unacked: settle::Unacked::default(),
            transactions: HashMap::new(),
            temporaries: destinations::Temporaries::default(),
            last_number: 0,
        }
    }

    fn rules(&self) -> Rules {
        self.version.filter(|_| self.phase != Phase::LoggingIn).map_or(Rules::Verbatim, Rules::of)
    }

    fn next_number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    fn takes_frames(&self) -> bool {
        matches!(self.phase, Phase::New | Phase::Running)
            && self.unread.is_empty()
            && !is_congested(&self.outbox, self.pending.len())
    }

    /// Translates a batch of frames; returns how many bytes they had.
    fn translate(&mut self, bytes: &[u8]) -> usize {
        let (mut at, mut repaired) = (0, String::new());
        while self.takes_frames() && at < BATCH_BYTES {
            at += frame::line_ends(&bytes[at..]);
            match self.decoder.next_lenient(
                &bytes[at..],
                self.version,
                &self.config.limits,
                &mut repaired,
            ) {
                Ok(None) => break,
                Ok(Some(frame)) => {
                    (self.decoder, at) = (Decoder::default(), at + frame.wire_len);
                    let receipt = header(frame.headers, "receipt");
                    match self.handle(&frame, receipt.is_some()) {
                        Err(fault) if self.phase == Phase::New => self.fail(fault),
                        result => self.expect(receipt, result.unwrap_or_else(Outcome::Failed)),
                    }
                }
                Err(fault) => self.fail(fault),
            }
        }
        at
    }

    fn handle(&mut self, frame: &Frame<'_>, waits: bool) -> Result<Outcome, Fault> {
        match (self.phase, frame.command) {
            (Phase::New, Command::Connect | Command::Stomp) => self.connect(frame),
            (Phase::New, _) => Err(Fault::new("Not connected", "the first frame must be CONNECT")),
            (_, Command::Send) => self.send(frame, waits),
            (_, Command::Subscribe) => self.subscribe(frame, waits),
            (_, Command::Unsubscribe) => self.unsubscribe(frame),
            (_, Command::Ack | Command::Nack) => self.settle(frame, waits),
            (_, Command::Begin) => self.begin(frame),
            (_, Command::Commit | Command::Abort) => self.complete(frame),
            (_, Command::Disconnect) => Ok(self.disconnect()),
            (_, other) => Err(Fault::new(
                "Unexpected command",
                format!("a connected client cannot send {other}"),
            )),
        }
    }

    /// Runs the OpenWire session until it has nothing more to say.
    fn exchange(&mut self) {
        loop {
            self.unread.extend(&self.translated);
            self.translated.clear();
            if !self.unread.is_empty() {
                self.jms.handle_bytes(self.now, &mut self.unread);
            }
            let output = drain(self.jms.outbox());
            if output.is_empty() {
                break;
            }
            let mut rest = &output[..];
            while let Some((len, behind)) = rest.split_first_chunk() {
                let frame;
                (frame, rest) = behind.split_at(u32::from_be_bytes(*len) as usize);
                match JmsEvent::read(frame, VERSION_MAX) {
                    Ok(event) => self.receive(event),
                    Err(error) => self.fail(Fault::new("Internal error", error.to_string())),
                }
            }
        }
        self.write_responses();
        let is_done = self.unread.is_empty() && self.pending.is_empty();
        if self.jms.is_closed() || is_done && self.phase == Phase::Closing {
            self.phase = Phase::Closed;
        }
    }

    /// A client may send messages and hang up without waiting.
    fn end_at_eof(&mut self) {
        let has_frames = self.idle.has_input_left() && !self.takes_frames();
        if self.eof && !has_frames && self.unread.is_empty() {
            self.jms.handle_eof(self.now);
            self.exchange();
        }
    }

    fn receive(&mut self, event: JmsEvent<'_>) {
        match event {
            JmsEvent::Response(id, result) => self.answered(id, result),
            JmsEvent::Error(refusal) => {
                let rules = self.rules();
                Fault::from(refusal).write(self.outbox.buf(), rules);
            }
            JmsEvent::Dispatch(dispatch) => self.deliver(&dispatch),
            JmsEvent::Browsed(consumer) => self.end_browse(consumer),
            // STOMP cannot cancel one subscription, so the client has to reconnect.
            JmsEvent::Closed => self.phase = Phase::Closing,
            JmsEvent::Greeting(_) | JmsEvent::List(..) | JmsEvent::Other => {}
        }
    }

    /// Ends the connection with an ERROR, after the responses to earlier frames.
    fn fail(&mut self, fault: Fault) {
        self.close_reason = Some(fault.to_string());
        self.expect(None, Outcome::Failed(fault));
        self.phase = Phase::Closing;
    }
}

fn drain(outbox: &mut Outbox) -> Vec<u8> {
    let bytes = outbox.to_vec();
    outbox.advance(bytes.len());
    bytes
}

impl Session for ActiveMqSession {
    fn handle_bytes(&mut self, now: Time, input: &mut Input) {
        self.now = now;
        self.idle.input_found(now, input.len());
        self.exchange();
        while self.takes_frames() {
            let len = self.translate(input.bytes());
            self.exchange();
            if len == 0 {
                break;
            }
            // The frame's end stays while commands are held, so that the driver calls again.
            input.skip(len - usize::from(!self.unread.is_empty()));
        }
        if matches!(self.phase, Phase::Closing | Phase::Closed) && self.unread.is_empty() {
            input.skip(input.len());
        }
        self.idle.input_left(input.len());
        self.end_at_eof();
    }

    fn handle_eof(&mut self, now: Time) {
        (self.now, self.eof) = (now, true);
        self.end_at_eof();
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        self.now = now;
        if self.is_closed() {
            return;
        }
        if matches!(event, Event::Pressure(_)) {
            self.idle.reset(now);
        }
        self.jms.handle_event(now, event);
        self.exchange();
        // If input is left, the driver calls with it next.
        if !self.idle.has_input_left() {
            self.end_at_eof();
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        if !self.is_closed() {
            self.jms.handle_timeout(now);
            self.exchange();
            self.keep_alive();
        }
    }

    fn poll_command(&mut self) -> Option<BrokerCommand> {
        self.jms.poll_command()
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        match self.phase {
            Phase::Closed => Time::NEVER,
            Phase::Running => {
                self.jms.poll_timeout().min(self.idle.deadline()).min(self.heartbeat.deadline())
            }
            _ => self.jms.poll_timeout(),
        }
    }

    fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    fn close_reason(&self) -> Option<&str> {
        self.close_reason.as_deref().or(self.jms.close_reason()).filter(|_| self.is_closed())
    }

    fn is_holding(&self) -> bool {
        self.jms.is_holding() && !self.is_closed()
    }

    fn limit_publishes(&mut self, messages: u64) {
        self.jms.limit_publishes(messages);
    }

    fn reset_idle_timer(&mut self, now: Time) {
        self.idle.reset(now);
    }

    fn greeting_bytes_max(&self) -> usize {
        self.config.limits.head_bytes_max
    }

    fn release_memory(&mut self) {
        self.translated.shrink_to_fit();
        self.unread.release();
        self.jms.outbox().release();
    }

    fn describe(&self) -> Description {
        let mut description = self.jms.describe();
        description.client_properties.0.retain(|(name, _)| name == "connection_id");
        description
    }

    fn protocol(&self) -> &'static str {
        self.version.unwrap_or(Version::V1_2).protocol()
    }
}
