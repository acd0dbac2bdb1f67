//! The channel of one link.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use isthmus_amqp091::client::method::Argument::{self, Bits, Fields, Long, LongLong, Name, Short};
use isthmus_amqp091::client::method::{self, MethodId, PASSIVE, TICKET, write_on};
use isthmus_amqp091::client::{Delivery, queue_counts};
use isthmus_bridge::remote::Calls;
use isthmus_bridge::{Failure, Work};
use isthmus_model::Table;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::connection::{Connection, Event, Held, Request};
use super::login::Server;

const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// About how many bytes [`Channel::take`] returns at the most.
const TAKEN_BYTES_MAX: usize = 4 << 20;

/// The bit of `basic.consume` that asks for no reply.
const CONSUME_NO_WAIT: u8 = 8;

/// Dropping it closes the channel, and the upstream requeues what was not acknowledged.
pub(crate) struct Channel {
    pub(crate) connection: Arc<Connection>,
    number: u16,
    events: UnboundedReceiver<Event>,
    inbox: VecDeque<(Vec<Delivery>, Held)>,
    /// The last reply that nobody has looked at.
    reply: Option<(MethodId, Bytes)>,
    /// How many of the next `queue.declare-ok` answer [`Channel::ask_for_backlog`].
    lookups: u32,
    backlog: Option<u32>,
    closed: Option<(Option<u16>, Failure)>,
    /// Whether the upstream has cancelled a consumer, which ends the channel's use.
    pub(crate) was_cancelled: bool,
}

impl Channel {
    /// Opens the channel `number`, which was reserved.
    pub(super) async fn open(connection: Arc<Connection>, number: u16) -> Result<Channel, Failure> {
        let (sender, events) = unbounded_channel();
        connection.requests.send(Request::Open(number, sender)).ok();
        let inbox = VecDeque::new();
        let mut channel = Channel {
            connection,
            number,
            events,
            inbox,
            reply: None,
            lookups: 0,
            backlog: None,
            closed: None,
            was_cancelled: false,
        };
        channel.expect(method::reply_to(method::CHANNEL_OPEN)).await?;
        Ok(channel)
    }

