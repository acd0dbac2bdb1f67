//! A connection: a socket and a protocol's session, driven by one task.

mod admission;
mod advisories;
mod busy;
mod ending;
mod entry;
mod rare;
mod recheck;
mod refusal;
mod requests;
mod scheduler;
mod screening;

use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use isthmus_contract::{
    CloseReason, Command, Event, Input as Bytes, OUTBOX_BYTES_MAX, Session, Shortage,
};
use isthmus_model::advisory::REPORTS;
use isthmus_model::presence::Disconnect;
use isthmus_model::{CommandError, Encodings, SHARED_BODY_DIVISOR, SessionId, Time, Token};
use isthmus_storage::Threads;
use tokio::io::AsyncWrite;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use self::busy::Demand;
use self::ending::{FLUSH, Goodbye};
use self::rare::Rare;
use self::recheck::RECHECK;
use self::requests::SERVICE;
pub(crate) use self::requests::{Requester, check_now};
use crate::access::{
    Access, Authenticate, DeliveryChecks, PendingCheck, Refused, User, binds_beyond_topics, check,
};
use crate::changes::Changes;
use crate::clock::monotonic;
use crate::closing::Requested;
use crate::driver::Driver;
use crate::engine::Input;
use crate::logins::LoginCounts;
use crate::owned::Owned;
use crate::peer::Peer;
use crate::prefilter::Prefilter;
use crate::pressure::Pressure;
use crate::quota::{Share, read_bytes_max};
use crate::read_line::ReadLine;
use crate::redrive::DeadLetterSources;
use crate::refusals::{RefusalKind, RefusalLog};
use crate::registry::{Registered, Registry};
use crate::stream::Stream;

/// KiB read at a time from a client that has not logged in.
const STRANGER_READ_KIB: u16 = 4;

/// KiB read at a time, once a connection has shown that it fills smaller reads: four messages of
/// 64 KiB with their frames, so that what each read costs beside the copying is shared.
const READ_KIB_MAX: u16 = 264;

/// The same in bytes for large frames that have all arrived, while no other connection waits to read. They
/// take little time to decode, so a read is still short.
const LARGE_READ_BYTES_MAX: usize = 4 * 1024 * READ_KIB_MAX as usize;

/// Buffers up to this size are not worth asking the system how much has arrived.
const FITTED_BYTES_MIN: usize = 32 * 1024;

/// Undecoded bytes at which a connection is read no further. Above every frame size that can be
/// configured (16 MiB): of a larger frame the rest would never be read.
const INPUT_BYTES_MAX: usize = 17 * 1024 * 1024;

/// Rounds of reading and writing before other tasks get their turn.
const ROUNDS_MAX: usize = 4;

/// A timer that fires this late shows that the node was overloaded or paused. Clients' heartbeats
/// may then still be on their way through it, in a tunnel for example.
const STALL: Duration = Duration::from_millis(250);

/// Parts of one vectored write.
const SLICES_MAX: usize = 64;

/// What all connections of a broker share.
pub(crate) struct Common {
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) authenticate: Arc<dyn Authenticate>,
    pub(crate) delivery_checks: Option<Arc<DeliveryChecks>>,
    pub(crate) checks_subscriptions: bool,
    pub(crate) registry: Arc<Registry>,
    /// Bytes published and not confirmed at which a connection is read no further.
    pub(crate) publish_bytes_max: u64,
    /// Bytes written are reported in steps of this.
    pub(crate) report_bytes: u64,
    /// Where busy connections wait for their next read.
    pub(crate) read_line: Arc<ReadLine>,
    /// The zero of monotonic time.
    pub(crate) start: Instant,
    /// For the wall clock.
    pub(crate) threads: Threads,
    /// What the node is short of.
    pub(crate) pressure: Arc<Pressure>,
    /// How the properties of messages are read.
    pub(crate) encodings: Encodings,
    /// Evaluates the filters of bindings before publishes reach the engine.
    pub(crate) prefilter: Arc<Prefilter>,
    /// Where refused clients are logged.
    pub(crate) refusals: Arc<RefusalLog>,
    /// Records the authors of changes to definitions.
    pub(crate) changes: Arc<Changes>,
    /// How many logins succeed and fail.
    pub(crate) logins: LoginCounts,
    /// See [`Broker::request_id_prefix`](crate::Broker::request_id_prefix).
    pub(crate) request_id_prefix: std::sync::OnceLock<u64>,
    /// See [`Broker::set_dead_letter_sources`](crate::Broker::set_dead_letter_sources).
    pub(crate) dead_letter_sources: std::sync::OnceLock<std::sync::Weak<dyn DeadLetterSources>>,
    /// Whether this node is the leader.
    pub(crate) leads: watch::Receiver<bool>,
}

