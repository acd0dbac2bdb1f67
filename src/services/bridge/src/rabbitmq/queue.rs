//! Moves each message of a RabbitMQ 4 queue in the protocol that it was published in.
//!
//! RabbitMQ does not report that protocol. So each round takes some messages over AMQP 1.0, keeps those
//! that only this protocol can express, returns the others, and takes them again over AMQP 0-9-1. What
//! is stored is always the delivery that is acknowledged, so a wrong match cannot lose a message.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp10::codec::{ACCEPTED, Sections};
use isthmus_amqp091::client::method::Argument::{Name, Short};
use isthmus_amqp091::client::method::{self, CHANNEL};
use isthmus_amqp091::codec::deliver;
use isthmus_amqp091::convert::to_neutral;
use isthmus_model::{Note, Properties};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::DEFAULT_DELIVERY_LIMIT;
use super::forms::{self, Origin};
use super::readers::{Link, MODIFIED, fetch};
use crate::amqp091::connection::Connection;
use crate::amqp091::decode::Content;
use crate::context::Context;
use crate::definition::migration::{PROTOCOL, Published, Reading};
use crate::definition::{Consuming, Order, Uri};
use crate::end::{Failure, Received, Source, Work};
use crate::message::{DELIVERY_COUNTS, Id, Message, Receipt, Unread, hash};
use crate::{amqp10, amqp091};

/// The largest round, in messages and in bytes. Rounds start with one message, and double.
const ROUND_MAX: usize = 512;
const ROUND_BYTES: usize = 16 << 20;

/// The largest round of a quorum queue's redeliveries.
const RETURNED_BYTES_MAX: usize = 256 << 20;

/// With a lower limit, two lost connections could use up a message's deliveries.
const DELIVERY_LIMIT_MIN: u64 = 5;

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
    /// Whether the next round skips AMQP 1.0, to which RabbitMQ cannot convert some messages.
    skips_link: bool,
    /// Whether the channel may hold messages that are not part of the round.
    has_strays: bool,
    /// Whether redeliveries did not fit into the round.
    is_partial: bool,
    last_tag: u64,
    unsettled: HashMap<u64, Delivery>,
    settled: Vec<Id>,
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
}

pub(super) async fn open(
    cx: &Arc<Context>,
    reading: &Reading,
    (uris, from): (&[Uri], &Consuming),
    mut channel: Connection,
    backlog: u32,
) -> Result<Box<dyn Source>, Failure> {
    let (queue, reads_twice) = (from.queue.name.clone(), reading.published == Published::Auto);
    let client = cx.shared.broker.client(cx.vhost.clone(), Box::new(isthmus_broker::Unrestricted));
    // The queue here was declared like the old one.
    let options = client.await?.describe_queue(&queue).await?.options;
    let delivery_limit =
        reading.delivery_limit.or(options.delivery_limit).unwrap_or(DEFAULT_DELIVERY_LIMIT);
    if reads_twice && delivery_limit < DELIVERY_LIMIT_MIN {
        return Err(Failure::refused(format!(
            "its delivery limit of {delivery_limit} is too low to read each message in both versions \
             of AMQP; start the move with --option {PROTOCOL}=amqp091 or amqp10, whichever its publishers use"
        )));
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
        has_single_consumer: options.single_active_consumer,
        has_read_before: false,
        size: 1,
        size_max: ROUND_MAX.min(cx.definition.prefetch.into()),
        skips_link: false,
        has_strays: false,
        is_partial: false,
        last_tag: 0,
        unsettled: HashMap::new(),
        settled: Vec::new(),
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
    }))
}

/// How often a quorum queue has taken the message back.
fn returns(properties: &Properties) -> u64 {
    let counts = DELIVERY_COUNTS.iter().filter_map(|name| properties.headers.get(name)?.as_i64());
    counts.max().map_or(0, i64::unsigned_abs)
}

/// Whether an AMQP 1.0 delivery is a quorum queue's redelivery.
fn was_returned(bytes: &[u8]) -> bool {
    let sections = Sections::read(bytes).unwrap_or_default();
    let is_counted = |name: &&str| sections.annotations.get(name).as_i64() > Some(0);
    !sections.header.first_acquirer && DELIVERY_COUNTS.iter().any(is_counted)
}

/// What both forms of a message have in common.
fn fingerprint(routing_key: &str, body: &[u8]) -> Id {
    hash(&[routing_key.as_bytes(), body])
}

type Round = Vec<(Delivery, Message)>;

