//! The link of a queue: it consumes upstream while receivers wait here.
//!
//! Acknowledgements are its flow control. After storing messages it acknowledges them only once the
//! receivers wait again, or after cancelling its consumer. So no more move than the window holds.
//! The window starts at the receivers' credit, and doubles while they keep up.

use std::sync::Arc;
use std::time::Duration;

use isthmus_bridge::Failure;
use isthmus_broker::QueueEntry;
use isthmus_model::binding::SELECTOR;
use isthmus_model::federation::{Demand, MESH_CONSUMER, QUEUE_ATTRIBUTES};
use isthmus_model::{Lifetime, QueueDef, Value};
use isthmus_selector::Selector;
use tokio::time::{Instant, sleep_until};

use super::backlog::BacklogWatch;
use super::bindings::{Bound, table_of, text};
use super::forward::Forwarder;
use super::recent::Recent;
use super::record::Record;
use super::{Link, NOT_FOUND, PRECONDITION_FAILED};
use crate::amqp::Channel;

const DURABLE: u8 = 2;

/// How long receivers may take for the messages of a window before the link pauses.
const HOLD: Duration = Duration::from_millis(250);

/// How long the consumer stays while receivers are busy with other messages. Their demand comes and
/// goes with each message, and must not cause a round trip each time.
const LINGER: Duration = Duration::from_secs(1);

/// Sorted selectors; `None` for all messages.
type Selectors = Option<Arc<[Arc<str>]>>;

/// Moves messages until the link is stopped.
pub(super) async fn run(
    link: &Link,
    queue: &QueueEntry,
    recent: &mut Recent,
) -> Result<(), Failure> {
    let (broker, demand, name) =
        (&link.shared.options.broker, &link.inputs.demand, link.plan.remote_name());
    demand.refresh(broker, queue.id).await;
    check(&demand.get(), name)?;
    let set_up = async {
        let mut channel = link.channel().await?;
        ensure_queue(link, &mut channel, &queue.def).await?;
        let bound = copy_bindings(link, &mut channel).await?;
        let forwarder = Forwarder::new(link, channel.server(), recent).await?;
        Ok((channel, bound, forwarder))
    };
    let Some((mut channel, mut bound, mut forwarder)) = link.unless_stopped(set_up).await? else {
        return Ok(());
    };
    link.recover();
    let (mut flow, mut backlog) = (Flow::default(), BacklogWatch::default());
    loop {
        let current = demand.get();
        check(&current, name)?;
        let held_until = flow.adjust(link, &channel, &current);
        if held_until.is_none() {
            forwarder.acknowledge(&channel);
        }
        tokio::select! {
            biased;
            () = link.stop.wait() => {
                let tag = flow.consumer.map(|consumer| consumer.tag).unwrap_or_default();
                return forwarder.finish(&mut channel, &tag).await;
            }
            () = link.inputs.bindings.changed() => match &bound {
                Some(bound) => bound.update(link, &channel),
                None => bound = copy_bindings(link, &mut channel).await?,
            },
            () = sleep_until(held_until.unwrap_or_else(Instant::now)), if held_until.is_some() => {}
            () = backlog.wait(), if flow.consumer.is_some() => channel.ask_for_backlog(name),
            ready = channel.ready() => {
                ready?;
                let stored = forwarder.store(&mut channel).await?;
                if stored > 0 {
                    flow.unacknowledged += stored;
                    demand.refresh(broker, queue.id).await;
                    backlog.suspect(&channel);
                }
                match channel.take_backlog() {
                    // What no selector matches may stay there for good, and is not asked about again.
                    Some(_) if flow.consumer.as_ref().is_none_or(|consumer| consumer.selectors.is_some()) => {}
                    Some(count) => backlog.set(link, &channel, count),
                    None => {}
                }
            }
            () = demand.changed() => {}
        }
    }
}

fn check(demand: &Demand, name: &str) -> Result<(), Failure> {
    match demand {
        Demand::Refused(reason) => Err(Failure::refused(reason)),
        _ if name.len() > 255 => {
            Err(Failure::refused("queues with names of more than 255 bytes cannot be federated"))
        }
        _ => Ok(()),
    }
}

/// Declares the queue upstream as it is here, unless it exists.
async fn ensure_queue(link: &Link, channel: &mut Channel, def: &QueueDef) -> Result<(), Failure> {
    let name = link.plan.remote_name();
    let found = channel.look_up_queue(name).await;
    if channel.unless(NOT_FOUND, found).await?.is_some() {
        return Ok(());
    }
    let (mut arguments, is_durable) = (def.arguments.clone(), def.lifetime == Lifetime::Durable);
    if link.plan.upstream.is_mesh {
        let attributes = link
            .shared
            .client(&link.plan.upstream)
            .await?
            .describe_queue(&def.name)
            .await?
            .attributes;
        arguments.merge(&table_of([(QUEUE_ATTRIBUTES, Value::Map((*attributes).clone()))]));
    } else if !is_durable {
        // Recent releases of RabbitMQ answer this by closing the connection.
        return link.spare_channel().await?.declare_queue(name, 0, &arguments).await.map(drop);
    }
    let declared =
        channel.declare_queue(name, if is_durable { DURABLE } else { 0 }, &arguments).await;
    let refusal = declared.as_ref().err().cloned();
    match (channel.unless(PRECONDITION_FAILED, declared).await?, refusal) {
        // Somebody else may have declared it in between.
        (None, Some(refusal)) => channel.look_up_queue(name).await.map(drop).map_err(|_| refusal),
        _ => Ok(()),
    }
}

