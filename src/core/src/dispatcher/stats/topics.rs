//! Counters of SNS topics that only routing knows. The bindings of subscriptions are the marked ones.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::{SettingKey, SettingKind};

use super::Stats;
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queues;
use crate::dispatcher::routing::Route;
use crate::topology::SERVICE_QUEUE_PREFIX;

/// What was routed for the subscriptions of a topic since the term began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounters {
    /// Copies that went straight into subscribed queues.
    pub delivered: u64,
    /// Copies that the filter policy of a subscription rejected.
    pub filtered_out: u64,
}

/// By virtual host and topic.
pub(super) type TopicStats = HashMap<Arc<str>, HashMap<Arc<str>, TopicCounters>>;

impl Stats {
    /// Counts a run of messages with the routing key `topic` that has met marked bindings.
    pub(crate) fn count_notifications(
        &mut self,
        ledger: &Ledger,
        queues: &Queues,
        (vhost, topic): (&Arc<str>, &str),
        route: &Route,
    ) {
        let marked = route.marks.marked_queues().filter_map(|id| queues.get(id));
        // A copy in an outbox is not delivered yet.
        let direct =
            marked.filter(|queue| !queue.def.name.starts_with(SERVICE_QUEUE_PREFIX)).count();
        let len = route.len as u64;
        let (delivered, filtered_out) = (len * direct as u64, len * u64::from(route.filtered_out));
        if delivered + filtered_out == 0 {
            return;
        }
        if let Some(counters) = self.topics.get_mut(vhost).and_then(|topics| topics.get_mut(topic))
        {
            counters.delivered += delivered;
            counters.filtered_out += filtered_out;
            return;
        }
        // With CC or forwarding, the routing key can be anything, and must not grow the table.
        if ledger.settings().get(&SettingKey::of_vhost(SettingKind::Topic, vhost, topic)).is_some()
        {
            let topics = self.topics.entry(Arc::clone(vhost)).or_default();
            topics.insert(topic.into(), TopicCounters { delivered, filtered_out });
        }
    }

    /// A topic is deleted.
    pub(crate) fn forget_topic(&mut self, topic: &SettingKey) {
        if let Some(topics) = self.topics.get_mut(&topic.vhost) {
            topics.remove(&topic.name);
        }
    }
}

impl Dispatcher {
    /// The counters of an SNS topic.
    pub fn topic_counters(&self, topic: &SettingKey) -> TopicCounters {
        let topics = self.stats.topics.get(&topic.vhost);
        topics.and_then(|topics| topics.get(&topic.name)).copied().unwrap_or_default()
    }
}