    /// Replaces a channel that the server has closed.
    pub(crate) async fn reopen(&mut self) -> Result<(), Failure> {
        // The task frees this channel's number first, so a full connection has one again.
        self.connection.requests.send(Request::Release(std::mem::take(&mut self.number))).ok();
        for _ in 0..100 {
            if let Some(number) = self.connection.reserve_channel() {
                *self = Channel::open(Arc::clone(&self.connection), number).await?;
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
        Err(Failure::temporary("the connection has no free channel"))
    }

    /// Closes the channel and drops what has arrived, so that the connection is read again.
    pub(crate) fn give_up(&mut self, failure: &Failure) {
        if self.number != 0 {
            self.connection.requests.send(Request::Release(std::mem::take(&mut self.number))).ok();
            self.events.close();
            while self.events.try_recv().is_ok() {}
            self.inbox.clear();
            self.closed = Some((None, failure.clone()));
        }
    }

    pub(crate) fn server(&self) -> &Server {
        &self.connection.server
    }

    /// The reply code with which the server has closed the channel or the connection.
    pub(crate) fn closed_with(&self) -> Option<u16> {
        self.closed.as_ref()?.0
    }

    /// Sends a method. If the server refuses it, a later wait fails.
    pub(crate) fn send(&self, method: MethodId, arguments: &[Argument<'_>]) {
        let mut frame = Vec::with_capacity(32);
        write_on(&mut frame, self.number, method, arguments);
        self.connection.requests.send(Request::Write(self.number, frame)).ok();
    }

    async fn expect(&mut self, wanted: MethodId) -> Result<Bytes, Failure> {
        let reply = async {
            loop {
                self.hear().await?;
                if let Some((_, arguments)) = self.reply.take_if(|(method, _)| *method == wanted) {
                    return Ok(arguments);
                }
            }
        };
        let late = || {
            Failure::temporary(format!(
                "the upstream has not answered for {} s",
                CALL_TIMEOUT.as_secs()
            ))
        };
        tokio::time::timeout(CALL_TIMEOUT, reply).await.map_err(|_| late())?
    }

    /// Waits for one event. Cancel safe.
    pub(crate) async fn hear(&mut self) -> Result<(), Failure> {
        if self.closed.is_none() {
            let lost = || Event::Closed(None, Failure::temporary("connection lost"));
            let event = self.events.recv().await.unwrap_or_else(lost);
            self.absorb(event);
        }
        self.closed.as_ref().map_or(Ok(()), |(_, failure)| Err(failure.clone()))
    }

    fn absorb(&mut self, event: Event) {
        match event {
            Event::Deliveries(run, held) => self.inbox.push_back((run, held)),
            Event::Closed(code, failure) => self.closed = Some((code, failure)),
            Event::Method(method::CANCEL, _) => {
                let text = "the upstream has cancelled the consumer; its queue or exchange was deleted, or has moved";
                (self.closed, self.was_cancelled) = (Some((None, Failure::temporary(text))), true);
            }
            Event::Method(method::DECLARE_OK, arguments) if self.lookups > 0 => {
                self.lookups -= 1;
                self.backlog = queue_counts(&arguments).ok().map(|(messages, _)| messages);
            }
            Event::Method(method, arguments) => self.reply = Some((method, arguments)),
        }
    }

    /// Waits until there are deliveries, or anything else has happened. Cancel safe.
    pub(crate) async fn ready(&mut self) -> Result<(), Failure> {
        if self.inbox.is_empty() || self.closed.is_some() { self.hear().await } else { Ok(()) }
    }

    /// The next deliveries that have arrived, in order, and what counts them against the connection's limit.
    pub(crate) fn take(&mut self) -> (Vec<Delivery>, Vec<Held>) {
        while self.closed.is_none()
            && let Ok(event) = self.events.try_recv()
        {
            self.absorb(event);
        }
        let (mut deliveries, mut all_held, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < TAKEN_BYTES_MAX
            && let Some((run, held)) = self.inbox.pop_front()
        {
            bytes += run.iter().map(Delivery::bytes).sum::<usize>();
            deliveries.extend(run);
            all_held.push(held);
        }
        (deliveries, all_held)
    }

    /// Acknowledges all deliveries up to `tag`.
    pub(crate) fn acknowledge(&self, tag: u64) {
        self.send(method::ACK, &[LongLong(tag), Bits(1)]);
    }

    /// Starts a consumer. A link waits for no reply while deliveries arrive: they could fill the
    /// connection, which would then not be read.
    pub(crate) fn consume(&self, queue: &str, tag: &str, prefetch: u16, arguments: &Table) {
        self.send(method::QOS, &[Long(0), Short(prefetch), Bits(0)]);
        self.send(
            method::CONSUME,
            &[TICKET, Name(queue), Name(tag), Bits(CONSUME_NO_WAIT), Fields(arguments)],
        );
    }

    /// Stops a consumer. With `is_last`, [`Channel::is_drained`] tells when its deliveries have ended.
    pub(crate) fn cancel(&self, tag: &str, is_last: bool) {
        self.send(method::CANCEL, &[Name(tag), Bits(u8::from(!is_last))]);
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.inbox.is_empty() && matches!(self.reply, Some((method::CANCEL_OK, _)))
    }

    /// The answer comes by [`Channel::take_backlog`].
    pub(crate) fn ask_for_backlog(&mut self, queue: &str) {
        self.lookups += 1;
        self.send(
            method::DECLARE,
            &[TICKET, Name(queue), Bits(PASSIVE), Fields(&Table::default())],
        );
    }

    pub(crate) fn take_backlog(&mut self) -> Option<u32> {
        self.backlog.take()
    }

    /// Turns the failure with this reply code into `None`, and opens the channel again.
    pub(crate) async fn unless<T>(
        &mut self,
        code: u16,
        result: Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        match result {
            Err(_) if self.closed_with() == Some(code) => self.reopen().await.map(|()| None),
            result => result.map(Some),
        }
    }
}

impl Calls for Channel {
    fn call(&mut self, method: MethodId, arguments: &[Argument<'_>]) -> Work<'_, Bytes> {
        self.reply = None;
        self.send(method, arguments);
        Box::pin(self.expect(method::reply_to(method)))
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        if self.number != 0 {
            self.connection.requests.send(Request::Release(self.number)).ok();
        }
    }
}
