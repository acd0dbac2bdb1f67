//! Cuts the client's bytes into frames, and hands each command to its handler.

use isthmus_contract::Input;

use super::send::{Run, producer_ack};
use super::{OpenWireSession, Phase};
use crate::codec::{Command, EndpointId, Malformed, Message, Put, Reader, Removed, Request, types};
use crate::convert::stored::too_large;
use crate::fault::{Exception, Fault};

/// The largest frame before the login, in bytes. A password may be an access token.
pub(super) const GREETING_BYTES_MAX: usize = 16 << 10;

/// The largest frame that is read where it lies, in bytes. Only messages may be larger.
const COMMAND_BYTES_MAX: usize = 1 << 20;

/// A message that is gathered outside of the input, which holds only so much.
#[derive(Default)]
pub(super) struct LargeFrame {
    /// What has arrived, without the length.
    bytes: Vec<u8>,
    /// Bytes that are still to be taken from the input; 0 if there is no such message.
    missing: usize,
    /// It is over the limit, and its bytes are dropped.
    is_refused: bool,
}

impl OpenWireSession {
    /// Takes whole frames off `input`. Messages that are adjacent there are published as one batch.
    pub(super) fn take(&mut self, input: &mut Input) {
        let (mut run, mut taken) = (Run::new(input.len()), 0);
        while !self.is_stopped() {
            let rest = &input.bytes()[taken..];
            let step = match self.large.missing {
                0 => self.take_frame(rest, &mut run),
                _ => self.take_large(rest, &mut run),
            };
            match step {
                Ok(0) => break,
                Ok(len) => taken += len,
                Err(fault) => self.fail(Request::default(), &fault),
            }
        }
        self.publish(&mut run);
        input.skip(taken);
    }

    /// Takes the frame that `bytes` begin with; returns how many bytes it took.
    #[inline]
    fn take_frame(&mut self, bytes: &[u8], run: &mut Run) -> Result<usize, Fault> {
        let mut r = Reader(bytes);
        let Ok(len) = r.i32().map(|len| len.cast_unsigned() as usize) else { return Ok(0) };
        let is_running = self.phase == Phase::Running;
        let max = if is_running { COMMAND_BYTES_MAX } else { GREETING_BYTES_MAX - 4 };
        if len <= max {
            let Ok(frame) = r.take(len) else { return Ok(0) };
            return Ok(if self.frame(frame, run)? { 4 + len } else { 0 });
        }
        let too_long = || {
            Exception::Jms
                .with(format!("a command of {len} bytes is over the limit of {max} bytes"))
        };
        if !is_running || len > i32::MAX as usize {
            return Err(too_long());
        }
        let (Ok(kind), Ok(request)) = (r.u8(), Request::read(&mut r)) else { return Ok(0) };
        if !types::is_message(kind) {
            return Err(too_long());
        }
        let is_refused = len - max > self.config.message_bytes_max;
        if is_refused {
            match EndpointId::read(&mut r, types::PRODUCER_ID) {
                Err(Malformed::Truncated) => return Ok(0),
                Ok(Some(id)) if !request.waits && self.sending.windowed.contains(&id.key()) => {
                    self.outbox.buf().extend(producer_ack(&id, len));
                }
                _ => {}
            }
            // The connection stays: a failover client would send the message again for ever. Its
            // transaction is not known, so none of the open ones may commit.
            let fault = too_large(self.config.message_bytes_max);
            self.transactions.fail_if(&fault, |_| true);
            self.refuse(request, &fault);
        }
        self.large = LargeFrame { bytes: Vec::new(), missing: len, is_refused };
        Ok(4)
    }

    /// Takes more of a large message; returns how many bytes it took.
    fn take_large(&mut self, bytes: &[u8], run: &mut Run) -> Result<usize, Fault> {
        let piece = &bytes[..bytes.len().min(self.large.missing)];
        if !self.large.is_refused {
            if !self.gate.admit_rest() {
                return Ok(0);
            }
            self.large.bytes.extend_from_slice(piece);
            if piece.len() == self.large.missing {
                let mut frame = std::mem::take(&mut self.large.bytes);
                if !self.frame(&frame, run)? {
                    // The last piece stays in the input, so that the driver calls again.
                    frame.truncate(frame.len() - piece.len());
                    self.large.bytes = frame;
                    return Ok(0);
                }
            }
        }
        self.large.missing -= piece.len();
        Ok(piece.len())
    }