/// Publishes without an answer.
#[derive(Default)]
struct Publishing {
    /// With their bytes, oldest first.
    tokens: VecDeque<(Token, u64)>,
    bytes: u64,
}

/// One client.
///
/// The task is woken by its socket, its mailbox and its timer. Each time it reads, hands over and
/// writes until there is nothing left to do.
///
/// Most connections are idle most of the time, and there may be hundreds of thousands: this takes
/// 448 bytes, a size that allocators have. What few connections have is allocated apart.
pub(crate) struct Connection {
    common: Arc<Common>,
    stream: Stream,
    session: Box<dyn Session>,
    rare: Option<Box<Rare>>,
    user: Option<Arc<dyn User>>,
    /// The user's permissions, once the virtual host is open.
    access: Option<Box<dyn Access>>,
    /// Queues that need no permission.
    owned: Owned,
    /// A command that waits until it is known whether it is allowed, or a request that is being
    /// served; what comes after it waits with it.
    held: Option<Box<(Command, PendingCheck)>>,
    registered: Registered,
    /// What it shares with other connections, once it has entered.
    share: Option<Share>,
    /// Until then it may not publish.
    throttle: Option<Pin<Box<Sleep>>>,
    /// Where it has entered.
    vhost: Option<Arc<str>>,
    /// The session is, or was, known to the engine.
    entered: bool,
    /// The token of the request to enter; [`Token::SILENT`] once that is answered.
    entry: Token,
    /// The session is closed for the broker: it gets no more events, its commands are ignored, and
    /// its messages are requeued. Its last bytes may still be on their way to the client.
    left: bool,
    input: Bytes,
    /// At most [`READ_KIB_MAX`]; a `u16` for the space.
    read_kib: u16,
    demand: Demand,
    eof: bool,
    /// The socket ended before the session did.
    was_cut_off: bool,
    has_published: bool,
    events: Vec<Event>,
    commands: Vec<Command>,
    /// Made for the first publish that is to be answered.
    publishing: Option<Box<Publishing>>,
    /// Delivered, and not reported as written yet, in the dispatcher's bytes.
    unreported: u64,
    /// Made when it is first set; a session that has nothing to wait for has none.
    timer: Option<Pin<Box<Sleep>>>,
    timer_at: Time,
    /// When it completes, the session is told that the broker goes down.
    closing: Requested,
    /// Something was written, or the timer fired, since the session last decoded.
    may_decode: bool,
    /// The stream may hold bytes that it has accepted: TLS keeps records for which its socket has no
    /// room, and only a flush writes them once there is nothing more to write.
    unflushed: bool,
    goodbye: Goodbye,
    /// What the session was told that the node is short of.
    shortage: Shortage,
}

const _: () = assert!(size_of::<Connection>() <= 448);

impl Connection {
    pub(crate) fn new(
        common: Arc<Common>,
        id: SessionId,
        peer: Peer,
        stream: Stream,
        session: Box<dyn Session>,
        closing: Requested,
    ) -> Connection {
        let since = common.threads.wall_clock();
        let registered = common.registry.add(id, peer, session.protocol(), since);
        registered.connection.will_answer();
        Connection {
            common,
            stream,
            session,
            rare: None,
            user: None,
            access: None,
            owned: Owned::default(),
            held: None,
            registered,
            share: None,
            throttle: None,
            vhost: None,
            entered: false,
            entry: Token::SILENT,
            left: false,
            input: Bytes::new(),
            read_kib: STRANGER_READ_KIB,
            demand: Demand::Quiet,
            eof: false,
            was_cut_off: false,
            has_published: false,
            events: Vec::new(),
            commands: Vec::new(),
            publishing: None,
            unreported: 0,
            timer: None,
            timer_at: Time::NEVER,
            closing,
            may_decode: false,
            unflushed: false,
            goodbye: Goodbye::NotYet,
            shortage: Shortage::NONE,
        }
    }

    fn id(&self) -> SessionId {
        self.registered.connection.id
    }

    fn now(&self) -> Time {
        monotonic(self.common.start)
    }

