//! Moves each message of a RabbitMQ 4 queue in the protocol that it was published in.
//!
//! RabbitMQ does not report that protocol. So each round takes some messages over AMQP 1.0, keeps those
//! that only this protocol can express, returns the others, and takes them again over AMQP 0-9-1. What
//! is stored is always the delivery that is acknowledged, so a wrong match cannot lose a message.

mod take;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp10::codec::ACCEPTED;
use isthmus_model::{Note, Value};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use self::take::Seen;
use super::readers::Link;
use super::{DEFAULT_DELIVERY_LIMIT, NAME_THE_PROTOCOL, deliveries};
use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::migration::{Published, Reading};
use crate::definition::{Consuming, Order, Uri};
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Id, Message, Receipt, Unread};

/// The largest round, in messages and in bytes. Rounds start with one message, and double.
const ROUND_MAX: usize = 512;
const ROUND_BYTES: usize = 16 << 20;

/// With a lower limit, two lost connections could use up a message's deliveries.
pub(crate) const DELIVERY_LIMIT_MIN: u64 = 5;

/// How often the backlog is counted while nothing moves.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// Time for a queue to take back the messages of a closed channel, which it does not confirm.
const REQUEUE_PAUSE: Duration = Duration::from_millis(200);

/// The key of the note that an earlier connection may have forwarded messages.
const HAS_READ: &[u8] = b"read";

/// Where a message is acknowledged.
#[derive(Clone, Copy)]
enum Delivery {
    Amqp091(u64),
    Amqp10(u32),
}

enum Report {
    Taken(Vec<Message>),
    /// The ids of messages whose acknowledgements the queue has processed, and its backlog.
    Settled(Vec<Id>, u32),
}

/// The task that talks to RabbitMQ.
struct Rounds {
    cx: Arc<Context>,
    uris: Vec<Uri>,
    queue: String,
    link: Link,
    channel: Connection,
    reads_twice: bool,
    delivery_limit: u64,
    has_single_consumer: bool,
    has_read_before: bool,
    size: u16,
    size_max: usize,
    /// Whether the next round first looks for decimals, which RabbitMQ cannot convert to AMQP 1.0.
    expects_decimals: bool,
    /// Whether the channel may hold messages that are not part of the round.
    has_strays: bool,
    /// Whether redeliveries, which look like returned messages, arrived since the last check.
    has_redeliveries: bool,
    next_check: Instant,
    backlog: u32,
    /// With a single active consumer: the next messages of the queue, which were read once.
    turns: VecDeque<Seen>,
    last_tag: u64,
    unsettled: HashMap<u64, Delivery>,
    settled: Vec<Id>,
    /// The AMQP 0-9-1 tags that the next report acknowledges.
    stored: Vec<u64>,
    counted_at: Instant,
    reports: UnboundedSender<Report>,
    /// It is closed to stop the task.
    accepted: UnboundedReceiver<Vec<Receipt>>,
}

struct QueueSource {
    /// Until it is started.
    rounds: Option<Rounds>,
    task: JoinSet<Result<(), Failure>>,
    reports: UnboundedReceiver<Report>,
    accepted: UnboundedSender<Vec<Receipt>>,
    unread: Unread,
    backlog: u32,
    limit: Option<u64>,
}

