//! Consumes a queue or a stream of this broker.

mod frontier;
mod leased;
pub(crate) mod own_offsets;
pub(crate) mod retries;
pub(crate) mod stream;

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::codec::deaths;
use isthmus_broker::{
    Answer, Client, Consume, Consumer, ConsumerEnd, Message as Delivered, Receive, User,
    YIELDING_CONSUMER,
};
use isthmus_model::internal::BRIDGE_BUFFER;
use isthmus_model::{
    Action, AttachMode, BindingDef, CommandError, Delivery, Destination, EncodingId, Encodings,
    IdSalt, Outcome, QueueDescription, RecordFlags, Resource, Settlement, SharedFilter, Span,
    Table, TopologyChange, Value, presence,
};
use isthmus_selector::Selected;
use tokio::time::Instant;

pub(crate) use self::frontier::Frontier;
use self::leased::LeasedSource;
use self::stream::StreamSource;
use super::{change, ensure_queue, redriven};
use crate::context::{Context, check_access};
use crate::definition::{Consuming, Output, Place, Queue, declares_stream};
use crate::end::{Failure, Received, Source, Window, Work};
use crate::expiry::Expiry;
use crate::message::{Id, Message, Receipt, hash, matches_any, text_of};
use crate::supervisor::Shared;

/// Gives a message back without counting a failed delivery.
const GIVE_BACK: Outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };

/// The bridge's own binding is made again after this many seconds, in case somebody removed it.
const REBIND_TICKS: u64 = 5;

/// A rollback that has yielded resumes after this many seconds without a consumer.
const YIELD_TICKS: u64 = 5;

/// SNS notifications that are taken at a time. Signing one can keep the thread busy for 1 ms.
const NOTIFICATIONS_MAX: usize = 16;

struct LocalSource {
    cx: Arc<Context>,
    user: Arc<dyn User>,
    vhost: String,
    from: Consuming,
    client: Client,
    forwarder: Option<Box<dyn isthmus_aws_mapping::forward::Forwarder>>,
    /// Whether the last messages that were taken included a notification, or none were taken yet.
    expects_notifications: bool,
    /// Whether other tasks get a turn before more messages are taken.
    must_yield: bool,
    consumer: Option<Consumer>,
    last_tag: u64,
    unsettled: BTreeMap<u64, Settlement>,
    settling: VecDeque<(Answer, Vec<Id>)>,
    ticks: u64,
    queue_ttl_ms: Option<u64>,
    frontier: Option<Frontier>,
    is_destination_down: bool,
    /// While it yields: the last tick at which the queue had a consumer.
    yielded_at: Option<u64>,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    place: &Place,
    from: &Consuming,
) -> Result<Box<dyn Source>, Failure> {
    let client = cx.client(place).await?;
    // The binding creates the exchange of presence events.
    if let Some((exchange, _)) = from.binding.as_ref().filter(|it| it.0 != presence::EXCHANGE) {
        change(&client, TopologyChange::LookUpExchange { name: exchange.as_str().into() }).await?;
    }
    let stream = ensure_queue(cx, &client, &place.vhost, &from.queue).await?;
    if from.binding.is_some() && !cx.is_test {
        check_buffer(cx, &client, &from.queue).await?;
    }
    let mut source = LocalSource::new(cx, cx.user(place)?, client, &place.vhost, from).await?;
    let definition = &cx.definition;
    match (stream, &definition.output) {
        (Some(_), _) if cx.is_test => Ok(Box::new(source)),
        (Some(stream), _) => StreamSource::open(source, stream).await,
        (None, Output::Lambda(function, how))
            if definition.input.can_lease(definition.leaves_unselected) =>
        {
            LeasedSource::open(source, &function.region, how.batch_size).await
        }
        _ if Frontier::is_kept(definition) && !cx.is_test => {
            source.frontier = Some(Frontier::load(cx, &source.client, &from.queue.name).await?);
            Ok(Box::new(source))
        }
        _ => Ok(Box::new(source)),
    }
}

