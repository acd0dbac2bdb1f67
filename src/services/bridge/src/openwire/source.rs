//! Consumes a queue, a topic or durable subscriptions of another broker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use isthmus_contract::jms::Destination;
use isthmus_model::{Encoding, EncodingId};
use isthmus_openwire::OpenWireEncoding;
use isthmus_openwire::client::{Consumer, Dispatch, Event, Stored, Ticket};
use tokio::time::Instant;

use super::{Connection, jobs};
use crate::context::Context;
use crate::definition::{JmsSource, Uri};
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Id, Message, OVERSIZED_BYTES_MAX, Receipt, Unread, hash};
use crate::migration::replaced::ended_queues;

/// The name of the bridge's own durable subscription.
pub(crate) const OWN_SUBSCRIPTION: &str = "bridge";

/// ActiveMQ takes these for "not set", and may replace them with a policy's prefetch of 0.
const DEFAULT_PREFETCHES: [u16; 2] = [100, 1000];

/// A server that has delivered nothing for this long has no backlog.
const QUIET: Duration = Duration::from_secs(2);

struct OpenWireSource {
    cx: Arc<Context>,
    connection: Connection,
    /// By their numbers, each perhaps with the local queue that its messages go to.
    consumers: Vec<(Consumer, Option<String>)>,
    /// The local queues whose subscriptions it leaves out.
    ended: BTreeSet<String>,
    is_started: bool,
    unread: Unread,
    last_tag: u64,
    unsettled: BTreeMap<u64, Ticket>,
    /// The ids of commits that await their responses, with the messages that they settle.
    committing: VecDeque<(i32, Vec<Id>)>,
    /// How long the latest delivery had waited at the server, and when it came.
    lag: (Duration, Instant),
}

pub(crate) fn own_client_id(cx: &Context) -> String {
    format!("isthmus-{}-{}", cx.name, cx.vhost_mark)
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    from: &JmsSource,
) -> Result<Box<dyn Source>, Failure> {
    let (client_id, mut consumers) = match from {
        JmsSource::Jobs(destinations) => return jobs::open(cx, uris, destinations).await,
        // The server refuses this client id until it has requeued what the last connection held.
        // Otherwise later messages would overtake those.
        JmsSource::Queue(consumer) => (own_client_id(cx), vec![(consumer.clone(), None)]),
        JmsSource::Topic(consumer) => {
            let subscription = Some(OWN_SUBSCRIPTION.to_owned());
            (own_client_id(cx), vec![(Consumer { subscription, ..consumer.clone() }, None)])
        }
        JmsSource::Subscriptions { client_id, consumers } => (client_id.clone(), consumers.clone()),
    };
    let ended = ended_queues(cx).await?;
    consumers.retain(|(_, queue)| queue.as_ref().is_none_or(|it| !ended.contains(it)));
    // The running bridge has the client id.
    let connection = Connection::open(cx, uris, (!cx.is_test).then_some(&client_id)).await?;
    cx.meter.recent.lock().reconnect();
    Ok(Box::new(OpenWireSource {
        cx: Arc::clone(cx),
        connection,
        consumers,
        ended,
        is_started: false,
        unread: Unread::default(),
        last_tag: 0,
        unsettled: BTreeMap::new(),
        committing: VecDeque::new(),
        lag: (Duration::ZERO, Instant::now()),
    }))
}

/// Deletes the bridge's own durable subscription.
pub(crate) async fn retire(cx: &Context, uris: &[Uri]) -> Result<(), Failure> {
    let client_id = own_client_id(cx);
    let mut connection = Connection::open(cx, uris, Some(&client_id)).await?;
    connection.call(|it, out| it.unsubscribe(out, &client_id, OWN_SUBSCRIPTION)).await?;
    connection.close().await
}

/// A delivery that goes to `to`. One that cannot be stored is dead-lettered with its frame as body.
pub(super) fn message(stored: Result<Stored, String>, frame: &Bytes, to: &Destination) -> Message {
    let (exchange, routing_key) = (to.exchange.to_string(), to.key.to_string());
    let message = Message { exchange, routing_key, may_be_unflagged: true, ..Message::default() };
    match stored {
        Err(why) => Message { rejection: Some(why), body: frame.clone(), ..message },
        Ok(Stored { bytes, body_at, .. }) => {
            let mut head = Bytes::from(bytes);
            let body = head.split_off(body_at);
            let properties = OpenWireEncoding.properties(&head);
            let head = Some((EncodingId::OPENWIRE, head));
            Message { properties, head, keeps_head: true, body, ..message }
        }
    }
}