/// Gives a mesh queue its bindings at the other member, if it has or had any. A message then enters
/// the queue once, where it is published.
async fn copy_bindings(link: &Link, channel: &mut Channel) -> Result<Option<Bound>, Failure> {
    let record = match Record::of(&link.shared, &link.plan) {
        Some(record) => record,
        None if link.inputs.bindings.is_empty() => return Ok(None),
        None => Record::new(&link.plan),
    };
    Bound::replace(link, channel, record, link.plan.remote_name()).await.map(Some)
}

/// The link's consumer upstream.
struct Consumer {
    tag: String,
    selectors: Selectors,
}

/// Decides when the link consumes, and with which window.
#[derive(Default)]
struct Flow {
    consumer: Option<Consumer>,
    consumers_started: u64,
    window: u16,
    /// Messages that are stored here and not acknowledged.
    unacknowledged: usize,
    /// Since when the consumer asks for more than the receivers do.
    unwanted_since: Option<Instant>,
    paused_at: Option<Instant>,
    /// The last selectors, and the one expression that they make, if they do.
    union: (Selectors, Option<String>),
}

/// Whether a consumer with the selectors `own` gets all that `other` selects.
fn covers(own: &Selectors, other: &Selectors) -> bool {
    match (own, other) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(own), Some(other)) => {
            other.iter().all(|selector| own.binary_search(selector).is_ok())
        }
    }
}

impl Flow {
    /// Follows `demand`. Returns until when acknowledgements are held back, if they are.
    fn adjust(&mut self, link: &Link, channel: &Channel, demand: &Demand) -> Option<Instant> {
        let (wanted, now) = (self.wanted(link, demand), Instant::now());
        let window_max = link.plan.upstream.settings.prefetch;
        let is_exceeded = self.consumer.as_ref().is_some_and(|consumer| match &wanted {
            Some((_, selectors)) => {
                *selectors != consumer.selectors && covers(&consumer.selectors, selectors)
            }
            None => *demand != Demand::Absent,
        });
        if is_exceeded {
            let until = *self.unwanted_since.get_or_insert(now)
                + if self.unacknowledged > 0 { HOLD } else { LINGER };
            if now < until {
                return Some(until);
            }
        }
        self.unwanted_since = None;
        let was_filled = std::mem::take(&mut self.unacknowledged) > usize::from(self.window / 2);
        let Some((credit, selectors)) = wanted else {
            if self.cancel(channel) {
                self.paused_at = Some(now);
                link.meter.update(|status| (status.is_consuming, status.backlog) = (false, None));
            }
            return None;
        };
        let window = match &self.consumer {
            Some(consumer) if consumer.selectors != selectors => self.window / 2,
            Some(_) if was_filled && self.window < window_max => self.window.saturating_mul(2),
            Some(_) => return None,
            None if self.paused_at.is_some_and(|at| now < at + LINGER) => self.window / 2,
            None => 0,
        };
        self.window = window.max(u16::try_from(credit).unwrap_or(u16::MAX)).clamp(1, window_max);
        self.cancel(channel);
        self.consume(link, channel, selectors);
        None
    }

    /// The credit and the selectors to consume with.
    fn wanted(&mut self, link: &Link, demand: &Demand) -> Option<(u32, Selectors)> {
        let Demand::Waiting { credit, selectors, is_empty } = demand else { return None };
        match selectors {
            Some(selectors) if link.plan.upstream.is_mesh && self.union_of(selectors).is_some() => {
                Some((*credit, Some(Arc::clone(selectors))))
            }
            // Without selectors upstream, the link would pull everything that nobody here wants.
            _ => is_empty.then_some((*credit, None)),
        }
    }

    /// `None` if they are too many for one selector.
    fn union_of(&mut self, selectors: &Arc<[Arc<str>]>) -> Option<&str> {
        if self.union.0.as_ref() != Some(selectors) {
            let union = match &**selectors {
                [only] => only.to_string(),
                all => all
                    .iter()
                    .map(|selector| format!("({selector})"))
                    .collect::<Vec<_>>()
                    .join(" OR "),
            };
            self.union =
                (Some(Arc::clone(selectors)), Selector::parse(&union).is_ok().then_some(union));
        }
        self.union.1.as_deref()
    }

    fn consume(&mut self, link: &Link, channel: &Channel, selectors: Selectors) {
        let upstream = &link.plan.upstream;
        self.consumers_started += 1;
        let tag = match &upstream.settings.consumer_tag {
            Some(tag) => tag.to_string(),
            None => {
                format!("federation-link-{}-{:.200}", self.consumers_started, link.plan.cluster)
            }
        };
        let mut arguments = table_of([("x-priority", Value::Int(-1))]);
        if upstream.is_mesh {
            arguments.0.push((MESH_CONSUMER.to_owned(), Value::Bool(true)));
        }
        let union = selectors.as_ref().and_then(|selectors| self.union_of(selectors));
        arguments.0.extend(union.map(|union| (SELECTOR.to_owned(), text(union))));
        channel.consume(link.plan.remote_name(), &tag, self.window, &arguments);
        self.consumer = Some(Consumer { tag, selectors });
        link.meter.update(|status| status.is_consuming = true);
    }

    /// Returns whether there was a consumer.
    fn cancel(&mut self, channel: &Channel) -> bool {
        self.consumer.take().inspect(|consumer| channel.cancel(&consumer.tag, false)).is_some()
    }
}
