//! The session: one client's connection, as commands and events.
//!
//! [`connect`] is how a connection begins and ends, [`send`] what clients publish ([`repeated`] what
//! most of that is), [`subscribe`] and [`unsubscribe`] what they subscribe to, [`deliver`] what they
//! get, [`settle`] what they say of it, and [`transaction`] what takes effect as one. A request that
//! fails ends the connection with an ERROR frame: that is what the protocol has for it.

mod config;
mod connect;
mod copied;
mod deliver;
mod pending;
mod queues;
mod repeated;
mod send;
mod settle;
mod streams;
mod subscribe;
mod transaction;
mod unsubscribe;
mod wildcards;

use std::collections::VecDeque;

use isthmus_contract::{
    Command as BrokerCommand, CommandError, Description, Event, Input, Outbox, PublishGate, Reply,
    Session, TokenCounter, is_congested,
};
use isthmus_model::{PublishException, PublishRefusal, Time, Token, TopologyChange};

use crate::codec::{Command, Decoder, Frame, Rules, Version, frame, write_frame};
use crate::fault::Fault;

pub use config::SessionConfig;
pub(crate) use connect::negotiate;
use connect::{Peer, Phase};
use pending::{FrameNumber, Pending, Purpose, Receipt};
use queues::Queues;
pub(crate) use subscribe::AckMode;
use subscribe::Subscriptions;
use transaction::Transactions;
use wildcards::{WILDCARDS_MAX, Wildcards};

/// A client's connection that speaks STOMP.
pub struct StompSession {
    config: SessionConfig,
    /// The time of the call that is being handled.
    now: Time,
    phase: Phase,
    peer: Peer,
    decoder: Decoder,
    outbox: Outbox,
    commands: VecDeque<BrokerCommand>,
    tokens: TokenCounter,
    pending: Pending,
    queues: Queues,
    subscriptions: Subscriptions,
    wildcards: Wildcards,
    transactions: Transactions,
    gate: PublishGate,
    /// The client will send no more.
    eof: bool,
    /// See [`Session::close_reason`].
    close_reason: Option<Box<str>>,
}

impl StompSession {
    /// A session for a client that just connected.
    pub fn new(config: SessionConfig, now: Time) -> StompSession {
        StompSession {
            phase: Phase::Connect { deadline: now + config.connect_timeout },
            peer: Peer::new(now),
            now,
            decoder: Decoder::default(),
            outbox: Outbox::new(),
            commands: VecDeque::new(),
            tokens: TokenCounter::new(),
            pending: Pending::default(),
            queues: Queues::default(),
            subscriptions: Subscriptions::default(),
            wildcards: Wildcards::default(),
            transactions: Transactions::default(),
            gate: PublishGate::new(),
            eof: false,
            close_reason: None,
            config,
        }
    }

    fn rules(&self) -> Rules {
        Rules::of(self.peer.version)
    }

    /// The version that was agreed on, if one was.
    fn agreed(&self) -> Option<Version> {
        (!matches!(self.phase, Phase::Connect { .. })).then_some(self.peer.version)
    }

    /// Whether the session takes no input now.
    fn is_stopped(&self) -> bool {
        !matches!(self.phase, Phase::Connect { .. } | Phase::Running)
            || self.waits_for_queue()
            || is_congested(&self.outbox, self.pending.len())
    }

    /// Whether a SEND or a SUBSCRIBE waits for its queue.
    fn waits_for_queue(&self) -> bool {
        self.queues.is_declaring() || self.subscriptions.is_waiting()
    }

    /// Ends the connection once the client will send no more and all its input has been taken.
    fn end_at_eof(&mut self) {
        let is_waiting = self.is_stopped() || self.is_holding();
        if self.eof && !(is_waiting && self.peer.idle.has_input_left()) {
            self.phase = Phase::Closed;
        }
    }

