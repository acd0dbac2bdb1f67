//! Consumes a queue of another broker.
//!
//! AMQP does not confirm acknowledgements. But a channel works in order, so the reply to a later
//! look-up of the queue says that the server has processed them. It also tells the backlog.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::client::method::Argument::{Bits, Fields, Name};
use isthmus_amqp091::client::method::{self, CHANNEL, TICKET};
use isthmus_amqp091::client::{Delivery, Incoming, queue_counts};
use isthmus_amqp091::codec::deliver;
use isthmus_amqp091::codec::head::Head;
use isthmus_amqp091::convert::to_neutral;
use isthmus_model::{EncodingId, Table};
use tokio::time::{Instant, sleep_until};

use super::calls::Calls;
use super::connection::Connection;
use super::consumer::Consumer;
use super::queues::QueueKind;
use crate::context::Context;
use crate::definition::{Consuming, Order, Uri, stream_argument};
use crate::end::{Failure, Received, Source, Window, Work};
use crate::message::{Id, Message, Receipt, Unread};
use crate::rabbitmq::audience::Audience;
use crate::rabbitmq::{self, deliveries};
use crate::stream::{self, OFFSET, Position};

/// The bridge's own binding is made again after this many seconds, in case somebody removed it.
const REBIND_TICKS: u64 = 60;

/// So many acknowledgements are confirmed at once, without waiting for the next second.
const UNCONFIRMED_MAX: usize = 2_000;

/// How long a stopping move with a backlog waits for its window to fill. A quorum queue takes back
/// the deliveries that are under way when a consumer is cancelled, and counts them.
const FILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Bits of `queue.bind` and of `queue.delete`.
const NO_WAIT: u8 = 1;
const IF_UNUSED: u8 = 1;
const IF_EMPTY: u8 = 2;

struct AmqpSource {
    connection: Connection,
    from: Consuming,
    cx: Arc<Context>,
    kind: QueueKind,
    window: Window,
    is_started: bool,
    /// Whether it is about to be closed. Acknowledgements then wait for the end.
    is_stopping: bool,
    /// When its consumer is then cancelled at the latest.
    cancel_at: Instant,
    /// Whether it relies on all local consumers using AMQP 0-9-1.
    reads_once: bool,
    consumer: Consumer,
    position: Option<Position>,
    unread: Unread,
    last_tag: u64,
    backlog: u32,
    /// Tags to acknowledge once the consumer fits the window. Otherwise a quorum queue would deliver
    /// to a consumer that is about to be cancelled, and requeue that message behind later ones.
    accepted: Vec<u64>,
    /// Acknowledged since the last look-up.
    acknowledged: Vec<Id>,
    /// Acknowledged before the look-up that is under way.
    confirming: Option<Vec<Id>>,
    ticks: u64,
    /// Whether it moves a queue, and so must stay below that queue's delivery limit.
    counts_deliveries: bool,
    delivery_limit: Option<u64>,
    /// The tags of its unacknowledged redeliveries.
    returned: BTreeSet<u64>,
    /// Whether a message was acknowledged since the last look-up.
    has_progressed: bool,
    /// Whether the look-up that is under way confirms progress, with no redelivery left.
    confirms_progress: bool,
}

