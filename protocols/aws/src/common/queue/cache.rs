//! What is known of queues, so that not every request asks the broker how its queue is.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Broker, Client, QueueEntry};
use isthmus_model::{IdSet, Lifetime, QueueId, Table};
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, watch};
use tokio::time::Instant;

use super::Queue;
use super::names::SortedNames;
use super::settings::is_fifo;
use crate::common::error::Error;

/// How long it is believed. Changes by SQS count at once; those that others make, after this time.
const BELIEVED_FOR: Duration = Duration::from_secs(1);

/// Queues that are remembered.
const REMEMBERED_MAX: usize = 10_000;

/// Queues whose attributes are looked at in one turn of the broker.
const SLICE: usize = 1_000;

/// Queues that were asked for lately, by virtual host and name.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    known: Mutex<Known>,
    /// See [`Queues::edit`]. Queues share these locks by their ids.
    editing: [tokio::sync::Mutex<()>; 32],
    pub(crate) names: SortedNames,
    /// Notified when the access policy of a queue has changed.
    pub(crate) policy_changes: watch::Sender<()>,
    /// Notified when the tags of a queue have changed.
    pub(crate) tag_changes: watch::Sender<()>,
}

/// Queues by name, and when each was asked for.
type ByName = HashMap<String, (Instant, Arc<Queue>)>;

#[derive(Debug, Default)]
struct Known {
    by_vhost: HashMap<Arc<str>, ByName>,
    len: usize,
    /// Counts changes: what was asked for before one is not remembered after it.
    changes: u64,
    /// Standard queues with a FIFO name that the log has warned of.
    warned: IdSet<QueueId>,
}

impl Queues {
    /// The queue called `name`, as it was within the last second.
    ///
    /// # Errors
    /// If there is none, or the broker does not answer.
    pub(crate) async fn get(
        &self,
        client: &Client,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<Arc<Queue>, Error> {
        {
            let known = self.known.lock();
            let found = known.by_vhost.get(vhost).and_then(|queues| queues.get(name));
            if let Some((since, queue)) = found
                && since.elapsed() < BELIEVED_FOR
            {
                return Ok(Arc::clone(queue));
            }
        }
        self.look(client, vhost, name).await
    }

    /// The queue called `name`, as it is.
    ///
    /// # Errors
    /// As [`Queues::get`].
    pub(crate) async fn look(
        &self,
        client: &Client,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<Arc<Queue>, Error> {
        let (since, changes) = (Instant::now(), self.known.lock().changes);
        let queue = Arc::new(Queue::new(name, client.describe_queue(name).await?));
        let mut known = self.known.lock();
        if known.changes == changes {
            known.remember(vhost, name, (since, Arc::clone(&queue)));
        }
        let is_misnamed = is_fifo(name) && !queue.is_fifo && known.warned.len() < REMEMBERED_MAX;
        if is_misnamed && known.warned.insert(queue.id) {
            drop(known);
            tracing::warn!(
                %vhost,
                queue = name,
                "SQS serves this queue without FIFO order, because it was not created as a FIFO \
                 queue; convert it with `isthmus queues update NAME --fifo`"
            );
        }
        Ok(queue)
    }

    /// Held while attributes are read, changed and written back, so that no other request's change
    /// is overwritten. Only the leader serves requests, so a lock in this process is enough.
    pub(crate) async fn edit(&self, queue: &Queue) -> MutexGuard<'_, ()> {
        self.editing[queue.id.0 as usize % self.editing.len()].lock().await
    }

    /// A queue was changed, or is about to be.
    pub(crate) fn forget(&self, vhost: &Arc<str>, name: &str) {
        let mut known = self.known.lock();
        known.changes += 1;
        let removed = known.by_vhost.get_mut(vhost).and_then(|queues| queues.remove(name));
        if removed.is_some() {
            known.len -= 1;
        }
    }
}

impl Known {
    fn remember(&mut self, vhost: &Arc<str>, name: &str, queue: (Instant, Arc<Queue>)) {
        if self.len >= REMEMBERED_MAX {
            self.by_vhost.clear();
            self.len = 0;
        }
        let queues = self.by_vhost.entry(Arc::clone(vhost)).or_default();
        if queues.insert(name.to_owned(), queue).is_none() {
            self.len += 1;
        }
    }
}

/// The durable queues of a virtual host that belong to nobody, in the order of their names. `None`
/// if this node does not lead.
async fn all(broker: &Broker, vhost: &Arc<str>) -> Option<Vec<QueueEntry>> {
    let topology = broker.inspect(|leader| leader.dispatcher().topology().clone()).await?;
    let vhost = Arc::clone(vhost);
    // A copy of the topology costs nothing, and a large one takes a while to be sorted.
    let sorted = broker.blocking("queues", move || {
        let queues = topology.unsorted_queues(&vhost).into_iter().flatten();
        let is_shown = |entry: &&QueueEntry| {
            entry.def.lifetime == Lifetime::Durable && !entry.def.name.starts_with("amq.")
        };
        let mut shown: Vec<_> = queues.filter(is_shown).cloned().collect();
        shown.sort_unstable_by(|one, other| one.def.name.cmp(&other.def.name));
        shown
    });
    sorted.await
}

/// The durable queues of a virtual host with what was set on them. `None` if this node does not
/// lead.
pub(crate) async fn all_with_attributes(
    broker: &Broker,
    vhost: &Arc<str>,
) -> Option<Vec<(QueueEntry, Arc<Table>)>> {
    let mut queues = Vec::new();
    for slice in all(broker, vhost).await?.chunks(SLICE) {
        let slice = slice.to_vec();
        let look = move |leader: &isthmus_broker::Leader<'_>| {
            let attributes = |entry: QueueEntry| {
                let queue = leader.ledger().queue(entry.id)?;
                Some((entry, Arc::clone(&queue.attributes)))
            };
            slice.into_iter().filter_map(attributes).collect::<Vec<_>>()
        };
        queues.extend(broker.inspect(look).await?);
    }
    Some(queues)
}