    /// Asks the broker for something that `frame` waits for.
    fn ask(&mut self, frame: FrameNumber, ask: impl FnOnce(Token) -> BrokerCommand) {
        self.ask_for(frame, Purpose::Done, ask);
    }

    fn ask_topology(&mut self, frame: FrameNumber, purpose: Purpose, change: TopologyChange) {
        self.ask_for(frame, purpose, |token| BrokerCommand::Topology { token, change });
    }

    fn ask_for(
        &mut self,
        frame: FrameNumber,
        purpose: Purpose,
        ask: impl FnOnce(Token) -> BrokerCommand,
    ) {
        let token = self.tokens.make();
        self.pending.wait(frame, token, purpose);
        self.commands.push_back(ask(token));
    }

    /// Takes a frame other than a run of SENDs off the front of `input`; returns whether there was
    /// one.
    fn frame(&mut self, input: &mut Input) -> Result<bool, Fault> {
        let mut decoder = self.decoder;
        let next = decoder.next(input.bytes(), self.agreed(), &self.config.limits);
        self.decoder = decoder;
        let Some(frame) = next? else { return Ok(false) };
        let receipt = frame.headers.get("receipt");
        self.handle(&frame).map_err(|fault| fault.with_receipt(receipt.as_deref()))?;
        let len = frame.wire_len;
        self.decoder = Decoder::default();
        input.skip(len);
        Ok(true)
    }

    fn handle(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        match (&self.phase, frame.command) {
            (Phase::Connect { .. }, Command::Connect | Command::Stomp) => self.connect(frame),
            (Phase::Connect { .. }, other) => Err(Fault::new(
                "Not connected",
                format!("a {other} frame came before CONNECT: the first frame is CONNECT or STOMP"),
            )),
            (_, Command::Subscribe) => self.subscribe(frame),
            (_, Command::Unsubscribe) => self.unsubscribe(frame),
            (_, Command::Ack | Command::Nack) => self.settle(frame),
            (_, Command::Begin | Command::Commit | Command::Abort) => self.transact(frame),
            (_, Command::Disconnect) => self.disconnect(frame),
            (_, Command::Connect | Command::Stomp) => Err(Fault::new(
                "Connected already",
                format!("a second {} frame: a connection begins with one", frame.command),
            )),
            // A SEND is taken by the run that it begins.
            (_, other) => Err(Fault::new(
                "Unexpected command",
                format!("{other} frames are sent by servers only"),
            )),
        }
    }

    /// Notes that a frame other than a SEND waits to be done.
    fn begin(&mut self, frame: &Frame<'_>) -> FrameNumber {
        let receipt = frame.headers.get("receipt");
        // A COMMIT fails if any record of its transaction is refused.
        let receipt = receipt.map(|id| Receipt { first: 0, last: u32::MAX, id: id.into_owned() });
        self.pending.add(receipt.into_iter().collect(), u32::MAX)
    }

    fn take(&mut self, input: &mut Input) -> Result<(), Fault> {
        while !self.is_stopped() {
            let ends = frame::line_ends(input.bytes());
            if ends > 0 {
                input.skip(ends);
            }
            if let Phase::Running = self.phase
                && self.send_run(input)?
            {
                continue;
            }
            // What was taken may wait for its queue.
            if self.gate.is_holding() || self.is_stopped() || !self.frame(input)? {
                break;
            }
            self.tell_receipts();
        }
        Ok(())
    }

