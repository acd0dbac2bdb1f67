//! What a `<policyEntry>` says about consumers and the order of delivery.

use crate::jms::policies::{self, Definition};
use crate::jms::xml::Node;
use crate::{Outcome, Plan};

/// The default of ActiveMQ's client for a non-durable subscriber.
const TOPIC_PREFETCH: u32 = 32_767;

/// The keys that apply to a queue's consumers, or to a topic's subscribers.
pub(super) fn of_consumers(entry: &Node, kind: &str, plan: &mut Plan) -> Definition {
    // All are read, because ActiveMQ ignores those of the other kind.
    let [queue, topic, durable] = ["queuePrefetch", "topicPrefetch", "durableTopicPrefetch"]
        .map(|name| entry.number::<u32>(name));
    let extension = entry.flag("usePrefetchExtension").filter(|is_on| !is_on);
    let exclusive = entry.flag("allConsumersExclusiveByDefault").filter(|is_on| *is_on);
    let mut keys = vec![("prefetch-extension", extension.map(Into::into))];
    if kind == "queue" {
        entry.child("pendingMessageLimitStrategy").map(Node::cover);
        keys.push(("consumer-prefetch", queue.map(Into::into)));
        keys.push(("exclusive-consumers", exclusive.map(Into::into)));
    } else {
        let limit = pending_limit(entry, topic.unwrap_or(TOPIC_PREFETCH), plan);
        keys.push(("consumer-prefetch", topic.map(Into::into)));
        keys.push(("durable-prefetch", durable.map(Into::into)));
        keys.push(("pending-message-limit", limit.map(serde_json::Value::from)));
    }
    keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// The keys that apply to the backlog of a queue or subscription.
pub(super) fn of_backlog(entry: &Node) -> Definition {
    let mut definition = Definition::new();
    if entry.flag("prioritizedMessages") == Some(true) {
        definition.insert("prioritized-messages".into(), true.into());
    }
    definition.extend(entry.number("expireMessagesPeriod").map(policies::expiry_scan));
    definition
}

fn pending_limit(entry: &Node, prefetch: u32, plan: &mut Plan) -> Option<u32> {
    let strategy = |name| entry.all(&["pendingMessageLimitStrategy", name]).pop();
    if let Some(node) = strategy("constantPendingMessageLimitStrategy") {
        return u32::try_from(node.number::<i32>("limit")?).ok();
    }
    let node = strategy("prefetchRatePendingMessageLimitStrategy")?;
    let multiplier = node.number::<f64>("multiplier").unwrap_or(0.5);
    let limit = u32::try_from((multiplier * f64::from(prefetch)) as i32).ok()?;
    let detail = format!("The limit is {limit} messages, also for clients with another prefetch.");
    node.note(plan, Outcome::Changed, &node.name, detail);
    Some(limit)
}