/// Bridges of several clusters may have one name, so their own queues get the cluster's mark.
fn marked(cx: &Context, from: &Consuming) -> Consuming {
    let mut from = from.clone();
    if from.binding.is_some() {
        from.queue.name = format!("{}.{}", from.queue.name, cx.vhost_mark);
    }
    from
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    from: &Consuming,
) -> Result<Box<dyn Source>, Failure> {
    let (mut connection, from) = (Connection::open(cx, uris).await?, marked(cx, from));
    let mut backlog = connection.ensure_queue(&from.queue, cx.is_test).await?;
    let reading = rabbitmq::reading(cx).filter(|it| it.needs_more_than(&connection));
    if let Some(reading) = reading
        && !reading.may_read_once(cx, &from).await
    {
        return Box::pin(rabbitmq::open(cx, reading, (uris, &from), connection, backlog)).await;
    }
    let reads_once = reading.is_some();
    if let Some((exchange, key)) = from.binding.as_ref().filter(|_| !cx.is_test) {
        connection.bind_queue(&from.queue.name, exchange, key).await?;
    }
    let kind =
        if cx.is_test { QueueKind::default() } else { connection.kind_of(&from.queue).await? };
    let is_stream = kind.is_stream || stream_argument(&from.arguments).is_some();
    // An auto-delete queue would be deleted with its messages when the other consumer leaves.
    let may_wait = !is_stream && !kind.may_auto_delete && !cx.is_test;
    if cx.definition.order == Order::Strict && may_wait {
        // After a power failure, the previous consumer still holds the oldest messages.
        backlog = connection.wait_for_lost_consumers(&from.queue.name).await?;
    }
    let mut position = None;
    if !cx.is_test && (kind.may_be_stream || stream_argument(&from.arguments).is_some()) {
        position = Some(Position::load(cx, &from.queue.name, &from.arguments).await?);
    }
    let counts_deliveries = cx.definition.migration.is_some() && !is_stream;
    let mut delivery_limit = None;
    if counts_deliveries {
        let here = deliveries::describe(cx, &from.queue.name).await.ok();
        delivery_limit = deliveries::limit(cx, here.as_ref());
    }
    Ok(Box::new(AmqpSource {
        connection,
        from,
        cx: Arc::clone(cx),
        kind,
        window: Window::Full,
        is_started: false,
        is_stopping: false,
        cancel_at: Instant::now(),
        reads_once,
        consumer: Consumer::default(),
        position,
        unread: Unread::default(),
        last_tag: 0,
        backlog,
        accepted: Vec::new(),
        acknowledged: Vec::new(),
        confirming: None,
        ticks: 0,
        counts_deliveries,
        delivery_limit,
        returned: BTreeSet::new(),
        has_progressed: false,
        confirms_progress: false,
    }))
}

/// Deletes or unbinds the bridge's own queue, if it has one. The trash cannot keep another broker's
/// messages, so a queue with a backlog is only unbound, and a restored bridge continues with it.
pub(crate) async fn retire(
    cx: &Context,
    uris: &[Uri],
    from: &Consuming,
    deletes: bool,
) -> Result<(), Failure> {
    let Consuming { queue, binding: Some((exchange, key)), .. } = marked(cx, from) else {
        return Ok(());
    };
    let (mut connection, none) = (Connection::open(cx, uris).await?, Table::default());
    if deletes {
        // A move has checked its backlog before it is deleted.
        let bits = if cx.definition.migration.is_some() { IF_UNUSED } else { IF_UNUSED | IF_EMPTY };
        let Err(failure) = connection.delete_queue(&queue.name, bits).await else {
            return connection.close().await;
        };
        // The refusal has closed the channel.
        connection = Connection::open(cx, uris).await?;
        let (messages, consumers) = connection.look_up_queue(&queue.name).await?;
        if consumers > 0 {
            return Err(failure);
        }
        tracing::warn!(
            queue = %queue.name,
            messages,
            reason = %failure.text,
            "the bridge's queue stays at its source, with its messages; create the bridge again to \
             forward them, or delete the queue there"
        );
    }
    let unbind = [TICKET, Name(&queue.name), Name(&exchange), Name(&key), Fields(&none)];
    connection.call(method::UNBIND, &unbind).await?;
    connection.close().await
}

/// The message of a delivery.
pub(crate) fn message(cx: &Context, delivery: Delivery) -> Message {
    let Delivery { tag, redelivered, exchange, routing_key, head, body, .. } = delivery;
    let mut message = Message {
        exchange: String::from_utf8_lossy(&exchange).into_owned(),
        routing_key: String::from_utf8_lossy(&routing_key).into_owned(),
        properties: to_neutral(&head),
        rejection: Head::read(&head).err().map(|error| format!("it has a {error}")),
        head: Some((EncodingId::AMQP_0_9_1, head)),
        keeps_head: cx.definition.migration.is_some(),
        body,
        redelivered,
        ..Message::default()
    };
    message.keeps_head &= message.rejection.is_none();
    message.receipt = Receipt { tag, id: message.publishers_id() };
    if cx.definition.migration.is_some() {
        rabbitmq::forms::unwrap(&mut message, cx.env().now_ms());
    }
    message.check_size(cx.shared.message_bytes_max);
    message.start_expiry();
    message
}

