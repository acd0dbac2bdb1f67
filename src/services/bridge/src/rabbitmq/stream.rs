//! Copies a stream over the stream protocol, which alone has its timestamps and its exact bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use isthmus_amqp10::codec::Sections;
use isthmus_amqp10::convert::entry::{EntryEncoding, EntryHead, Split, split};
use isthmus_model::stream::FILTER_VALUE;
use isthmus_model::{Encoding, EncodingId, Value};
use isthmus_stream::client::{Chunk, Command, Event, HEARTBEAT};
use tokio::task::JoinSet;

use super::offsets;
use crate::context::Context;
use crate::definition::migration::{FILTER_PROPERTY, Reading};
use crate::definition::{Consuming, Uri};
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Message, Receipt, Unread};
use crate::migration::itself;
use crate::stream::{OFFSET, Position};
use crate::wire::Wire;

/// Chunks that may be under way.
const CREDIT: u16 = 256;

/// How far the old broker's clock may be ahead. A timestamp in the future cannot be kept.
pub(super) const SKEW_MS_MAX: u64 = 2_000;

pub(super) struct Connection(Wire);

impl Connection {
    pub(super) async fn open(cx: &Context, uris: &[Uri]) -> Result<Connection, Failure> {
        cx.connect(uris, |wire, uri| Box::pin(Connection(wire).log_in(cx, uri))).await
    }

    async fn log_in(mut self, cx: &Context, uri: &Uri) -> Result<Connection, Failure> {
        let (mechanism, response) = cx.shared.config.sasl(&cx.vhost, uri)?;
        let name = itself::connection_name(cx);
        self.call(Command::Greet(&name)).await?;
        self.call(Command::Handshake).await?;
        self.call(Command::Authenticate(mechanism, &response)).await?;
        let Event::Tune(frame_bytes) = self.event().await? else {
            return Err(Failure::refused("the server does not speak the stream protocol"));
        };
        Command::Tune(frame_bytes, uri.heartbeat_s()).write(&mut self.0.output);
        self.0.keep_alive(HEARTBEAT, Duration::from_secs(uri.heartbeat_s().into()));
        self.call(Command::Open(uri.vhost())).await?;
        itself::refuse(cx, &name).await?;
        Ok(self)
    }

    fn poll(&mut self) -> Result<Option<Event>, Failure> {
        let Some((event, len)) = Event::read(&self.0.input).map_err(Failure::temporary)? else {
            return Ok(None);
        };
        self.0.input.advance(len);
        match event {
            Event::Refused(reason) => Err(Failure::refused(reason)),
            event => Ok(Some(event)),
        }
    }

    /// Waits for an event that needs a reaction.
    pub(super) async fn event(&mut self) -> Result<Event, Failure> {
        self.0.note_progress();
        loop {
            match self.poll()? {
                Some(Event::Other) => self.0.check_progress()?,
                Some(event) => return Ok(event),
                None => self.0.exchange(true).await?,
            }
        }
    }

    /// Sends a request and waits for its response. Chunks are discarded meanwhile.
    pub(super) async fn call(&mut self, command: Command<'_>) -> Result<Option<u64>, Failure> {
        command.write(&mut self.0.output);
        loop {
            if let Event::Done(offset) = self.event().await? {
                return Ok(offset);
            }
        }
    }

    pub(super) fn grant_credit(&mut self) {
        Command::Credit.write(&mut self.0.output);
    }
}

struct StreamSource {
    cx: Arc<Context>,
    connection: Connection,
    /// A test has none.
    position: Option<Position>,
    /// The first offset that is wanted. Its chunk may begin earlier.
    start: u64,
    unread: Unread,
    /// Messages before this offset are stored here.
    copied: Arc<AtomicU64>,
    /// Why the messages after `unread` cannot be moved.
    obstacle: Option<Failure>,
    unsettled: usize,
    /// Dropping it stops the copying of stored offsets.
    _offsets: JoinSet<()>,
}

pub(super) async fn open(
    cx: &Arc<Context>,
    reading: &Reading,
    uris: Vec<Uri>,
    from: &Consuming,
) -> Result<Box<dyn Source>, Failure> {
    let (mut connection, name) = (Connection::open(cx, &uris).await?, from.queue.name.clone());
    let (mut position, mut tasks) = (None, JoinSet::new());
    if cx.is_test {
        for consumer in &reading.consumers {
            let missing =
                || Failure::refused(format!("the stream has no stored offset for '{consumer}'"));
            connection.call(Command::QueryOffset(consumer, &name)).await?.ok_or_else(missing)?;
        }
    } else {
        position = Some(Position::load(cx, &name, &from.arguments).await?);
    }
    let start = position.as_mut().and_then(|it| it.start().as_i64()).map_or(0, i64::unsigned_abs);
    connection.call(Command::Subscribe(&name, start, if cx.is_test { 0 } else { CREDIT })).await?;
    let copied = Arc::new(AtomicU64::new(start));
    if !cx.is_test && !reading.consumers.is_empty() {
        let (cx, copied) = (Arc::clone(cx), Arc::clone(&copied));
        isthmus_tasks::restarting("bridge-offsets", move || {
            offsets::follow(Arc::clone(&cx), uris.clone(), name.clone(), Arc::clone(&copied))
        })
        .spawn_in(&mut tasks);
    }
    let (cx, unread) = (Arc::clone(cx), Unread::default());
    Ok(Box::new(StreamSource {
        cx,
        connection,
        position,
        start,
        unread,
        copied,
        obstacle: None,
        unsettled: 0,
        _offsets: tasks,
    }))
}