impl Rounds {
    async fn run(mut self) -> Result<(), Failure> {
        let (client, notes) = crate::stream::open_session(&self.cx).await?;
        self.has_read_before = notes.iter().any(|note| *note.key == *HAS_READ);
        client.note(vec![Note { key: HAS_READ.into(), value: Some([1].into()) }]).await?;
        while !self.accepted.is_closed() {
            let round = match self.skips_link {
                true => self.take_unconvertible().await?,
                false => self.take().await?,
            };
            self.hand_over(round);
            while !self.unsettled.is_empty() && self.step().await? {}
            if !self.accepted.is_closed() {
                self.confirm().await?;
            }
        }
        self.close().await
    }

    async fn close(mut self) -> Result<(), Failure> {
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
            () = sleep_until(self.counted_at + COUNT_INTERVAL) => self.report(Vec::new()).await?,
        }
        while self.channel.poll()?.is_some() {}
        self.link.poll().map(|_| true)
    }

    fn acknowledge(&mut self, receipts: &[Receipt]) {
        let mut ids = Vec::new();
        for receipt in receipts {
            match self.unsettled.remove(&receipt.tag) {
                Some(Delivery::Amqp091(tag)) => {
                    deliver::ack(&mut self.channel.wire.output, CHANNEL, tag, false)
                }
                Some(Delivery::Amqp10(id)) => ids.push(id),
                None => {}
            }
            self.settled.extend(receipt.id);
        }
        self.link.settle(&ids, ACCEPTED);
    }

    async fn report(&mut self, settled: Vec<Id>) -> Result<(), Failure> {
        self.channel.look_up(&self.queue);
        let backlog = self.channel.expect(method::DECLARE_OK).await?;
        self.reports.send(Report::Settled(settled, backlog)).ok();
        self.counted_at = Instant::now();
        Ok(())
    }

    /// Ends a round.
    async fn confirm(&mut self) -> Result<(), Failure> {
        self.link.drain().await?;
        let settled = std::mem::take(&mut self.settled);
        self.report(settled).await?;
        if std::mem::take(&mut self.has_strays) {
            // `basic.nack` may send them to the end of the queue.
            self.channel
                .call(method::CHANNEL_CLOSE, &[Short(200), Name(""), Short(0), Short(0)])
                .await?;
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

    /// Waits for messages on the link.
    async fn receive(&mut self) -> Result<Vec<(u32, Vec<u8>)>, Failure> {
        self.link.grant(&self.cx, self.size).await?;
        while self.link.arrived.is_empty() && self.step().await? {}
        self.link.drain().await?;
        // A quorum queue puts a returned message behind those that were returned before. Unless the
        // round has all of them, the second read would get other messages than the first.
        self.is_partial = false;
        while self.reads_twice && self.may_have_more_returned() {
            let bytes: usize = self.link.arrived.iter().map(|(_, bytes)| bytes.len()).sum();
            let more = self.size.min(ROUND_MAX as u16);
            let Some(size) = self.size.checked_add(more).filter(|_| bytes < RETURNED_BYTES_MAX)
            else {
                tracing::warn!(
                    queue = self.queue,
                    "too many messages await redelivery; some are read over AMQP 0-9-1 only"
                );
                self.is_partial = true;
                break;
            };
            self.size = size;
            self.link.grant(&self.cx, more).await?;
            self.link.drain().await?;
        }
        Ok(std::mem::take(&mut self.link.arrived))
    }

    /// Whether the link has used all its credit, the last of it for a quorum queue's redelivery.
    fn may_have_more_returned(&self) -> bool {
        let last = self.link.arrived.get(usize::from(self.size) - 1);
        last.is_some_and(|(_, bytes)| was_returned(bytes))
    }

    /// The message of a delivery over AMQP 1.0, and whether it is moved in this form.
    fn first_form(&self, bytes: Vec<u8>) -> (Message, bool) {
        let mut message = amqp10::source::message(bytes, &self.queue, true, self.cx.env().now_ms());
        // RabbitMQ flags every dead letter as acquired before.
        message.redelivered &=
            self.has_read_before || message.properties.headers.get(forms::DEATHS).is_none();
        if self.reads_twice && forms::origin(&message) == Origin::Either {
            if !self.is_last_delivery(&message.properties) {
                return (message, false);
            }
            tracing::warn!(
                queue = self.queue,
                "a message at its delivery limit is moved without its table and array headers, if it has any"
            );
            forms::convert_to_amqp091(&mut message);
        }
        message.receipt.id = message.publishers_id();
        message.check_size(self.cx.shared.message_bytes_max);
        message.start_expiry();
        forms::keep_amqp10(&mut message);
        (message, true)
    }

    fn second_form(&self, mut content: Content, redelivered: bool) -> (Delivery, Message) {
        forms::remove_delivery_counts(&mut content.head);
        let message = amqp091::source::message(&self.cx, Content { redelivered, ..content });
        (Delivery::Amqp091(message.receipt.tag), message)
    }

    /// Whether the queue would drop the message if it were returned.
    fn is_last_delivery(&self, properties: &Properties) -> bool {
        returns(properties) == self.delivery_limit
    }

    async fn take(&mut self) -> Result<Round, Failure> {
        let arrived = match self.receive().await {
            Err(failure) if self.reads_twice && failure.text.contains("amqp:internal-error") => {
                self.link = Link::open(&self.cx, &self.uris, &self.queue).await?;
                tracing::warn!(
                    queue = self.queue,
                    "RabbitMQ cannot convert a message to AMQP 1.0; it and its neighbours are read over AMQP 0-9-1 only"
                );
                sleep(REQUEUE_PAUSE).await;
                return self.take_unconvertible().await;
            }
            arrived => arrived?,
        };
        let has_counts = arrived.iter().any(|(_, bytes)| was_returned(bytes));
        let (mut round, mut returned) = (Vec::new(), Vec::new());
        // Places in the round and redelivery flags, by fingerprint. An invalid message has none.
        let mut awaited: HashMap<Option<Id>, VecDeque<(usize, bool)>> = HashMap::new();
        for (at, (id, bytes)) in arrived.into_iter().enumerate() {
            let (message, is_final) = self.first_form(bytes);
            if !is_final {
                let key =
                    message.head.as_ref().map(|_| fingerprint(&message.routing_key, &message.body));
                awaited.entry(key).or_default().push_back((at, message.redelivered));
                returned.push(id);
            }
            round.push(is_final.then_some((Delivery::Amqp10(id), message)));
        }
        if self.has_single_consumer && !returned.is_empty() {
            // The channel gets nothing while the link is attached, so a round cannot use both.
            if has_counts && returned.len() < round.len() {
                // A quorum queue's redeliveries cannot be taken one by one, so these go ahead.
                self.hand_over(round.iter_mut().filter_map(Option::take).collect());
                while !self.unsettled.is_empty() && self.step().await? {}
                self.link.drain().await?;
            }
            self.link.detach().await?;
            if !has_counts && returned.len() < round.len() {
                (self.size, self.size_max) = (1, 1);
                return Ok(Vec::new());
            }
        } else if !returned.is_empty() {
            self.link.settle(&returned, MODIFIED);
            self.link.drain().await?;
        }
        for content in fetch(&mut self.channel, &self.queue, returned.len() as u16).await? {
            let keys = [Some(fingerprint(&content.routing_key, &content.body)), None];
            match keys.iter().find_map(|key| awaited.get_mut(key)?.pop_front()) {
                Some((at, redelivered)) => round[at] = Some(self.second_form(content, redelivered)),
                None if self.is_partial || self.is_last_delivery(&to_neutral(&content.head)) => {
                    round.push(Some(self.second_form(content, true)));
                }
                // It has overtaken the awaited ones, or they have expired or gone to another consumer.
                None => {}
            }
        }
        self.has_strays = round.iter().any(Option::is_none);
        if self.has_strays {
            // Other consumers could take all of a small round, every time.
            self.size = (2 * round.len()).min(self.size_max) as u16;
        }
        Ok(round.into_iter().flatten().collect())
    }

    /// Takes a round over AMQP 0-9-1, up to the last message that needs it.
    async fn take_unconvertible(&mut self) -> Result<Round, Failure> {
        let fetched = fetch(&mut self.channel, &self.queue, self.size).await?;
        let plain = fetched.iter().take_while(|it| !forms::has_encoded_body(&it.head)).count();
        let count = match fetched[..plain].iter().rposition(|it| forms::has_decimal(&it.head)) {
            Some(last) => last + 1,
            None if self.skips_link => 0,
            None => plain,
        };
        self.has_strays = count < usize::from(self.size);
        self.skips_link = !self.has_strays;
        if count < fetched.len() {
            self.size = 1;
        }
        let mut round = Vec::new();
        for (at, content) in fetched.into_iter().enumerate() {
            if at < count || self.is_last_delivery(&to_neutral(&content.head)) {
                let redelivered = content.redelivered;
                round.push(self.second_form(content, redelivered));
            }
        }
        Ok(round)
    }
}

async fn result(task: &mut JoinSet<Result<(), Failure>>) -> Result<(), Failure> {
    let ended = task.join_next().await.and_then(Result::ok);
    ended.unwrap_or_else(|| Err(Failure::temporary("the source has stopped")))
}

impl Source for QueueSource {
    fn start(&mut self) -> Work<'_> {
        if let Some(rounds) = self.rounds.take() {
            self.task.spawn(rounds.run());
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
