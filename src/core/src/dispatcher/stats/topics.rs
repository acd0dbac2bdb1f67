//! Counters of SNS topics that only routing knows. The bindings of subscriptions are the marked ones.

use std::sync::Arc;

use isthmus_model::{SettingKey, SettingKind};

use super::{Stats, Stop};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queues;
use crate::dispatcher::routing::Route;
use crate::topology::is_service_queue;

/// What was routed for the subscriptions of a topic since the term began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounters {
    /// Copies that went straight into subscribed queues.
    pub delivered: u64,
    /// Copies that the filter policy of a subscription rejected.
    pub filtered_out: u64,
}

impl Stats {
    /// Counts a run of messages with the routing key `topic` that has met marked bindings.
    /// Returns the topic, if there is one of that name.
    pub(crate) fn count_notifications(
        &mut self,
        ledger: &Ledger,
        queues: &Queues,
        (vhost, topic): (&Arc<str>, &str),
        route: &Route,
    ) -> Option<Stop> {
        let marked = route.marks.marked_queues().filter_map(|id| queues.get(id));
        // A copy in an outbox is not delivered yet.
        let direct = marked.filter(|queue| !is_service_queue(&queue.def.name)).count();
        let len = route.len as u64;
        let (delivered, filtered_out) = (len * direct as u64, len * u64::from(route.filtered_out));
        if filtered_out == 0 && route.marks.marked_queues().next().is_none() {
            return None;
        }
        // With CC or forwarding, the routing key can be anything, and must not grow the table.
        let key = || SettingKey::of_vhost(SettingKind::Topic, vhost, topic);
        let topic = self.topics.change(vhost, topic, || ledger.settings().get(&key()).is_some())?;
        topic.counters.delivered += delivered;
        topic.counters.filtered_out += filtered_out;
        self.counters.notified += delivered;
        Some(Stop::Topic(topic.id))
    }

    /// A topic is deleted.
    pub(crate) fn forget_topic(&mut self, topic: &SettingKey) {
        self.topics.forget(&topic.vhost, &topic.name);
    }
}

impl Dispatcher {
    /// The counters of an SNS topic.
    pub fn topic_counters(&self, topic: &SettingKey) -> TopicCounters {
        self.stats.topics.get(&topic.vhost, &topic.name)
    }
}