/// The largest body that is read. Beyond the broker's limit it is dead-lettered.
pub(super) fn bytes_max(cx: &Context) -> usize {
    cx.shared.message_bytes_max.max(OVERSIZED_BYTES_MAX) as usize
}

impl OpenWireSource {
    fn deliver(&mut self, dispatch: &Dispatch<'_>, frame: &Bytes) -> Result<(), Failure> {
        let cx = &*self.cx;
        let consumer = usize::try_from(dispatch.consumer).ok().and_then(|n| self.consumers.get(n));
        let (Some((consumer, queue)), Some(from)) = (consumer, dispatch.destination()) else {
            return Err(Failure::temporary("the server sent a message that was not asked for"));
        };
        let stored = dispatch.store(bytes_max(cx), cx.definition.migration.is_some());
        let expiration = stored.as_ref().map_or(0, |stored| stored.expiration);
        let to = queue.as_deref().map(Destination::queue);
        let mut message = message(stored, frame, to.as_ref().unwrap_or(&from));
        if to.is_some() {
            message.keep_address(&from.exchange, &from.key);
        } else if cx.definition.migration.is_some() && from.is_queue() {
            message.origin = dispatch
                .original_destination()
                .filter(|it| *it != from && !it.kind().is_temporary())
                .map(Box::new);
        }
        // Several subscriptions of one client may get the same message.
        let subscription = consumer.subscription.as_deref().unwrap_or_default();
        let id = hash(&[&dispatch.identity(), subscription.as_bytes()]);
        self.last_tag += 1;
        message.receipt = Receipt { tag: self.last_tag, id: Some(id) };
        let is_recent = cx.meter.recent.lock().add(&message, cx.definition.prefetch);
        message.redelivered = dispatch.redelivered || is_recent;
        let left_ms = expiration.saturating_sub_unsigned(cx.env().now_ms());
        message.properties.expiry_ms = (expiration > 0).then_some(left_ms.max(0).unsigned_abs());
        if expiration > 0 && left_ms < 0 {
            message.waited_ms = left_ms.unsigned_abs();
        }
        message.start_expiry();
        message.check_size(cx.shared.message_bytes_max);
        let (received_at, dispatched_at) = dispatch.broker_times;
        let waited_ms = dispatched_at.saturating_sub(received_at).max(0).unsigned_abs();
        self.lag = (Duration::from_millis(waited_ms), Instant::now());
        self.unsettled.insert(self.last_tag, dispatch.ticket());
        self.unread.push(message);
        Ok(())
    }
}

impl Source for OpenWireSource {
    /// A refusal comes as the failure of `next`, because deliveries may overtake the responses.
    fn start(&mut self) -> Work<'_> {
        let mut prefetch = self.cx.definition.prefetch;
        prefetch -= u16::from(DEFAULT_PREFETCHES.contains(&prefetch));
        for (number, (consumer, _)) in (0..).zip(&self.consumers) {
            self.connection.send(|it, out| it.consume(out, number, consumer, prefetch));
        }
        self.is_started = true;
        Box::pin(std::future::ready(Ok(())))
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                while let Some(frame) = self.connection.frame()? {
                    match self.connection.event(&frame)? {
                        Event::Dispatch(dispatch) => self.deliver(&dispatch, &frame)?,
                        Event::Response(id, result) => {
                            result?;
                            if let Some((_, ids)) = self.committing.pop_front_if(|c| c.0 == id) {
                                return Ok(Received::Confirmed(ids));
                            }
                        }
                        _ => {}
                    }
                }
                if let Some(messages) = self.unread.take(room) {
                    return Ok(Received::Messages(messages));
                }
                self.connection.wire.exchange(self.unread.has_room()).await?;
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        let tickets = receipts.iter().filter_map(|each| self.unsettled.remove(&each.tag));
        let tickets: Vec<_> = tickets.collect();
        let commit = self.connection.send(|it, out| it.acknowledge(out, &tickets));
        self.committing.push_back((commit, receipts.iter().filter_map(|each| each.id).collect()));
    }

    /// OpenWire does not report the length of a queue.
    fn tick(&mut self) -> Work<'_, Option<u64>> {
        Box::pin(async move {
            if ended_queues(&self.cx).await? != self.ended {
                return Err(Failure::temporary("a durable subscription has changed here"));
            }
            Ok(None)
        })
    }

    fn lag(&self) -> Option<Duration> {
        let (lag, at) = self.lag;
        Some(if self.unsettled.is_empty() && at.elapsed() > QUIET { Duration::ZERO } else { lag })
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        Box::pin(async move {
            for number in (0..).take(if self.is_started { self.consumers.len() } else { 0 }) {
                self.connection.call(|it, out| it.close_consumer(out, number)).await?;
            }
            self.connection.close().await
        })
    }
}
