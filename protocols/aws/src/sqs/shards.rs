//! Keeps SQS away from the shards of Kinesis streams, which share the namespace of queues.

use std::sync::Arc;

use isthmus_broker::{Leader, Topology};
use isthmus_model::stream::{PARTITION_ORDER, declares_stream};
use isthmus_model::{CommandError, Destination};

use crate::common::call::{Account, Call};
use crate::common::error::Error;
use crate::common::queue::Queue;

/// The Kinesis stream of which the queue `name` is a shard.
pub(super) fn stream_of(topology: &Topology, vhost: &str, name: &str) -> Option<Arc<str>> {
    let def = &topology.queue(vhost, name).ok().filter(|entry| entry.def.is_stream())?.def;
    let mut bindings =
        topology.bindings_to(vhost, &Destination::Queue(Arc::clone(&def.name))).ok()?;
    let binding = bindings.find(|binding| binding.arguments.get(PARTITION_ORDER).is_some())?;
    Some(Arc::clone(&binding.source))
}

impl Call<'_> {
    /// The Kinesis stream of which `queue` is a shard.
    pub(super) async fn kinesis_stream_of(
        &self,
        account: &Account,
        queue: &Queue,
    ) -> Result<Option<Arc<str>>, Error> {
        if !declares_stream(queue.arguments()) {
            return Ok(None);
        }
        let (vhost, name) = (Arc::clone(&account.vhost), queue.name.clone());
        let find =
            move |leader: &Leader<'_>| stream_of(leader.dispatcher().topology(), &vhost, &name);
        // Boxed, so that requests for ordinary queues do not have room for it.
        let found = Box::pin(self.connection.shared.broker.inspect(find)).await;
        Ok(found.ok_or(CommandError::NotLeader)?)
    }
}