    fn done(&mut self, token: Token, result: &Result<Reply, CommandError>) {
        if self.logged_in(token, result) {
            return;
        }
        let answered = self.pending.answered(token);
        match (answered, result) {
            (Some((frame, Purpose::VirtualTopics(consumer))), _) => {
                return self.open_wildcard(frame, consumer, result.is_ok());
            }
            (Some((frame, Purpose::SourceLookup)), _) => {
                return self.open_source(frame, result.is_ok());
            }
            (Some((frame, Purpose::TargetLookup)), _) => {
                self.open_target(frame, result.is_ok());
                return self.tell_receipts();
            }
            (Some((frame, Purpose::Pattern(consumer))), Err(CommandError::NotFound(_)))
                if self.subscriptions.get(consumer).is_some_and(|s| s.browses.is_none()) =>
            {
                if !self.wildcards.has_room() {
                    let detail =
                        format!("a connection may subscribe to {WILDCARDS_MAX} queue wildcards");
                    return self.fail(&Fault::new("Limit reached", detail));
                }
                self.wildcards.mark(consumer);
                return self.consume_waiting(frame);
            }
            (Some((frame, Purpose::Search(wildcard))), Ok(Reply::Names(names))) => {
                self.attach_matches(frame, wildcard, names);
            }
            // Not an ERROR: the client must not learn the names of queues that it may not read.
            (Some((_, Purpose::Match(consumer))), Err(error)) => {
                let may_retry = error.is_temporary() || matches!(error, CommandError::NotFound(_));
                self.drop_match(consumer, may_retry);
                return self.tell_receipts();
            }
            (Some((frame, Purpose::Ready | Purpose::Pattern(_))), Ok(_))
            | (Some((frame, Purpose::Bound)), Ok(_) | Err(CommandError::Refused(_))) => {
                self.consume_waiting(frame);
            }
            (Some((_, Purpose::Detached(consumer))), Ok(_)) => {
                self.subscriptions.detached(consumer)
            }
            (Some((_, Purpose::Declared)), Ok(_)) => self.queues.declared(),
            _ => {}
        }
        let failed = match result {
            Err(error @ CommandError::NotFound(_))
                if matches!(answered, Some((_, Purpose::Pattern(_)))) =>
            {
                let detail =
                    format!("{error}, and a wildcard cannot be browsed: browse each queue");
                Some((None, Fault::new("Not implemented", detail)))
            }
            Err(CommandError::Refused(_)) if matches!(answered, Some((_, Purpose::Bound))) => None,
            Err(error) => Some((None, Fault::refused(error))),
            Ok(Reply::Published { exceptions }) => {
                exceptions.first().map(|exception| (Some(exception.record), not_taken(exception)))
            }
            Ok(_) => None,
        };
        match (failed, answered) {
            (None, _) => self.tell_receipts(),
            (Some((record, fault)), Some((frame, _))) => {
                let is_first = self.pending.is_first(frame);
                let (before, receipt) = self.pending.receipts_up_to(frame, record);
                if is_first && result.is_ok() {
                    before.iter().for_each(|receipt| self.tell_receipt(receipt));
                }
                self.fail(&fault.with_receipt(receipt.as_deref()));
            }
            // The answer to a silent command.
            (Some((_, fault)), None) => self.fail(&fault),
        }
    }

    /// Sends the receipts of frames that are done.
    fn tell_receipts(&mut self) {
        for receipt in self.pending.ready() {
            self.tell_receipt(&receipt);
        }
        if self.pending.len() > 0 {
            return;
        }
        match &self.phase {
            Phase::Disconnecting => self.phase = Phase::Closed,
            Phase::Failing { fault, .. } => self.fail(&fault.clone()),
            _ => {}
        }
    }

    fn tell_receipt(&mut self, receipt: &str) {
        let (rules, out) = (self.rules(), self.outbox.buf());
        write_frame(out, Command::Receipt, rules, &[("receipt-id", receipt)], b"");
    }

    /// Ends the connection because of a faulty frame, once all frames before it are answered.
    fn fail_in_order(&mut self, fault: Fault) {
        if self.pending.len() == 0 {
            return self.fail(&fault);
        }
        let deadline = self.now + self.config.connect_timeout;
        self.phase = Phase::Failing { fault: Box::new(fault), deadline };
    }

    /// Ends the connection with an ERROR frame because of the client or what it asked for.
    fn fail(&mut self, fault: &Fault) {
        if !self.is_closed() {
            self.close_reason = Some(fault.to_string().into());
            self.send_error(fault);
        }
    }