pub(super) async fn open(
    cx: &Arc<Context>,
    reading: &Reading,
    (uris, from): (&[Uri], &Consuming),
    mut channel: Connection,
    backlog: u32,
) -> Result<Box<dyn Source>, Failure> {
    let (queue, reads_twice) = (from.queue.name.clone(), reading.published == Published::Auto);
    let here = deliveries::describe(cx, &queue).await?;
    let limit = deliveries::limit(cx, Some(&here));
    let delivery_limit = limit.unwrap_or(DEFAULT_DELIVERY_LIMIT);
    if reads_twice && delivery_limit < DELIVERY_LIMIT_MIN {
        return Err(Failure::refused(format!(
            "its delivery limit of {delivery_limit} is too low to read each message in both versions \
             of AMQP; {NAME_THE_PROTOCOL}"
        )));
    }
    let retry_type = here.arguments.get("x-delayed-retry-type").and_then(Value::as_str);
    if reads_twice && super::delays_returns(retry_type) {
        return Err(Failure::refused(super::delayed_returns_problem()));
    }
    if cx.definition.order == Order::Strict && !cx.is_test {
        channel.wait_for_lost_consumers(&queue).await?;
    }
    let (reports, accepted) = (unbounded_channel(), unbounded_channel());
    let rounds = Rounds {
        cx: Arc::clone(cx),
        uris: uris.to_vec(),
        link: Link::open(cx, uris, &queue).await.map_err(|failure| failure.at("AMQP 1.0"))?,
        queue,
        channel,
        reads_twice,
        delivery_limit,
        has_single_consumer: here.options.single_active_consumer,
        has_read_before: false,
        size: 1,
        size_max: ROUND_MAX.min(cx.definition.prefetch.into()),
        expects_decimals: false,
        has_strays: false,
        has_redeliveries: false,
        next_check: Instant::now(),
        backlog,
        turns: VecDeque::new(),
        last_tag: 0,
        unsettled: HashMap::new(),
        settled: Vec::new(),
        stored: Vec::new(),
        counted_at: Instant::now(),
        reports: reports.0,
        accepted: accepted.1,
    };
    Ok(Box::new(QueueSource {
        rounds: Some(rounds),
        task: JoinSet::new(),
        reports: reports.1,
        accepted: accepted.0,
        unread: Unread::default(),
        backlog,
        limit,
    }))
}

type Round = Vec<(Delivery, Message)>;

impl Rounds {
    async fn run(mut self) -> Result<(), Failure> {
        let (client, notes) = crate::stream::open_session(&self.cx).await?;
        self.has_read_before = notes.iter().any(|note| *note.key == *HAS_READ);
        client.note(vec![Note { key: HAS_READ.into(), value: Some([1].into()) }]).await?;
        while !self.accepted.is_closed() {
            let round = self.take().await?;
            let is_complete = !round.is_empty() && self.turns.is_empty() && !self.has_strays;
            self.forward(round).await?;
            if is_complete && self.unsettled.is_empty() {
                self.cx.meter.deliveries.lock().confirm(self.backlog == 0);
            }
        }
        self.close().await
    }

    /// Waits until the round is stored here and acknowledged there, or the task is to stop.
    async fn forward(&mut self, round: Round) -> Result<(), Failure> {
        self.hand_over(round);
        while !self.unsettled.is_empty() && self.step().await? {}
        if self.accepted.is_closed() { Ok(()) } else { self.confirm().await }
    }

    async fn close(mut self) -> Result<(), Failure> {
        self.channel.commit_acknowledgements(&self.stored).await?;
        self.link.drain().await?;
        tokio::try_join!(self.channel.close(), self.link.connection.close()).map(drop)
    }

    /// Waits for either connection or the pump. Returns false if the task is to stop.
    async fn step(&mut self) -> Result<bool, Failure> {
        tokio::select! {
            biased;
            receipts = self.accepted.recv() => match receipts {
                Some(receipts) => self.acknowledge(&receipts),
                None => return Ok(false),
            },
            moved = self.link.connection.exchange(true) => moved?,
            moved = self.channel.wire.exchange(true) => moved?,
            () = sleep_until(self.counted_at + COUNT_INTERVAL) => {
                self.report(Vec::new()).await?;
                self.check_mismatch().await?;
            }
        }
        while self.channel.poll()?.is_some() {}
        self.link.poll().map(|_| true)
    }

    fn acknowledge(&mut self, receipts: &[Receipt]) {
        let mut ids = Vec::new();
        for receipt in receipts {
            match self.unsettled.remove(&receipt.tag) {
                Some(Delivery::Amqp091(tag)) => self.stored.push(tag),
                Some(Delivery::Amqp10(id)) => ids.push(id),
                None => {}
            }
            self.settled.extend(receipt.id);
        }
        self.link.settle(&ids, ACCEPTED);
    }

