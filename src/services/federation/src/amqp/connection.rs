//! One connection. Its task owns the socket, and sorts what arrives by channel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use isthmus_amqp091::client::method::Argument::Name;
use isthmus_amqp091::client::method::{self, MethodId, write_on};
use isthmus_amqp091::client::{Delivery, Incoming, OUT_OF_ORDER, write_close};
use isthmus_bridge::Failure;
use isthmus_bridge::remote::{AmqpConnection, closing_failure};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, timeout};

use super::login::Server;
use crate::link::NOT_FOUND;

/// The connection is not read while its links hold this many bytes that are not stored yet.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Asking for a queue's length makes the upstream wait for its log, so links take turns.
const LOOKUP_SPACING: Duration = Duration::from_millis(100);

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a channel hears.
pub(super) enum Event {
    Deliveries(Vec<Delivery>, Held),
    Method(MethodId, Bytes),
    /// The channel or the connection has ended, with this reply code if the server gave one.
    Closed(Option<u16>, Failure),
}

/// What a channel asks of the task.
pub(super) enum Request {
    Open(u16, UnboundedSender<Event>),
    Write(u16, Vec<u8>),
    /// Nobody uses the channel any more.
    Release(u16),
}

/// What the task and the channels share.
#[derive(Default)]
struct Accounts {
    held_bytes: AtomicUsize,
    released: Notify,
    free_channels: Mutex<Vec<u16>>,
}

impl Accounts {
    fn is_congested(&self) -> bool {
        self.held_bytes.load(Ordering::Relaxed) >= HELD_BYTES_MAX
    }
}

/// Counts deliveries against their connection's limit until it is dropped.
pub(crate) struct Held(Arc<Accounts>, usize);

impl Drop for Held {
    fn drop(&mut self) {
        if self.0.held_bytes.fetch_sub(self.1, Ordering::Relaxed) >= HELD_BYTES_MAX {
            self.0.released.notify_one();
        }
    }
}

/// A handle of the task. The connection is closed when the handle is dropped.
pub(crate) struct Connection {
    pub(crate) server: Server,
    /// Whether the server has the exchange type that ends loops, once a link has tried it.
    pub(crate) has_upstream_type: OnceCell<bool>,
    pub(super) requests: UnboundedSender<Request>,
    accounts: Arc<Accounts>,
    next_lookup: Mutex<Instant>,
}

impl Connection {
    pub(super) fn start(client: AmqpConnection, server: Server) -> Arc<Connection> {
        let (requests, receiver) = unbounded_channel();
        let free_channels = Mutex::new((1..=server.channels_max).rev().collect());
        let accounts = Arc::new(Accounts { free_channels, ..Accounts::default() });
        let task = Task { client, channels: BTreeMap::new(), accounts: Arc::clone(&accounts) };
        isthmus_tasks::reported(
            "federation-connection",
            task.run(receiver, Arc::clone(&server.uri)),
        )
        .spawn();
        let next_lookup = Mutex::new(Instant::now());
        Arc::new(Connection {
            server,
            has_upstream_type: OnceCell::new(),
            requests,
            accounts,
            next_lookup,
        })
    }

    /// A free channel number; `None` if the connection is full or has ended.
    pub(super) fn reserve_channel(&self) -> Option<u16> {
        self.accounts.free_channels.lock().pop().filter(|_| !self.requests.is_closed())
    }

    /// Whether it is not read because its links hold too much.
    pub(crate) fn is_congested(&self) -> bool {
        self.accounts.is_congested()
    }

    /// When a link may ask for a queue's length, at `earliest` or later.
    pub(crate) fn reserve_lookup(&self, earliest: Instant) -> Instant {
        let mut next = self.next_lookup.lock();
        *next = (*next + LOOKUP_SPACING).max(earliest);
        *next
    }
}

enum ChannelState {
    Open(UnboundedSender<Event>),
    /// The server has closed it. Its link does not know yet, and must not write to it.
    Closed,
    /// It was released, and the server has not confirmed that.
    Closing,
}

struct Task {
    client: AmqpConnection,
    channels: BTreeMap<u16, ChannelState>,
    accounts: Arc<Accounts>,
}