/// Warns if the bridge's own queue was created with other arguments, which cannot be changed.
async fn check_buffer(cx: &Context, client: &Client, queue: &Queue) -> Result<(), CommandError> {
    let declared = client.describe_queue(&queue.name).await?.arguments;
    let differs = |(name, value): &&(String, Value)| {
        name != BRIDGE_BUFFER && declared.get(name).map(text_of) != Some(text_of(value))
    };
    if let Some((name, _)) = queue.arguments.0.iter().find(differs) {
        let text = format!(
            "src-queue-args: {name} has no effect, because queue '{}' exists with another value; \
             drain and delete the bridge, and create it again",
            queue.name
        );
        cx.meter.note_error(Failure::refused(text), false, Duration::ZERO);
    }
    Ok(())
}

/// Deletes or unbinds the bridge's own queue, if it has one.
pub(crate) async fn retire(
    cx: &Context,
    place: &Place,
    from: &Consuming,
    deletes: bool,
) -> Result<(), Failure> {
    let Some(binding) = binding(from) else { return Ok(()) };
    let name = from.queue.name.as_str().into();
    let delete = TopologyChange::DeleteQueue { name, if_unused: true, if_empty: false };
    let client = cx.client(place).await?;
    Ok(change(&client, if deletes { delete } else { TopologyChange::Unbind(binding) }).await?)
}

