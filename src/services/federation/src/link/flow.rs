//! When the link of a queue consumes, and how much.
//!
//! Acknowledgements are its flow control. After storing messages it acknowledges them only once the
//! receivers wait again, or after cancelling its consumer. So no more move than the window holds.
//! The window starts at the receivers' credit, and doubles while they keep up.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::Value;
use isthmus_model::binding::SELECTOR;
use isthmus_model::federation::{Demand, LINK_TAG, MESH_CONSUMER, MESH_WATCHER};
use isthmus_selector::Selector;
use tokio::time::Instant;

use super::Link;
use super::bindings::{table_of, text};
use crate::amqp::Channel;

/// How long receivers may take for the messages of a window before the link pauses.
const HOLD: Duration = Duration::from_millis(250);

/// How long the consumer stays while receivers are busy with other messages. Their demand comes and
/// goes with each message, and must not cause a round trip each time.
const LINGER: Duration = Duration::from_secs(1);

/// Sorted selectors; `None` for all messages.
type Selectors = Option<Arc<[Arc<str>]>>;

/// The link's consumer upstream.
struct Consumer {
    tag: String,
    selectors: Selectors,
}

/// The consumer and prefetch window of a queue link.
#[derive(Default)]
pub(super) struct Flow {
    consumer: Option<Consumer>,
    consumers_started: u64,
    /// Whether there is a watcher, and whether it keeps the queue in use.
    watcher: Option<bool>,
    window: u16,
    /// Messages that are stored here and not acknowledged.
    pub(super) unacknowledged: usize,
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

fn watcher_tag(link: &Link) -> String {
    format!("{LINK_TAG}-watcher-{}", link.plan.cluster)
}

/// Starts a consumer that gets no messages. The other member cancels it if it recreates an exchange,
/// so it must exist before the link binds there.
pub(super) fn start_watcher(link: &Link, channel: &Channel, queue: &str, holds: bool) {
    let arguments =
        table_of([(MESH_CONSUMER, Value::Bool(true)), (MESH_WATCHER, Value::Bool(holds))]);
    channel.consume(queue, &watcher_tag(link), 1, &arguments);
}

pub(super) fn stop_watcher(link: &Link, channel: &Channel) {
    channel.cancel(&watcher_tag(link), false);
}

impl Flow {
    /// The consumer's tag, if there is one.
    pub(super) fn tag(&self) -> Option<&str> {
        self.consumer.as_ref().map(|consumer| consumer.tag.as_str())
    }

    /// Whether it has a consumer without selectors.
    pub(super) fn takes_everything(&self) -> bool {
        self.consumer.as_ref().is_some_and(|consumer| consumer.selectors.is_none())
    }

    /// A mesh link that does not consume has a watcher instead. It keeps the other member's queue from
    /// expiring while there are receivers here, and tells when the link's bindings there are gone.
    pub(super) fn watch(
        &mut self,
        link: &Link,
        channel: &Channel,
        demand: &Demand,
        has_bindings: bool,
    ) {
        let holds = *demand != Demand::Absent;
        let is_needed =
            link.plan.upstream.is_mesh && self.consumer.is_none() && (holds || has_bindings);
        let wanted = is_needed.then_some(holds);
        if wanted == self.watcher {
            return;
        }
        if std::mem::replace(&mut self.watcher, wanted).is_some() {
            stop_watcher(link, channel);
        }
        if is_needed {
            start_watcher(link, channel, link.plan.remote_name(), holds);
        }
    }

    /// Follows `demand`. Returns until when acknowledgements are held back, if they are.
    pub(super) fn adjust(
        &mut self,
        link: &Link,
        channel: &Channel,
        demand: &Demand,
    ) -> Option<Instant> {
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
                link.meter.update(|status| (status.consuming, status.backlog) = (false, None));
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
            Some(tag) if self.consumers_started == 1 => tag.to_string(),
            // RabbitMQ 3 closes the connection if a cancelled tag is reused at a quorum queue.
            Some(tag) => {
                format!("{}-{}", &tag[..tag.floor_char_boundary(230)], self.consumers_started)
            }
            None => {
                format!("{LINK_TAG}-{}-{:.200}", self.consumers_started, link.plan.cluster)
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
        link.meter.update(|status| status.consuming = true);
    }

    /// Returns whether there was a consumer.
    fn cancel(&mut self, channel: &Channel) -> bool {
        self.consumer.take().inspect(|consumer| channel.cancel(&consumer.tag, false)).is_some()
    }
}
