//! The queues that fill the leader's memory.

use isthmus_broker::{Broker, LargeQueue};

use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::bytes;

pub(crate) async fn check(broker: &Broker) -> Vec<Finding> {
    let finding = |queue: LargeQueue| {
        Finding::new(
            Kind::QueueMemory,
            About::Queue(queue.name.clone()),
            format!("Queue {} is filling the memory", queue.name.1),
            format!(
                "It has {} of messages that cannot go to disk. Memory is low, so its publishers may \
                 be blocked.",
                bytes(queue.bytes)
            ),
            "Check its consumers, or set max-length-bytes. A durable queue can use the disk with the \
             policy key transient-messages.",
        )
    };
    broker.largest_in_memory().await.into_iter().map(finding).collect()
}