    /// Sends an ERROR frame, with which the connection ends.
    fn send_error(&mut self, fault: &Fault) {
        let rules = self.agreed().map_or(Rules::Verbatim, Rules::of);
        fault.write(self.outbox.buf(), rules);
        self.phase = Phase::Closed;
    }
}

fn not_taken(exception: &PublishException) -> Fault {
    let PublishException { batch, record, refusal } = exception;
    let record = &batch.records[*record as usize];
    let (exchange, key) = (batch.exchange(record), batch.routing_key(record));
    let to = crate::destination::written(exchange, key);
    match refusal {
        PublishRefusal::Unroutable => Fault::new(
            "Not found",
            format!("no queue takes messages for '{to}': SUBSCRIBE to /queue/{key} or declare it"),
        ),
        PublishRefusal::Full | PublishRefusal::Duplicate => Fault::new(
            "Limit reached",
            format!(
                "a queue for '{to}' is full and refuses messages: consume from it, or raise its limits"
            ),
        ),
        PublishRefusal::TooLarge => Fault::new(
            "Limit reached",
            format!("the message exceeds the MaximumMessageSize of a queue for '{to}'"),
        ),
        PublishRefusal::NoExchange => {
            Fault::new("Not found", format!("there is no exchange '{exchange}': declare it first"))
        }
        PublishRefusal::InternalExchange => Fault::new(
            "Access refused",
            format!("exchange '{exchange}' is internal: only other exchanges publish to it"),
        ),
        PublishRefusal::Forbidden => {
            Fault::new("Access refused", format!("you may not publish to '{to}'"))
        }
    }
}

impl Session for StompSession {
    fn handle_bytes(&mut self, now: Time, input: &mut Input) {
        self.now = now;
        self.peer.idle.input_found(now, input.len());
        self.gate.look_again();
        if let Err(fault) = self.take(input) {
            self.fail_in_order(fault);
        }
        if matches!(self.phase, Phase::Closed | Phase::Failing { .. } | Phase::Disconnecting) {
            // Nothing is taken any more.
            input.skip(input.len());
        }
        self.peer.idle.input_left(input.len());
        self.end_at_eof();
    }

    fn handle_eof(&mut self, now: Time) {
        self.now = now;
        self.eof = true;
        // A client may send a message and hang up at once. The message still counts, and its queue
        // may still have to be declared.
        self.end_at_eof();
    }

    fn handle_event(&mut self, now: Time, event: Event) {
        self.now = now;
        if self.is_closed() {
            return;
        }
        match event {
            Event::Done { token, result } => self.done(token, &result),
            Event::Deliveries(deliveries) => self.deliver(&deliveries),
            Event::Detached { consumer, reason } => self.source_ended(consumer, reason),
            Event::Pressure(shortage) => {
                self.gate.set_shortage(shortage);
                // Its heart-beats were left unread for as long as it was held back.
                self.peer.idle.reset(self.now);
            }
            Event::Closed(reason) => self.closed(reason),
            // Only browsing consumers have explicit credit.
            Event::CreditState { consumer, .. } => self.tell_end(consumer),
        }
        // If input is left, the driver calls with it next.
        if !self.peer.idle.has_input_left() {
            self.end_at_eof();
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        self.timeout();
    }

    fn poll_command(&mut self) -> Option<BrokerCommand> {
        self.commands.pop_front()
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        self.next_timeout()
    }

    fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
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
        self.close_reason.as_deref()
    }

    fn greeting_bytes_max(&self) -> usize {
        self.config.limits.head_bytes_max
    }

    fn describe(&self) -> Description {
        let client_name = Some(self.peer.client_id.clone()).filter(|id| !id.is_empty());
        Description { client_name, ..Description::default() }
    }

    fn protocol(&self) -> &'static str {
        self.peer.version.protocol()
    }
}