    /// Handles a frame; returns false for a message that must wait.
    #[inline]
    fn frame(&mut self, frame: &[u8], run: &mut Run) -> Result<bool, Fault> {
        let r = &mut Reader(frame);
        let kind = r.u8().unwrap_or(0);
        let malformed = |error: Malformed| {
            Exception::Jms.with(format!("malformed OpenWire command of type {kind}: {error}"))
        };
        if self.phase == Phase::Negotiating {
            return self.negotiate(kind, r).map(|()| true);
        }
        let request = Request::read(r).map_err(malformed)?;
        if types::is_message(kind) && self.phase == Phase::Running {
            // The commit of a transaction reports what its asynchronous sends could not.
            let is_refusable = self.gate.is_at_quota()
                && (request.waits
                    || Message::read(&mut Reader(r.0), self.peer.version)
                        .is_ok_and(|message| message.transaction.is_some()));
            if !self.gate.admit_or_refuse(is_refusable) {
                return Ok(false);
            }
            let message = Message::read(r, self.peer.version).map_err(malformed)?;
            return Ok(self.send(request, kind, &message, run));
        }
        let command = Command::read(kind, r, self.peer.version).map_err(malformed)?;
        self.publish(run);
        if let Err(fault) = self.command(request, kind, command) {
            self.refuse(request, &fault);
        }
        Ok(true)
    }

    fn command(&mut self, request: Request, kind: u8, command: Command<'_>) -> Result<(), Fault> {
        match command {
            // Otherwise a client that never logs in could keep megabytes of answers waiting.
            _ if self.phase == Phase::Connecting
                && self.peer.user.is_empty()
                && self.outbox.len() > GREETING_BYTES_MAX =>
            {
                let text = "the client does not read, and has not logged in";
                self.fail(Request::default(), &Exception::Jms.with(text));
            }
            Command::KeepAlive if request.waits => {
                self.outbox.buf().put_command(types::KEEP_ALIVE_INFO, |_| {});
            }
            Command::KeepAlive | Command::Ignored => self.respond(request),
            Command::Shutdown => self.phase = Phase::Closed,
            Command::Connection(info) => self.connect(request, &info),
            // A client that is closing sends these after its logout, or after a reconnect without a login.
            Command::Ack(_) | Command::Remove(..) if self.phase != Phase::Running => {
                self.respond(request)
            }
            _ if self.phase != Phase::Running => {
                let text =
                    format!("a command of type {kind} needs a login: send ConnectionInfo first");
                self.fail(request, &Exception::Security.with(text));
            }
            Command::Unsupported => {
                let text = format!(
                    "OpenWire commands of type {kind} are not supported: only clients may connect, \
                     not the network connectors of brokers"
                );
                self.fail(request, &Exception::Jms.with(text));
            }
            Command::Ack(ack) => self.acknowledge(request, &ack),
            Command::Session(number) => self.open_session(request, number),
            Command::Consumer(info) => self.subscribe(request, &info)?,
            Command::Unsubscribe(name) => self.unsubscribe(request, &name.decode())?,
            Command::Producer { id, destination, has_window } => {
                self.add_producer(request, id.key(), has_window, destination)?;
            }
            Command::Destination { destination, is_removed } => {
                self.change_destination(request, destination, is_removed)?;
            }
            Command::Transaction(id, op) => self.transact(request, id, op)?,
            Command::Prefetch(consumer, prefetch) => {
                self.set_prefetch(consumer.key(), prefetch);
                self.respond(request);
            }
            Command::Pull { consumer, timeout_ms } => {
                self.pull(consumer.key(), timeout_ms);
                self.respond(request);
            }
            Command::Remove(removed, last_seen) => self.remove(request, removed, last_seen),
        }
        Ok(())
    }

    fn remove(&mut self, request: Request, removed: Removed, last_seen: i64) {
        match removed {
            Removed::Producer(id) => {
                self.sending.windowed.remove(&id);
                self.unregister_producers(id..=id);
            }
            Removed::Consumer(id) => self.close_consumers(id..=id, last_seen),
            Removed::Session(number) => {
                self.close_consumers((number, i64::MIN)..=(number, i64::MAX), last_seen);
                self.sending.windowed.retain(|(session, _)| *session != number);
                self.unregister_producers((number, i64::MIN)..=(number, i64::MAX));
                self.sessions.remove(&number);
            }
            Removed::Connection => {
                self.close_consumers(.., last_seen);
                self.unregister_producers((i64::MIN, i64::MIN)..=(i64::MAX, i64::MAX));
                return self.disconnect(request);
            }
        }
        self.respond(request);
    }
}