/// Unbinds the bridge's own queue, and deletes it only if it is empty.
pub(crate) async fn release(cx: &Context, place: &Place, from: &Consuming) -> Result<(), Failure> {
    let Some(binding) = binding(from) else { return Ok(()) };
    let name = from.queue.name.as_str().into();
    let delete = TopologyChange::DeleteQueue { name, if_unused: true, if_empty: true };
    let client = cx.client(place).await?;
    for step in [TopologyChange::Unbind(binding), delete] {
        match change(&client, step).await {
            Ok(()) | Err(CommandError::NotFound(_) | CommandError::Precondition(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The message that the bridge gets next. It stays in its queue.
pub(crate) async fn peek(shared: &Shared, client: &Client, from: &Consuming) -> Option<Message> {
    let (queue, encodings, now_ms) =
        (&from.queue.name, shared.broker.encodings(), shared.env.now_ms());
    if declares_stream(&client.describe_queue(queue).await.ok()?.arguments) {
        return stream::peek(client, from, encodings, now_ms).await;
    }
    let look = Receive { max: 1, wait: Duration::ZERO, mode: AttachMode::Browse, lease: None };
    Some(convert(client.receive(queue, look).await.ok()?.first()?.delivery(), encodings, now_ms))
}

fn binding(from: &Consuming) -> Option<BindingDef> {
    from.binding.as_ref().map(|(exchange, key)| BindingDef {
        source: exchange.as_str().into(),
        destination: Destination::Queue(from.queue.name.as_str().into()),
        routing_key: key.as_str().into(),
        arguments: Table::default(),
    })
}

/// The message as a consumer would see it.
pub(super) fn convert(delivery: &Delivery, encodings: Encodings, now_ms: u64) -> Message {
    let (batch, record) = (&*delivery.batch, &delivery.batch.records[delivery.record as usize]);
    let slice = |span: Span| batch.chunk.slice(span.start as usize..span.end() as usize);
    let annotations = delivery.annotations.as_deref();
    let mut head = slice(record.head);
    if batch.encoding == EncodingId::AMQP_0_9_1
        && let Some(with_deaths) = deaths::annotated(&head, annotations, 0)
    {
        head = with_deaths.into();
    }
    let mut properties =
        encodings.get(batch.encoding).map(|each| each.properties(&head)).unwrap_or_default();
    properties.durable = record.flags.has(RecordFlags::DURABLE);
    if let Some(annotations) = annotations {
        properties.spend(annotations);
    }
    let exchange = annotations.and_then(|moved| moved.exchange.as_deref());
    let routing_key = annotations.and_then(|moved| moved.routing_key.as_deref());
    Message {
        exchange: exchange.unwrap_or(batch.exchange(record)).to_owned(),
        routing_key: routing_key.unwrap_or(batch.routing_key(record)).to_owned(),
        properties,
        head: Some((batch.encoding, head)),
        keeps_head: annotations.is_none() && !record.flags.has(RecordFlags::MORE_KEYS),
        omits_mode: record.flags.has(RecordFlags::CONFIRMED).then_some(true),
        body: slice(record.body),
        retain: record.flags.has(RecordFlags::RETAIN),
        redelivered: delivery.redelivered,
        waited_ms: (delivery.appended_at)
            .map_or(delivery.waited_ms, |at| now_ms.saturating_sub(at.as_millis())),
        ..Message::default()
    }
}

impl LocalSource {
    async fn new(
        cx: &Arc<Context>,
        user: Arc<dyn User>,
        client: Client,
        vhost: &str,
        from: &Consuming,
    ) -> Result<LocalSource, Failure> {
        let forwarder = match cx.shared.endpoint.get() {
            Some(endpoint) => Some(endpoint.forwarder().await.map_err(Failure::temporary)?),
            None => None,
        };
        Ok(LocalSource {
            expects_notifications: forwarder.is_some(),
            must_yield: false,
            forwarder,
            cx: Arc::clone(cx),
            user,
            vhost: vhost.to_owned(),
            from: from.clone(),
            client,
            consumer: None,
            last_tag: 0,
            unsettled: BTreeMap::new(),
            settling: VecDeque::new(),
            ticks: 0,
            queue_ttl_ms: None,
            frontier: None,
            is_destination_down: false,
            yielded_at: None,
        })
    }

    /// Starts the clock with what the queue has left of the message's time to live.
    fn start_expiry(&self, message: &mut Message, delivery: &Delivery, arrived_at: Instant) {
        let record = &delivery.batch.records[delivery.record as usize];
        let is_spent = record.flags.has(RecordFlags::TTL_SPENT)
            || delivery.annotations.as_ref().is_some_and(|moved| moved.expiry_spent());
        if is_spent {
            message.clear_expiry();
        }
        let [own_ms, queue_ms] = [record.ttl_ms.get().filter(|_| !is_spent), self.queue_ttl_ms]
            .map(|ttl| ttl.map(|ms| ms.saturating_sub(delivery.waited_ms)));
        message.expiry = Expiry::new(arrived_at, own_ms, queue_ms);
    }

    fn settle(&mut self, receipts: &[Receipt], outcome: Outcome) -> Answer {
        let held = receipts.iter().filter_map(|each| self.unsettled.remove(&each.tag));
        self.client.settle(held.map(|held| Settlement { outcome, ..held }))
    }

    /// Settles messages. Their ids are confirmed with the answer.
    fn settle_and_confirm(&mut self, receipts: &[Receipt], outcome: Outcome) {
        let answer = self.settle(receipts, outcome);
        self.settling.push_back((answer, receipts.iter().filter_map(|each| each.id).collect()));
    }

    fn take(&mut self, delivered: &Delivered) -> Message {
        let message = self.message(delivered.delivery(), delivered.arrived_at());
        self.unsettled.insert(message.receipt.tag, delivered.settled(Outcome::Accept));
        message
    }

    /// The one message of `delivery`, with a new tag.
    fn message(&mut self, delivery: &Delivery, arrived_at: Instant) -> Message {
        let mut message =
            convert(delivery, self.cx.shared.broker.encodings(), self.cx.env().now_ms());
        message.origin = crate::migration::address::origin(&self.cx, delivery);
        if let Some(forwarder) = &self.forwarder {
            let removes =
                |name: &str| matches_any(&self.cx.definition.changes.removed_headers, name);
            match forwarder.annotations(&self.vhost, &self.from.queue.name, delivery, &removes) {
                Ok(annotations) => message.annotations = annotations,
                Err(reason) => message.rejection = Some(reason),
            }
        }
        let (queue, sequence) = (delivery.queue.0.to_be_bytes(), delivery.first.to_be_bytes());
        let id = match delivery.salt {
            // An old release stored it, and the destination may already know it by this id.
            IdSalt::NONE => hash(&[
                self.cx.vhost_mark.as_bytes(),
                &queue,
                &sequence,
                &crc32c::crc32c(&message.body).to_be_bytes(),
                &[],
            ]),
            salt => hash(&[&salt.0.to_be_bytes(), &queue, &sequence]),
        };
        self.last_tag += 1;
        message.receipt = Receipt { tag: self.last_tag, id: Some(id) };
        // Messages of a stream do not expire, and none is redriven to a stream.
        if delivery.appended_at.is_none() {
            if *self.vhost == *self.cx.vhost {
                redriven::restore(&self.cx, &self.from.queue.name, delivery, &mut message);
            }
            self.start_expiry(&mut message, delivery, arrived_at);
        }
        message
    }

    /// Waits for one event, which may leave nothing for the pump. Cancel safe.
    async fn step(&mut self, room: usize) -> Result<Option<Received>, Failure> {
        if let Some(frontier) = &mut self.frontier {
            let released = frontier.release(room, self.is_destination_down);
            if !released.is_empty() {
                return Ok(Some(Received::Messages(released)));
            }
        }
        let takes = room > 0 && !self.frontier.as_ref().is_some_and(Frontier::has_waiting);
        let (settling, consumer, frontier) = (
            self.settling.front_mut(),
            self.consumer.as_mut().filter(|_| takes),
            self.frontier.as_mut(),
        );
        tokio::select! {
            biased;
            Some(answer) = async { Some((&mut settling?.0).await) } => {
                let ids = self.settling.pop_front().map(|(_, ids)| ids);
                answer?;
                Ok(Some(Received::Confirmed(ids.unwrap_or_default())))
            }
            Some(moved) = async { Some(frontier?.moved().await) } => {
                moved?;
                Ok(None)
            }
            Some(delivered) = async { Some(consumer?.next_up_to(room).await) } => {
                if matches!(delivered, Err(ConsumerEnd::Reclaimed)) && self.yields() {
                    self.set_consumer(None);
                    return Ok(None);
                }
                let delivered = delivered.map_err(|end| Failure::temporary(end.to_string()))?;
                let messages: Vec<_> = delivered.iter().map(|each| self.take(each)).collect();
                self.expects_notifications = messages.iter().any(|one| one.annotations.is_some());
                self.must_yield = self.expects_notifications;
                let Some(frontier) = &mut self.frontier else {
                    return Ok(Some(Received::Messages(messages)));
                };
                for (each, message) in delivered.iter().zip(messages) {
                    frontier.push(each.delivery(), message);
                }
                Ok(None)
            }
            else => pending().await,
        }
    }

    /// Whether it sends a queue back to an old broker. Competing with an application here would
    /// reorder the queue, and lock out an exclusive consumer.
    fn yields(&self) -> bool {
        let definition = &self.cx.definition;
        definition.migration.as_ref().is_some_and(|it| it.is_rollback)
            && self.from.binding.is_none()
            && matches!(definition.output, Output::Amqp091(..) | Output::OpenWire(..))
    }

    /// `None` if it yields.
    fn set_consumer(&mut self, consumer: Option<Consumer>) {
        self.cx.meter.lock().is_yielding = consumer.is_none();
        self.yielded_at = consumer.is_none().then_some(self.ticks);
        self.consumer = consumer;
    }

    async fn consume(&mut self) -> Result<(), Failure> {
        let (definition, encodings) = (&self.cx.definition, self.cx.shared.broker.encodings());
        let selector = definition.selector.clone().filter(|_| definition.leaves_unselected);
        let (mut arguments, yields) = (self.from.arguments.clone(), self.yields());
        if yields {
            arguments.0.push((YIELDING_CONSUMER.to_owned(), Value::Bool(true)));
        }
        let how = Consume {
            credit: definition.prefetch.into(),
            // Replaces the queue's consumer timeout: waiting is not a failed delivery.
            lease: Some(Duration::MAX),
            filter: selector
                .map(|selector| SharedFilter(Arc::new(Selected { selector, encodings }))),
            tag: self.from.tag.as_str().into(),
            arguments,
            ..Consume::default()
        };
        let consumer = match self.client.consume(&self.from.queue.name, how).await {
            Err(CommandError::Precondition(_)) if yields => None,
            attached => Some(attached?),
        };
        self.set_consumer(consumer);
        Ok(())
    }

    /// The upkeep of each second.
    async fn review(&mut self) -> Result<QueueDescription, Failure> {
        // The broker checks a consumer only when it attaches, and a bridge stays for ever.
        let name = &self.from.queue.name;
        check_access(&*self.user, &self.vhost, &[(Action::Read, Resource::Queue(name))]).await?;
        if let Some(binding) =
            binding(&self.from).filter(|_| self.ticks.is_multiple_of(REBIND_TICKS))
        {
            change(&self.client, TopologyChange::Bind(binding)).await?;
        }
        self.ticks += 1;
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.refresh().await.map_err(Failure::temporary)?;
        }
        let queue = self.client.describe_queue(name).await?;
        self.queue_ttl_ms = queue.options.message_ttl_ms;
        match self.yielded_at {
            Some(_) if queue.consumers > 0 => self.yielded_at = Some(self.ticks),
            Some(at) if self.ticks - at >= YIELD_TICKS => self.consume().await?,
            _ => {}
        }
        Ok(queue)
    }
}

fn give_back(unsettled: &mut BTreeMap<u64, Settlement>) -> impl Iterator<Item = Settlement> {
    std::mem::take(unsettled).into_values().map(|held| Settlement { outcome: GIVE_BACK, ..held })
}

/// If the worker is aborted, the end of its session would count as a failed delivery.
impl Drop for LocalSource {
    fn drop(&mut self) {
        self.consumer = None;
        if !self.unsettled.is_empty() {
            drop(self.client.settle(give_back(&mut self.unsettled)));
        }
    }
}

impl Source for LocalSource {
    fn start(&mut self) -> Work<'_> {
        Box::pin(self.consume())
    }

    fn set_window(&mut self, window: Window) {
        self.is_destination_down = window == Window::Reduced(0);
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            if std::mem::take(&mut self.must_yield) {
                tokio::task::yield_now().await;
            }
            let room = if self.expects_notifications { room.min(NOTIFICATIONS_MAX) } else { room };
            loop {
                if let Some(received) = self.step(room).await? {
                    return Ok(received);
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.settle_and_confirm(receipts, Outcome::Accept);
    }

    fn return_expired(&mut self, receipts: &[Receipt]) -> bool {
        self.settle_and_confirm(receipts, GIVE_BACK);
        true
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        Box::pin(async { Ok(Some(self.review().await?.ready)) })
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        Box::pin(async move {
            let unread = match self.consumer.take() {
                Some(consumer) => consumer.cancel().await.unwrap_or_default(),
                None => Vec::new(),
            };
            let held = give_back(&mut self.unsettled);
            let answer =
                self.client.settle(held.chain(unread.iter().map(|each| each.settled(GIVE_BACK))));
            answer.await?;
            if let Some(frontier) = self.frontier.take() {
                frontier.close().await?;
            }
            Ok(())
        })
    }
}
