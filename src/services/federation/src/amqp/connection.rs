//! One connection. Its task owns the socket, and sorts what arrives by channel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use isthmus_amqp091::client::method::Argument::{Name, Short};
use isthmus_amqp091::client::method::{self, MethodId, write_on};
use isthmus_amqp091::client::{Delivery, Incoming};
use isthmus_bridge::Failure;
use isthmus_bridge::remote::Wire;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, timeout};

use super::decode::{Decoder, closed};
use super::login::Server;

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
    pub(super) fn start(wire: Wire, server: Server, body_bytes_max: u64) -> Arc<Connection> {
        let (requests, receiver) = unbounded_channel();
        let free_channels = Mutex::new((1..=server.channels_max).rev().collect());
        let accounts = Arc::new(Accounts { free_channels, ..Accounts::default() });
        let task = Task {
            wire,
            decoder: Decoder::new(body_bytes_max),
            channels: BTreeMap::new(),
            accounts: Arc::clone(&accounts),
        };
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
    wire: Wire,
    decoder: Decoder,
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
        timeout(CLOSE_TIMEOUT, self.wire.flush()).await.ok();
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
                exchanged = self.wire.exchange(reads) => {
                    self.sort()?;
                    exchanged.map_err(|failure| (None, failure))?;
                }
            }
        }
        write_on(
            &mut self.wire.output,
            0,
            method::CLOSE,
            &[Short(200), Name("no links left"), Short(0), Short(0)],
        );
        // The server closes the socket after its reply.
        let goodbye = async {
            while self.wire.exchange(true).await.is_ok() {
                self.wire.input.clear();
            }
        };
        timeout(CLOSE_TIMEOUT, goodbye).await.ok();
        Ok(())
    }

    fn request(&mut self, request: Request) {
        let output = &mut self.wire.output;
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
                Some(ChannelState::Open(_)) => {
                    write_on(
                        output,
                        number,
                        method::CHANNEL_CLOSE,
                        &[Short(200), Name("link stopped"), Short(0), Short(0)],
                    );
                }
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
        let mut received = Vec::new();
        let decoded = self
            .decoder
            .decode(&mut self.wire.input, |number, incoming| received.push((number, incoming)));
        let mut received = received.into_iter().peekable();
        while let Some((number, incoming)) = received.next() {
            let event = match incoming {
                Incoming::Delivery(first) => {
                    let mut run = vec![first];
                    let is_of_run = |(next, incoming): &(u16, Incoming)| {
                        *next == number && matches!(incoming, Incoming::Delivery(_))
                    };
                    while let Some((_, Incoming::Delivery(delivery))) = received.next_if(is_of_run)
                    {
                        run.push(delivery);
                    }
                    let bytes = run.iter().map(Delivery::bytes).sum();
                    self.accounts.held_bytes.fetch_add(bytes, Ordering::Relaxed);
                    Event::Deliveries(run, Held(Arc::clone(&self.accounts), bytes))
                }
                Incoming::Method(method @ (method::CLOSE | method::CHANNEL_CLOSE), arguments) => {
                    write_on(&mut self.wire.output, number, method::reply_to(method), &[]);
                    let (code, failure) = closed(&arguments);
                    if method == method::CLOSE {
                        return Err((Some(code), failure));
                    }
                    if let Some(state) = self.channels.get_mut(&number)
                        && let ChannelState::Open(events) = state
                    {
                        events.send(Event::Closed(Some(code), failure)).ok();
                        *state = ChannelState::Closed;
                    }
                    continue;
                }
                Incoming::Method(method, arguments) => Event::Method(method, arguments),
            };
            match (self.channels.get(&number), event) {
                (Some(ChannelState::Open(events)), event) => drop(events.send(event)),
                (Some(ChannelState::Closing), Event::Method(method::CHANNEL_CLOSE_OK, _)) => {
                    self.free(number)
                }
                _ => {}
            }
        }
        decoded.map_err(|failure| (None, failure))
    }
}