impl Task {
    async fn run(mut self, mut requests: UnboundedReceiver<Request>, uri: Arc<str>) {
        let ended = self.serve(&mut requests).await;
        requests.close();
        if let Err((code, failure)) = ended {
            let failure = failure.at(&uri);
            while let Ok(request) = requests.try_recv() {
                if let Request::Open(number, events) = request {
                    self.channels.insert(number, ChannelState::Open(events));
                }
            }
            for state in self.channels.values() {
                if let ChannelState::Open(events) = state {
                    events.send(Event::Closed(code, failure.clone())).ok();
                }
            }
        }
        timeout(CLOSE_TIMEOUT, self.client.wire.flush()).await.ok();
    }

    async fn serve(
        &mut self,
        requests: &mut UnboundedReceiver<Request>,
    ) -> Result<(), (Option<u16>, Failure)> {
        loop {
            let reads = !self.accounts.is_congested();
            tokio::select! {
                biased;
                request = requests.recv() => match request {
                    Some(request) => self.request(request),
                    None => break,
                },
                () = self.accounts.released.notified(), if !reads => {}
                exchanged = self.client.wire.exchange(reads) => {
                    self.sort()?;
                    exchanged.map_err(|failure| (None, failure))?;
                }
            }
        }
        timeout(CLOSE_TIMEOUT, self.client.disconnect("no links left")).await.ok();
        Ok(())
    }

    fn request(&mut self, request: Request) {
        let output = &mut self.client.wire.output;
        match request {
            Request::Open(number, events) => {
                self.channels.insert(number, ChannelState::Open(events));
                write_on(output, number, method::CHANNEL_OPEN, &[Name("")]);
            }
            Request::Write(number, frames) => {
                if let Some(ChannelState::Open(_)) = self.channels.get(&number) {
                    output.extend_from_slice(&frames);
                }
            }
            Request::Release(number) => match self.channels.insert(number, ChannelState::Closing) {
                Some(ChannelState::Open(_)) => write_close(output, number, "link stopped"),
                _ => self.free(number),
            },
        }
    }

    fn free(&mut self, number: u16) {
        self.channels.remove(&number);
        self.accounts.free_channels.lock().push(number);
    }

    /// Passes on what has arrived, with neighbouring deliveries of a channel as one event.
    fn sort(&mut self) -> Result<(), (Option<u16>, Failure)> {
        let (mut run_number, mut run) = (0, Vec::new());
        loop {
            let next = self.client.receive();
            if !matches!(&next, Ok(Some((number, Incoming::Delivery(_)))) if *number == run_number)
            {
                self.deliver(run_number, std::mem::take(&mut run));
            }
            let Some((number, incoming)) = next.map_err(|failure| (None, failure))? else {
                return Ok(());
            };
            match (incoming, self.channels.get(&number)) {
                // Links publish nothing.
                (Incoming::Delivery(delivery), _) if delivery.is_returned => {
                    return Err((None, OUT_OF_ORDER.into()));
                }
                (Incoming::Delivery(delivery), _) => {
                    run_number = number;
                    run.push(delivery);
                }
                (Incoming::Closed(method::CLOSE, code, text), _) => {
                    return Err((Some(code), closed(code, &text)));
                }
                (Incoming::Closed(_, code, text), Some(ChannelState::Open(events))) => {
                    events.send(Event::Closed(Some(code), closed(code, &text))).ok();
                    self.channels.insert(number, ChannelState::Closed);
                }
                (Incoming::Method(method, arguments), Some(ChannelState::Open(events))) => {
                    events.send(Event::Method(method, arguments)).ok();
                }
                (Incoming::Method(method::CHANNEL_CLOSE_OK, _), Some(ChannelState::Closing)) => {
                    self.free(number)
                }
                _ => {}
            }
        }
    }

    fn deliver(&self, number: u16, run: Vec<Delivery>) {
        if !run.is_empty()
            && let Some(ChannelState::Open(events)) = self.channels.get(&number)
        {
            let bytes = run.iter().map(Delivery::bytes).sum();
            self.accounts.held_bytes.fetch_add(bytes, Ordering::Relaxed);
            events.send(Event::Deliveries(run, Held(Arc::clone(&self.accounts), bytes))).ok();
        }
    }
}

/// A link's next attempt declares what is missing, so that needs no operator.
fn closed(code: u16, text: &str) -> Failure {
    let failure = closing_failure(code, text);
    if code == NOT_FOUND { Failure::temporary(failure.text()) } else { failure }
}