    /// Hands the session what is in the mailbox, and the result of a login.
    fn take_events(&mut self, cx: &mut Context<'_>) -> bool {
        if self.left {
            return false;
        }
        let now = self.now();
        let mut moved = false;
        if let Some(login) = self.rare.as_mut().and_then(|rare| rare.login.as_mut())
            && let Poll::Ready(result) = login.login.as_mut().poll(cx)
        {
            moved = true;
            self.login_done(result);
        }
        let shortage = self.common.pressure.shortage_for(&self.registered.connection.mailbox);
        if shortage != self.shortage {
            self.shortage = shortage;
            moved = true;
            self.session.handle_event(now, Event::Pressure(shortage));
        }
        if let Some(entering) = self.rare.as_mut().and_then(|rare| rare.entering.as_mut())
            && let Poll::Ready(result) = entering.2.as_mut().poll(cx)
        {
            self.may_enter(result);
            moved = true;
        }
        let delivered = self.registered.connection.mailbox.take(&mut self.events);
        if delivered > 0 {
            self.unreported += delivered;
            self.session.outbox().expect(delivered as usize);
        }
        moved |= !self.events.is_empty();
        let mut events = std::mem::take(&mut self.events);
        let mut is_shut_down = false;
        for event in events.drain(..) {
            if let Event::Done { token: REPORTS, result } = event {
                self.take_reports(result);
                continue;
            }
            if let Event::Done { token: FLUSH, .. } = event {
                self.goodbye = Goodbye::Flushed;
                continue;
            }
            if let Event::Done { token: RECHECK, result } = event {
                self.uses_listed(result);
                continue;
            }
            if let Event::Done { token: SERVICE, result } = event {
                self.service_answered(result);
                continue;
            }
            match &event {
                Event::Done { token, result } => {
                    if self.entry == *token && *token != Token::SILENT {
                        self.entry_done(result.as_ref().err());
                    } else if let Err(error @ CommandError::Limit(_)) = result {
                        self.request_refused(*token, RefusalKind::Limit, error);
                    } else if let Err(error) = result {
                        self.request_failed(error);
                    }
                    self.answered(*token);
                    self.owned.answered(*token, result.is_ok());
                }
                Event::Closed(reason) => {
                    is_shut_down |= *reason == CloseReason::Shutdown;
                    self.closed_by_broker(*reason);
                }
                _ => {}
            }
            let answer = match &event {
                Event::Done { token, .. } if self.has_refusal() => Some(*token),
                _ => None,
            };
            match event {
                Event::Deliveries(deliveries) if self.must_screen(&deliveries) => {
                    self.screen(cx, deliveries)
                }
                event => self.session.handle_event(now, event),
            }
            if let Some(token) = answer {
                self.answer_heard(token);
            }
        }
        self.events = events;
        if is_shut_down {
            // What it holds is released without waiting for the client's response.
            self.leave_with_last_words(cx);
            return true;
        }
        moved |= self.poll_advisories(cx);
        moved |= self.poll_screening(cx);
        moved |= self.poll_recheck(cx, delivered > 0);
        if let Some(rare) = &mut self.rare
            && let Some(expiry) = &mut rare.expiry
            && expiry.as_mut().poll(cx).is_ready()
        {
            rare.expiry = None;
            self.close_expired(cx);
            moved = true;
        }
        moved |= self.session.poll_shared(cx);
        // Last, so that earlier answers still reach the client.
        if Pin::new(&mut self.closing).poll(cx).is_ready() && self.is_flushed() {
            self.closed_by_broker(CloseReason::Shutdown);
            self.session.handle_event(now, Event::Closed(CloseReason::Shutdown));
            self.leave_with_last_words(cx);
            moved = true;
        }
        moved
    }

    /// A publish is answered: its bytes no longer hold the connection back.
    fn answered(&mut self, token: Token) {
        // Answers to publishes come in order; another token is another command's.
        if let Some(publishing) = &mut self.publishing
            && let Some((_, bytes)) = publishing.tokens.pop_front_if(|(t, _)| *t == token)
        {
            publishing.bytes -= bytes;
        }
    }

    fn set_timer(&mut self, at: Instant) {
        match &mut self.timer {
            Some(timer) => timer.as_mut().reset(at),
            None => self.timer = Some(Box::pin(tokio::time::sleep_until(at))),
        }
    }

