//! The queues of parked messages, and the refusal of publishers whose parked messages fill the disk
//! (ADR 61).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::parked_from;
use isthmus_model::{QueueId, Time};

use super::{Queue, Queues};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::turn::{MARGIN_BYTES_MAX, margin_for};

/// How often parked messages are compared with the free disk space.
const PERIOD: Duration = Duration::from_millis(250);

/// The queues that hold parked messages.
#[derive(Debug, Default)]
pub(super) struct Parking {
    pub(super) queues: BTreeSet<QueueId>,
    /// For each of them, the queues that have dead-lettered its messages to its source in this term.
    /// Dead letters are never refused, so the publishers to hold back are theirs.
    upstream: BTreeMap<QueueId, BTreeSet<QueueId>>,
    /// The queues that refuse publishers.
    refusing: Vec<QueueId>,
    /// In monotonic time.
    next_check: Time,
}

/// The parked messages of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parked {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The queue that holds them.
    pub queue: Arc<str>,
    /// How many they are.
    pub messages: u64,
    /// Whether their source refuses publishers, because they fill the disk.
    pub refuses_publishers: bool,
}

impl Queue {
    /// Whether it holds the parked messages of another queue.
    #[inline]
    pub(crate) fn is_parking(&self) -> bool {
        self.rare().is_some_and(|rare| rare.is_parking)
    }

    /// Whether it refuses publishers, because its parked messages would set off the disk alarm.
    #[inline]
    pub(crate) fn has_parked_too_much(&self) -> bool {
        self.rare().is_some_and(|rare| rare.has_parked_too_much)
    }

    /// The parked messages that it holds, if there are any.
    pub(crate) fn parked(&self) -> Option<Parked> {
        let messages = self.messages();
        (self.is_parking() && messages > 0).then(|| Parked {
            vhost: Arc::clone(&self.vhost),
            queue: Arc::clone(&self.def.name),
            messages,
            refuses_publishers: self.has_parked_too_much(),
        })
    }
}

impl Queues {
    #[inline]
    pub(crate) fn has_parking(&self) -> bool {
        !self.parking.queues.is_empty()
    }

    /// Notes that a message in the queue `parking` had died in the queue `earlier`.
    pub(crate) fn note_parked_via(&mut self, parking: QueueId, earlier: QueueId) {
        self.parking.upstream.entry(parking).or_default().insert(earlier);
    }

    fn forget_deleted_upstream(&mut self) {
        self.parking.upstream.retain(|parking, earlier| {
            earlier.retain(|id| self.table.contains_key(id));
            self.parking.queues.contains(parking)
        });
    }

    fn set_refusing(&mut self, ids: Vec<QueueId>) {
        let before = std::mem::replace(&mut self.parking.refusing, ids);
        let now = self.parking.refusing.iter().map(|id| (*id, true));
        for (id, refuses) in before.into_iter().map(|id| (id, false)).chain(now) {
            if let Some(queue) = self.table.get_mut(&id) {
                queue.rare_mut().has_parked_too_much = refuses;
            }
        }
    }
}

/// Those of the queues with these sizes that must not grow. The others fit into half of `headroom`
/// together, so a queue with a few parked messages does not pay for one with many.
fn too_large(sizes: &[(QueueId, u64)], headroom: u64) -> impl Iterator<Item = QueueId> {
    let total: u64 = sizes.iter().map(|(_, bytes)| bytes).sum();
    let is_short = headroom < margin_for(total);
    let share = headroom / 2 / sizes.len().max(1) as u64;
    sizes.iter().filter(move |(_, bytes)| is_short && *bytes > share).map(|(id, _)| *id)
}

impl Dispatcher {
    /// Decides which queues refuse publishers because of their parked messages.
    #[inline]
    pub(crate) fn limit_parking(&mut self, ledger: &Ledger) {
        let parking = &self.queues.parking;
        if !(parking.queues.is_empty() && parking.refusing.is_empty())
            && parking.next_check <= self.turn.clock.monotonic
        {
            self.check_parking(ledger);
        }
    }

    #[cold]
    fn check_parking(&mut self, ledger: &Ledger) {
        let next_check = self.turn.clock.monotonic + PERIOD;
        self.queues.parking.next_check = next_check;
        self.queues.forget_deleted_upstream();
        let mut refusing = Vec::new();
        if let Some(headroom) = self.turn.disk_headroom().filter(|it| *it < MARGIN_BYTES_MAX) {
            let size = |id: &QueueId| Some((*id, ledger.queue(*id)?.stored_bytes()));
            let sizes = Vec::from_iter(self.queues.parking.queues.iter().filter_map(size));
            for queue in too_large(&sizes, headroom).filter_map(|id| self.queues.get(id)) {
                let source = parked_from(&queue.def.name)
                    .and_then(|name| self.catalog.topology().queue(&queue.vhost, name).ok());
                refusing.extend(self.queues.parking.upstream.get(&queue.id).into_iter().flatten());
                // A bridge parks messages that were in no queue here.
                refusing.extend(source.map(|entry| entry.id).into_iter().chain([queue.id]));
            }
        }
        // The next publish must not meet an outdated refusal.
        if let Some(id) = refusing.last() {
            self.queues.wake_at(next_check, *id);
        }
        self.queues.set_refusing(refusing);
    }

    /// The queues that hold parked messages now.
    pub fn parked(&self) -> impl Iterator<Item = Parked> {
        self.queues.parking.queues.iter().filter_map(|id| self.queues.get(*id)?.parked())
    }

    /// The one of them with this name.
    pub fn parked_in(&self, vhost: &str, name: &str) -> Option<Parked> {
        self.queues.get(self.catalog.topology().queue(vhost, name).ok()?.id)?.parked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(sizes_kib: &[u64], headroom_kib: u64) -> Vec<u64> {
        let ids = (0..).map(QueueId);
        let sizes = Vec::from_iter(ids.zip(sizes_kib.iter().map(|kib| kib << 10)));
        too_large(&sizes, headroom_kib << 10).map(|id| id.0).collect()
    }

    #[test]
    fn only_the_large_sources_are_refused_and_only_near_the_alarm() {
        assert_eq!(refused(&[100_000, 10], 60_000), [0; 0]);
        assert_eq!(refused(&[100_000, 10], 40_000), [0]);
        assert_eq!(refused(&[100_000, 20_000], 40_000), [0, 1]);
        assert_eq!(refused(&[500], 0), [0; 0], "something else has filled the disk");
    }
}