    async fn report(&mut self, settled: Vec<Id>) -> Result<(), Failure> {
        self.channel.commit_acknowledgements(&std::mem::take(&mut self.stored)).await?;
        let (backlog, _) = self.channel.look_up_queue(&self.queue).await?;
        self.backlog = backlog;
        self.reports.send(Report::Settled(settled, backlog)).ok();
        self.counted_at = Instant::now();
        Ok(())
    }

    /// Updates the warning that the two reads may get different messages.
    async fn check_mismatch(&mut self) -> Result<(), Failure> {
        // A quorum queue counts the round's cancelled consumer until its messages are acknowledged.
        if self.reads_twice && self.unsettled.is_empty() && Instant::now() >= self.next_check {
            let (_, consumers) = self.channel.look_up_queue(&self.queue).await?;
            let has_competitors = consumers > u32::from(self.link.is_attached);
            self.cx.meter.lock().may_mismatch =
                std::mem::take(&mut self.has_redeliveries) || has_competitors;
            self.next_check = Instant::now() + COUNT_INTERVAL;
        }
        Ok(())
    }

    /// Ends a round.
    async fn confirm(&mut self) -> Result<(), Failure> {
        self.link.drain().await?;
        let settled = std::mem::take(&mut self.settled);
        self.report(settled).await?;
        if std::mem::take(&mut self.has_strays) {
            // `basic.nack` may send them to the end of the queue.
            self.channel.close_channel("").await?;
            self.channel.open_channel().await?;
            sleep(REQUEUE_PAUSE).await;
        }
        Ok(())
    }

    fn hand_over(&mut self, round: Round) {
        let Some(largest) = round.iter().map(|(_, it)| it.bytes().max(1)).max() else { return };
        let doubled = (2 * round.len()).max(self.size.into());
        self.size = doubled.min(ROUND_BYTES / largest).min(self.size_max).max(1) as u16;
        let mut messages = Vec::new();
        for (delivery, mut message) in round {
            self.last_tag += 1;
            self.unsettled.insert(self.last_tag, delivery);
            message.receipt.tag = self.last_tag;
            messages.push(message);
        }
        self.reports.send(Report::Taken(messages)).ok();
    }
}

async fn result(task: &mut JoinSet<Result<(), Failure>>) -> Result<(), Failure> {
    let ended = task.join_next().await.and_then(Result::ok);
    ended.unwrap_or_else(|| Err(Failure::temporary("the source has stopped")))
}

impl Source for QueueSource {
    fn start(&mut self) -> Work<'_> {
        if let Some(rounds) = self.rounds.take() {
            let cost = 1 + u64::from(rounds.reads_twice);
            rounds.cx.meter.deliveries.lock().begin(self.limit, cost, self.backlog);
            isthmus_tasks::reported("bridge-source", rounds.run()).spawn_in(&mut self.task);
        }
        Box::pin(std::future::ready(Ok(())))
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                if let Some(messages) = self.unread.take(room) {
                    return Ok(Received::Messages(messages));
                }
                match self.reports.recv().await {
                    Some(Report::Taken(messages)) => {
                        self.backlog = self.backlog.saturating_sub(messages.len() as u32);
                        messages.into_iter().for_each(|message| self.unread.push(message));
                    }
                    Some(Report::Settled(ids, backlog)) => {
                        self.backlog = backlog;
                        return Ok(Received::Confirmed(ids));
                    }
                    None => result(&mut self.task).await?,
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.accepted.send(receipts.to_vec()).ok();
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        Box::pin(std::future::ready(Ok(Some(u64::from(self.backlog) + self.unread.len() as u64))))
    }

    fn close(self: Box<Self>) -> Work<'static> {
        let QueueSource { rounds, mut task, .. } = *self;
        Box::pin(async move {
            match rounds {
                Some(rounds) => rounds.close().await,
                None => result(&mut task).await,
            }
        })
    }
}
