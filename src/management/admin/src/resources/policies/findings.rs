//! Broad policies that can discard the messages in a link's or a bridge's buffer.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::Overflow;
use isthmus_model::internal::Internal;

use crate::api::findings::finding::{About, Finding, Kind, Name};
use crate::api::findings::words::counted;
use crate::api::view::View;
use crate::resources::federation::findings::RELATED_MAX;

/// The name of such a policy, if the queue is a buffer and has one.
fn discarding_policy(view: &View, (vhost, name): &Name) -> Option<Arc<str>> {
    let def = &view.topology.queue(vhost, name).ok()?.def;
    if !matches!(Internal::guess(def)?, Internal::Bridge | Internal::Federation | Internal::Mesh) {
        return None;
    }
    let effective = view.policies.of_queue(vhost, def);
    let drops_head = effective.options(def).overflow == Overflow::DropHead;
    let operator = effective.operator.iter().filter(|_| !effective.operator_keeps_messages);
    let mut applied = operator.chain(&effective.policy);
    let found = applied.find(|named| {
        let keys = named.policy.definition();
        let discards = drops_head && keys.length_max.or(keys.bytes_max).is_some()
            || keys.message_ttl_ms.or(keys.expires_ms).is_some()
            || keys.delivery_limit.is_some_and(|limit| limit < u64::MAX);
        discards && named.policy.is_broad_for(name)
    });
    found.map(|named| Arc::clone(&named.name))
}

/// One finding for each policy that affects any of `queues`.
pub(crate) fn check(view: &View, queues: impl Iterator<Item = Name>) -> Vec<Finding> {
    let mut by_policy: BTreeMap<Name, Vec<Name>> = BTreeMap::new();
    for queue in queues {
        if let Some(policy) = discarding_policy(view, &queue) {
            by_policy.entry((Arc::clone(&queue.0), policy)).or_default().push(queue);
        }
    }
    let finding = |((_, policy), mut queues): (Name, Vec<Name>)| {
        queues.sort_unstable();
        let title = format!("Policy {policy} can discard messages in transit");
        let count = counted(queues.len() as u64, "buffer");
        let reason =
            format!("It applies to {count} of links or bridges, such as '{}'.", queues[0].1);
        let advice = "Add a policy of the same kind and a higher priority that names these queues, \
                      with the limits that you want for them.";
        let about = About::Queue(queues.remove(0));
        let related = queues.into_iter().take(RELATED_MAX).map(About::Queue).collect();
        Finding { related, ..Finding::new(Kind::BufferPolicy, about, title, reason, advice) }
    };
    by_policy.into_iter().map(finding).collect()
}