/// The message of an entry. One of a stream client keeps its bytes, whatever they are.
pub(super) fn message(cx: &Context, reading: &Reading, entry: Vec<u8>) -> Message {
    let Split { head_len, converted, .. } = split(&entry);
    let sections = Sections::read(&entry[..head_len]).unwrap_or_default();
    let mut message = if sections.annotations.get("x-routing-key").is_null() {
        let named =
            reading.filter_property.as_ref().and_then(|it| sections.application.get(it).as_str());
        let value = named.or(sections.annotations.get(FILTER_VALUE).as_str());
        let filter_value =
            value.filter(|it| it.len() <= u16::MAX.into()).unwrap_or_default().as_bytes();
        let mut head = Vec::new();
        EntryHead { filter_value, sections: &entry[..head_len], is_whole: converted.is_some() }
            .write(&mut head);
        Message {
            properties: EntryEncoding.properties(&head),
            head: Some((EncodingId::STREAM, head.into())),
            body: converted.map_or_else(|| Bytes::from(entry).slice(head_len..), Bytes::from),
            ..Message::default()
        }
    } else {
        crate::amqp10::source::message(entry, "", false, cx.env().now_ms())
    };
    message.check_size(cx.shared.message_bytes_max);
    message
}

impl StreamSource {
    fn deliver(&mut self, chunk: Chunk) -> Result<(), Failure> {
        let Chunk { first, appended_ms, has_filter_values, entries } = chunk;
        let Some((reading, position)) = super::reading(&self.cx).zip(self.position.as_mut()) else {
            return Ok(());
        };
        if appended_ms > self.cx.env().now_ms() + SKEW_MS_MAX {
            return Err(Failure::temporary(format!(
                "the timestamp at offset {first} is in the future; synchronise the brokers' clocks"
            )));
        }
        let messages: Vec<_> =
            entries.into_iter().map(|it| message(&self.cx, reading, it)).collect();
        let has_value = |it: &Message| it.properties.headers.get(FILTER_VALUE).is_some();
        if has_filter_values && reading.filter_property.is_none() && !messages.iter().any(has_value)
        {
            return Err(Failure::refused(format!(
                "messages from offset {first} have filter values, which RabbitMQ does not store; name \
                 the application property that has them with --option {FILTER_PROPERTY}=NAME"
            )));
        }
        for (offset, mut message) in (first..u64::MAX).zip(messages).filter(|it| it.0 >= self.start)
        {
            (message.receipt.tag, message.appended_ms) = (offset + 1, Some(appended_ms));
            message.set_header(OFFSET, Value::Int(offset.cast_signed()));
            position.deliver(&mut message);
            reading.restore_entry(&mut message);
            self.unread.push(message);
            self.unsettled += 1;
        }
        self.connection.grant_credit();
        Ok(())
    }
}

impl Source for StreamSource {
    fn start(&mut self) -> Work<'_> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                while self.obstacle.is_none()
                    && self.unread.has_room()
                    && let Some(event) = self.connection.poll()?
                {
                    if let Event::Chunk(chunk) = event {
                        self.obstacle = self.deliver(chunk).err();
                    }
                }
                if let Some(messages) =
                    self.unread.take(Position::room(self.position.as_ref(), room))
                {
                    return Ok(Received::Messages(messages));
                }
                if let Some(failure) = self.obstacle.take_if(|_| self.unsettled == 0) {
                    return Err(failure);
                }
                let reads = self.obstacle.is_none() && self.unread.has_room();
                tokio::select! {
                    ids = Position::confirmed(self.position.as_mut()) => return Ok(Received::Confirmed(ids?)),
                    moved = self.connection.0.exchange(reads) => moved?,
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        Position::accept(self.position.as_mut(), receipts);
        self.unsettled -= receipts.len();
        self.copied
            .fetch_max(receipts.iter().map(|it| it.tag).max().unwrap_or(0), Ordering::Relaxed);
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        Box::pin(async move {
            Position::close(self.position.take()).await?;
            self.connection.call(Command::Close).await.map(drop)
        })
    }
}