impl AmqpSource {
    fn deliver(&mut self, delivery: Delivery) -> Result<(), Failure> {
        let tag = Some(delivery.tag).filter(|tag| *tag > self.last_tag);
        self.last_tag =
            tag.ok_or_else(|| Failure::temporary("the server reused a delivery tag"))?;
        if self.counts_deliveries {
            let headers = delivery.redelivered.then(|| to_neutral(&delivery.head).headers);
            let returns = deliveries::returns(|name| headers.as_ref()?.get(name)?.as_i64());
            self.cx.meter.deliveries.lock().receive(returns);
            if returns.is_returned {
                self.returned.insert(self.last_tag);
                self.confirms_progress = false;
            }
        }
        let mut message = message(&self.cx, delivery);
        if let Some(position) = &mut self.position {
            position.deliver(&mut message);
        }
        self.consumer.unacknowledged += 1;
        self.unread.push(message);
        Ok(())
    }

    fn adjust_consumer(&mut self) -> bool {
        let (prefetch, position) = (self.cx.definition.prefetch, self.position.as_mut());
        !self.is_stopping
            && self.consumer.adjust(
                &mut self.connection,
                &self.from,
                self.window,
                prefetch,
                position,
            )
    }

    /// Creates the first consumer, and waits for the server's reply.
    async fn consume(&mut self) -> Result<(), Failure> {
        (self.consumer, self.is_started) = (Consumer::new(self.kind.may_auto_delete), true);
        if self.counts_deliveries {
            self.cx.meter.deliveries.lock().begin(self.delivery_limit, 1, self.backlog);
        }
        if self.adjust_consumer() {
            // The reply to any look-up is discarded meanwhile.
            self.confirming = None;
            self.connection.expect(method::reply_to(method::CONSUME)).await?;
        }
        Ok(())
    }

    fn acknowledge(&mut self) {
        for tag in self.accepted.drain(..) {
            self.returned.remove(&tag);
            self.has_progressed = true;
            deliver::ack(&mut self.connection.wire.output, CHANNEL, tag, false);
        }
    }

    fn explain(&self, failure: Failure) -> Failure {
        if self.cx.definition.migration.is_none() || self.connection.rabbitmq() < Some(4) {
            return failure;
        }
        self.cx.meter.deliveries.lock().has_failed_to_convert |= rabbitmq::is_crash(&failure);
        rabbitmq::explain_crash(failure)
    }

    fn has_outstanding_deliveries(&self) -> bool {
        self.consumer.is_active() || self.consumer.is_cancelling || self.consumer.unacknowledged > 0
    }

    fn ask_for_confirmation(&mut self) {
        if self.is_stopping {
            return;
        }
        self.acknowledge();
        if self.confirming.is_none() {
            self.confirming = Some(std::mem::take(&mut self.acknowledged));
            self.confirms_progress =
                std::mem::take(&mut self.has_progressed) && self.returned.is_empty();
            self.connection.ask_for_backlog(&self.from.queue.name);
        }
    }
}