    fn is_timer_over(&mut self, cx: &mut Context<'_>) -> bool {
        self.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready())
    }

    fn check_timer(&mut self, cx: &mut Context<'_>) -> bool {
        // A login has its own timeout, after which the client is told to retry.
        let wanted = if self.awaits_login() { Time::NEVER } else { self.session.poll_timeout() };
        if wanted != self.timer_at {
            self.timer_at = wanted;
            if wanted != Time::NEVER {
                self.set_timer(self.common.start + Duration::from_nanos(wanted.0));
            }
        }
        if self.timer_at == Time::NEVER || !self.is_timer_over(cx) {
            return false;
        }
        // The sleep has ended and must not be polled again before it is reset.
        let due = std::mem::replace(&mut self.timer_at, Time::NEVER);
        let now = self.now();
        self.may_decode = true;
        if self.waits_for_the_broker() || self.demand == Demand::Waiting || now.since(due) > STALL {
            self.session.reset_idle_timer(now);
        }
        let was_open = !self.session.is_closed() && self.session.close_reason().is_none();
        self.session.handle_timeout(now);
        if was_open && self.session.close_reason().is_some() {
            self.report_disconnect(self.unless_node_is_silent(Disconnect::Timeout));
        }
        true
    }

    /// Bytes published and not answered.
    fn publishing_bytes(&self) -> u64 {
        self.publishing.as_ref().map_or(0, |publishing| publishing.bytes)
    }

    /// Whether the client is not read because the broker owes it answers.
    fn waits_for_the_broker(&self) -> bool {
        self.held.is_some()
            || self.goodbye == Goodbye::Flushing
            || self.publishing_bytes() >= self.common.publish_bytes_max
    }

    /// Whether more may be taken from the client now.
    fn is_taking(&mut self) -> bool {
        self.session.outbox().exempt((self.unreported * SHARED_BODY_DIVISOR) as usize);
        !self.waits_for_the_broker() && !self.session.outbox().is_full()
    }

    /// Tells the session how many messages it may publish, and sets a timer to tell it again if that
    /// is none. Returns how many bytes to read at a time, and whether the session goes on with a
    /// publish that it had held back.
    fn renew_allowance(&mut self, cx: &mut Context<'_>) -> (usize, bool) {
        let (Some(share), Some(user), Some(vhost)) = (&self.share, &self.user, &self.vhost) else {
            return (usize::MAX, false);
        };
        let limits = user.limits(vhost);
        share.channels.set_max(limits.user_channels);
        let was_holding = self.session.is_holding();
        match share.allowance(&limits) {
            Ok(messages) => {
                self.throttle = None;
                self.session.limit_publishes(messages);
            }
            Err(wait) => {
                self.session.limit_publishes(0);
                let mut sleep = Box::pin(tokio::time::sleep(wait));
                if sleep.as_mut().poll(cx).is_ready() {
                    cx.waker().wake_by_ref();
                }
                self.throttle = Some(sleep);
            }
        }
        (read_bytes_max(&limits), was_holding && !self.session.is_holding())
    }

    /// How many bytes to read next. A large buffer is fitted to what has arrived: messages that fill
    /// less than half of one are copied out of it.
    fn read_room(&self) -> usize {
        let mut room = usize::from(self.read_kib) * 1024;
        // With much in the input, a large message is arriving in pieces and needs all the room.
        if room > FITTED_BYTES_MIN
            && self.input.len() < FITTED_BYTES_MIN / 4
            && let Some(waiting) = self.stream.waiting_bytes()
        {
            if waiting > room && self.input.expects_large() && self.common.read_line.is_empty() {
                return waiting.min(LARGE_READ_BYTES_MAX);
            }
            while room / 2 > waiting.max(FITTED_BYTES_MIN / 2) {
                room /= 2;
            }
        }
        room
    }

    /// Reads once, and lets the session decode what is there.
    fn read(&mut self, cx: &mut Context<'_>, news: bool) -> io::Result<bool> {
        if !self.is_taking() {
            return Ok(false);
        }
        let (room_max, resumed) = self.renew_allowance(cx);
        let limit = if self.entered { INPUT_BYTES_MAX } else { self.session.greeting_bytes_max() };
        // After an event, or with room in its outbox again, the session may decode bytes that it
        // had left in the input. They come before what is read now, even if that is the end.
        let news = std::mem::take(&mut self.may_decode) || news || resumed;
        if news && !self.input.is_empty() {
            let now = self.now();
            self.session.handle_bytes(now, &mut self.input);
        }
        let mut arrived = false;
        let has_room = !self.eof && self.input.len() < limit && !self.session.is_holding();
        // Most rounds have nothing to read, and need no buffer.
        if has_room && self.stream.may_read(cx) && self.has_turn(cx) {
            let read_max = self.common.pressure.read_bytes_max();
            let room = self.read_room().min(room_max).min(read_max);
            let buffer = self.input.buffer(room);
            let before = buffer.len();
            let limited = &mut bytes::BufMut::limit(&mut *buffer, read_max);
            let read = tokio_util::io::poll_read_buf(Pin::new(&mut self.stream), cx, limited);
            let taken = buffer.len() - before;
            self.note_read(cx, taken);
            if let Poll::Ready(read) = read {
                let read = read?;
                debug_assert_eq!(taken, read);
                self.registered
                    .connection
                    .traffic
                    .received
                    .fetch_add(read as u64, Ordering::Relaxed);
                arrived = true;
                if read == 0 {
                    self.eof = true;
                    self.end_input();
                } else if read >= room && self.entered {
                    self.read_kib = (self.read_kib * 2).min(READ_KIB_MAX);
                }
            }
        }
        if arrived && !self.input.is_empty() {
            let now = self.now();
            self.session.handle_bytes(now, &mut self.input);
        }
        Ok(arrived || resumed)
    }

    /// Hands the session's commands on.
    fn submit(&mut self, cx: &mut Context<'_>) -> bool {
        let mut moved = false;
        if let Some(held) = &mut self.held {
            if held.1.as_mut().poll(cx).is_pending() {
                return false;
            }
            moved = true;
            if let Some(held) = self.held.take() {
                self.resume_held(held.0);
            }
        }
        while self.held.is_none()
            && let Some(command) = self.session.poll_command()
        {
            moved = true;
            match command {
                _ if self.left => {}
                Command::Authenticate { token, credentials } => {
                    self.authenticate(token, credentials);
                }
                Command::Enter { token, vhost } => self.enter(token, vhost),
                // Settlements name no session: what has not entered may not speak at all.
                command => self.check(command, false),
            }
        }
        self.submit_commands();
        moved
    }

    fn submit_commands(&mut self) {
        if !self.commands.is_empty() {
            let commands = std::mem::take(&mut self.commands);
            self.common.prefilter.apply(self.vhost.as_ref(), &commands);
            self.common.driver.submit(Input::Commands { session: self.id(), commands });
        }
    }

    /// Hands a command on as far as it is allowed. `again` if it was held for a permission before,
    /// and so is paid for.
    fn check(&mut self, mut command: Command, again: bool) {
        if !self.entered {
            return;
        }
        let blocked = match &mut command {
            Command::OpenSession(open) => self.admit_session(open),
            _ => None,
        };
        let Some(access) = &mut self.access else { return };
        let published = command.published();
        self.has_published |= published.is_some();
        let charged = match &command {
            Command::Request(request) => Some(&request.batch),
            _ => published.map(|(_, batch)| batch),
        };
        if let (Some(batch), Some(share)) = (charged, &self.share)
            && !again
        {
            share.charge(batch);
        }
        if let Some((token, batch)) = published
            && token != Token::SILENT
        {
            let publishing = self.publishing.get_or_insert_default();
            if publishing.tokens.back().is_none_or(|(last, _)| *last != token) {
                let bytes = batch.chunk.len() as u64;
                publishing.tokens.push_back((token, bytes));
                publishing.bytes += bytes;
            }
        }
        let Common { encodings, checks_subscriptions, .. } = *self.common;
        // Topics follow Mosquitto and ActiveMQ. Only RabbitMQ has other exchanges.
        let checks_subscriptions = checks_subscriptions
            || binds_beyond_topics(&command) && self.session.topic_subscriber().is_none();
        let checked = match blocked {
            Some(refused) => crate::access::Checked::refused(refused),
            None => check(&mut **access, &mut self.owned, encodings, checks_subscriptions, command),
        };
        self.held = checked.waiting.map(Box::new);
        match checked.command {
            Some(Command::Request(request)) => self.begin_request(request),
            command => self.commands.extend(command),
        }
        if let Some((token, error)) = checked.forbidden {
            self.request_refused(token, RefusalKind::Permission, &error);
            if token == Token::SILENT {
                self.answer_heard(token);
            }
        }
        if let Some(Refused { token, error, transaction }) = checked.refused {
            self.request_refused(token, RefusalKind::Permission.or_limit(&error), &error);
            // Submitted in order, so that earlier requests are answered first.
            self.submit_commands();
            self.common.driver.submit(Input::Refuse {
                session: self.id(),
                token,
                error,
                transaction,
            });
        }
    }

    /// Writes what waits, once.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let outbox = self.session.outbox();
        let (mut moved, mut was_full) = (false, false);
        if !outbox.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let filled = outbox.slices(&mut slices);
            let stream = Pin::new(&mut self.stream);
            if let Poll::Ready(written) = stream.poll_write_vectored(cx, &slices[..filled]) {
                let written = written?;
                if written == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                was_full = outbox.len() >= OUTBOX_BYTES_MAX;
                outbox.advance(written);
                self.registered
                    .connection
                    .traffic
                    .sent
                    .fetch_add(written as u64, Ordering::Relaxed);
                moved = true;
                self.may_decode = true;
                self.unflushed = true;
            }
        }
        if self.unflushed
            && outbox.is_empty()
            && let Poll::Ready(flushed) = Pin::new(&mut self.stream).poll_flush(cx)
        {
            flushed?;
            self.unflushed = false;
        }
        // Once a good part is written, the dispatcher may hand over more.
        if self.unreported >= self.common.report_bytes
            && (outbox.len() as u64) < self.common.report_bytes
            && !self.is_screening()
        {
            let bytes = std::mem::take(&mut self.unreported);
            self.common.driver.submit(Input::Written { session: self.id(), bytes });
        }
        if was_full {
            // The client accepts data, so it is alive, even if it sends nothing during a download.
            let now = self.now();
            self.session.reset_idle_timer(now);
        }
        Ok(moved)
    }

    fn go_round(&mut self, cx: &mut Context<'_>) -> io::Result<Poll<()>> {
        for _ in 0..ROUNDS_MAX {
            if self.session.is_closed() {
                if self.has_last_words(cx) {
                    return Ok(Poll::Pending);
                }
                return self.finish(cx);
            }
            let mut moved = self.take_events(cx);
            // Reading comes first, so that a client whose heartbeat has arrived does not time out.
            moved |= self.read(cx, moved)?;
            moved |= self.check_timer(cx);
            moved |= self.submit(cx);
            if self.session.is_closed() {
                // What it held goes back before the client reads that it is over.
                continue;
            }
            moved |= self.write(cx)?;
            // Events that came meanwhile have woken nobody, so the mailbox is looked at once more.
            // Once the session is closed, later events are ignored.
            if !moved && (self.left || self.registered.connection.mailbox.rest()) {
                // Idle: free the buffers, so that a quiet connection costs next to nothing.
                self.events = Vec::new();
                self.commands = Vec::new();
                self.owned.rest();
                self.forget_rare();
                if self.timer_at == Time::NEVER {
                    self.timer = None;
                }
                self.input.release();
                self.session.outbox().release();
                self.session.release_memory();
                return Ok(Poll::Pending);
            }
        }
        self.join_line(cx);
        // There may be more to write, too.
        cx.waker().wake_by_ref();
        Ok(Poll::Pending)
    }

    /// Does what there is to do; ready once the connection has ended.
    fn work(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_broken() {
            match self.go_round(cx) {
                Ok(Poll::Pending) => return Poll::Pending,
                Ok(Poll::Ready(())) => return Poll::Ready(Ok(())),
                Err(error) => {
                    if error.kind() == io::ErrorKind::NetworkDown {
                        self.report_disconnect(self.unless_node_is_silent(Disconnect::Interrupted));
                    }
                    self.end_input();
                    self.rare().broken = Some(error);
                }
            }
        }
        if self.has_last_words(cx) {
            return Poll::Pending;
        }
        let is_logged = self.goodbye.has_begun() || self.log_end();
        let broken = self.rare.as_mut().and_then(|rare| rare.broken.take());
        Poll::Ready(broken.map_or(Ok(()), |error| {
            if !is_logged {
                let peer = self.registered.connection.peer.address;
                tracing::debug!(%peer, %error, "connection lost");
            }
            Err(error)
        }))
    }
}

impl Future for Connection {
    type Output = io::Result<()>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.answer_call();
        this.registered.connection.mailbox.register(cx.waker());
        this.registered.connection.forget_answer();
        let polled = this.work(cx);
        this.registered.connection.answer(&*this.session);
        polled
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.entered && !self.left {
            self.close_session();
        }
        self.abandon_login();
        self.count_disconnect();
        self.common.refusals.log_unlogged();
    }
}