impl Source for AmqpSource {
    fn start(&mut self) -> Work<'_> {
        Box::pin(async {
            match self.consume().await {
                // It is not a stream.
                Err(refusal)
                    if refusal.text.contains(OFFSET)
                        && stream_argument(&self.from.arguments).is_none() =>
                {
                    self.position = None;
                    stream::forget(&self.cx).await?;
                    self.connection.open_channel().await?;
                    self.consume().await
                }
                result => result,
            }
        })
    }

    fn set_window(&mut self, window: Window) {
        self.window = window;
        if self.is_started {
            self.adjust_consumer();
        }
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            if !self.is_stopping {
                self.acknowledge();
            }
            loop {
                match self.connection.poll().map_err(|it| self.explain(it))? {
                    Some(Incoming::Delivery(delivery)) => self.deliver(delivery)?,
                    Some(Incoming::Method(method::DECLARE_OK, arguments)) => {
                        self.backlog = queue_counts(&arguments)?.0;
                        if std::mem::take(&mut self.confirms_progress) {
                            let is_empty = self.backlog == 0 && self.consumer.unacknowledged == 0;
                            self.cx.meter.deliveries.lock().confirm(is_empty);
                        }
                        return Ok(Received::Confirmed(self.confirming.take().unwrap_or_default()));
                    }
                    Some(Incoming::Method(method::CANCEL, _)) => {
                        return Err(Failure::temporary(
                            "the server cancelled the consumer; its queue was deleted or has moved",
                        ));
                    }
                    Some(Incoming::Method(method::CANCEL_OK, _)) => {
                        self.consumer.is_cancelling = false;
                        self.adjust_consumer();
                    }
                    Some(_) => {}
                    None if self.is_stopping && !self.has_outstanding_deliveries() => {
                        return Ok(Received::Confirmed(Vec::new()));
                    }
                    None => match self.unread.take(Position::room(self.position.as_ref(), room)) {
                        Some(messages) => return Ok(Received::Messages(messages)),
                        None => tokio::select! {
                            ids = Position::confirmed(self.position.as_mut()) => {
                                return Ok(Received::Confirmed(ids?));
                            }
                            () = sleep_until(self.cancel_at), if self.is_stopping && self.consumer.is_active() => {
                                self.consumer.cancel(&mut self.connection);
                            }
                            moved = self.connection.wire.exchange(self.unread.has_room()) => moved?,
                        },
                    },
                }
            }
        })
    }

    fn stop_intake(&mut self) -> bool {
        if !std::mem::replace(&mut self.is_stopping, true) {
            self.cancel_at = Instant::now() + FILL_TIMEOUT;
        }
        let window = usize::from(self.window.size(self.cx.definition.prefetch));
        if self.backlog == 0 || self.consumer.unacknowledged + self.accepted.len() >= window {
            self.consumer.cancel(&mut self.connection);
        }
        // A stream counts no deliveries.
        self.counts_deliveries && self.has_outstanding_deliveries()
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.accepted.extend(receipts.iter().map(|receipt| receipt.tag));
        self.consumer.unacknowledged -= receipts.len();
        self.acknowledged.extend(Position::accept(self.position.as_mut(), receipts));
        if self.acknowledged.len() >= UNCONFIRMED_MAX {
            self.ask_for_confirmation();
        }
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        self.ticks += 1;
        if let Some((exchange, key)) =
            self.from.binding.as_ref().filter(|_| self.ticks.is_multiple_of(REBIND_TICKS))
        {
            let (queue, none) = (&self.from.queue.name, Table::default());
            self.connection.send(
                method::BIND,
                &[TICKET, Name(queue), Name(exchange), Name(key), Bits(NO_WAIT), Fields(&none)],
            );
        }
        self.ask_for_confirmation();
        // A stream counts all that it keeps, whether the bridge has read it or not.
        let is_stream = self.kind.is_stream
            || stream_argument(&self.from.arguments).is_some()
            || self.position.as_ref().is_some_and(Position::has_offset);
        let backlog = u64::from(self.backlog) + self.unread.len() as u64;
        Box::pin(async move {
            if self.reads_once && Audience::of(&self.cx).await == Audience::Other {
                return Err(Failure::temporary(
                    "a consumer here does not use AMQP 0-9-1; reconnecting to read both versions of AMQP",
                ));
            }
            Ok((!is_stream).then_some(backlog))
        })
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        Box::pin(async move {
            Position::close(self.position.take()).await?;
            // A quorum queue answers it only after it has applied the earlier acknowledgements.
            if self.connection.rabbitmq().is_some() && self.connection.is_open() {
                self.consumer.cancel(&mut self.connection);
                if self.consumer.is_cancelling {
                    self.connection.expect(method::CANCEL_OK).await?;
                }
            }
            if self.connection.is_open() {
                self.connection.commit_acknowledgements(&self.accepted).await?;
            }
            self.connection.close().await
        })
    }
}
