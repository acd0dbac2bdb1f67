//! Ends the largest MQTT session that nobody reads, before such sessions set off the disk alarm
//! (ADR 8). Its client then finds no session, and so learns of the gap.
//!
//! An eviction loses messages, and the alarm only blocks publishers. In doubt, the alarm wins.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::Internal;
use isthmus_model::{DiscardReason, Overflow, QueueId, Time};

use crate::Ledger;
use crate::clients::ClientKey;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::stats::Warning;
use crate::dispatcher::turn::MARGIN_BYTES_MAX;
use crate::dispatcher::{ClientName, Dispatcher};

/// How many of the largest backlogs are examined at a time. They stand for all the others.
const EXAMINED_MAX: usize = 1000;

/// The pause after an examination that ended no session.
const PAUSE: Duration = Duration::from_millis(100);

/// A client that was working through its backlog has this long to reconnect.
const OFFLINE_GRACE: Duration = Duration::from_secs(10);

/// A connected client that acknowledges nothing for this long does not read.
const CONNECTED_GRACE: Duration = Duration::from_secs(60);

/// By then, a checkpoint has freed the space of an ended session.
const RECLAIM_TIME: Duration = Duration::from_secs(30);

/// Sessions are the cause if they have taken at least one part in so many of the space that went.
/// The log holds their messages a second time for a while.
const CAUSE_PARTS: u64 = 4;

/// What the dispatcher remembers between evictions.
#[derive(Debug, Default)]
pub(super) struct Eviction {
    examine_at: Time,
    /// The space of ended sessions that the disk headroom does not show yet, and until when it counts.
    unreclaimed: (u64, Time),
    headroom_bytes: u64,
    /// The size of all sessions and the headroom, at the last time that the alarm was far.
    when_far: Option<(u64, u64)>,
    /// From when the sizes of the recovered queues are known.
    settled_at: Option<Time>,
}

/// The estimated sizes of the backlogs.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// Those of MQTT sessions that nobody reads.
    unread: u64,
    /// Those of all other queues and streams.
    others: u64,
}

impl Eviction {
    fn note(&mut self, now: Time, session_bytes: u64, headroom_bytes: u64) {
        let before = std::mem::replace(&mut self.headroom_bytes, headroom_bytes);
        let (left, until) = &mut self.unreclaimed;
        let reclaimed = headroom_bytes.saturating_sub(before);
        *left = if now < *until { left.saturating_sub(reclaimed) } else { 0 };
        let is_settled = *self.settled_at.get_or_insert(now + OFFLINE_GRACE) <= now;
        if is_settled && headroom_bytes >= session_bytes.min(2 * MARGIN_BYTES_MAX) {
            self.when_far = Some((session_bytes, headroom_bytes));
        }
    }

    /// Whether sessions have brought the alarm near, and not another queue or program.
    fn are_cause(&self, session_bytes: u64, filled_bytes: u64) -> bool {
        let (grown, gone) = match self.when_far {
            Some((sessions, headroom)) => (
                session_bytes.saturating_sub(sessions),
                headroom.saturating_sub(self.headroom_bytes),
            ),
            None => (session_bytes, filled_bytes),
        };
        grown > 0 && grown >= gone.saturating_sub(self.unreclaimed.0) / CAUSE_PARTS
    }

    /// Accounts for an ended session, whose removal must not hide the growth of the others.
    fn note_evicted(&mut self, now: Time, bytes: u64, freed_bytes: u64) {
        self.unreclaimed = (self.unreclaimed.0 + freed_bytes, now + RECLAIM_TIME);
        if let Some((sessions, _)) = &mut self.when_far {
            *sessions = sessions.saturating_sub(bytes);
        }
    }
}

impl Queue {
    /// Whether its backlog may be evicted. With `reject-publish`, its user has chosen to stop
    /// publishers instead.
    fn is_unread(&self, now: Time) -> bool {
        let grace = if self.consumers.is_empty() { OFFLINE_GRACE } else { CONNECTED_GRACE };
        self.read_at().is_none_or(|at| now.since(at) >= grace)
            && self.options().overflow == Overflow::DropHead
            && !self.is_paused()
    }
}

impl Dispatcher {
    /// Ends unread sessions, the largest first, while they are about to set off the disk alarm.
    #[inline]
    pub(crate) fn evict_sessions(&mut self, ledger: &Ledger) {
        if self.clients.eviction.examine_at <= self.turn.clock.monotonic && self.paused.is_none() {
            self.examine_sessions(ledger);
        }
    }

    fn examine_sessions(&mut self, ledger: &Ledger) {
        let now = self.turn.clock.monotonic;
        let Some(headroom_bytes) = self.turn.disk_headroom() else { return };
        let all = self.stats.session_backlogs().0;
        self.clients.eviction.note(now, all, headroom_bytes);
        self.clients.eviction.examine_at = now + PAUSE;
        let others = self.stats.backlog_bytes().saturating_sub(all);
        if !self.would_set_off_alarm(Sizes { unread: all, others })
            || !self.clients.eviction.are_cause(all, self.turn.filled_bytes())
        {
            return;
        }
        let (mut sizes, largest) = self.unread_sessions();
        // Otherwise the cause is a slow subscriber, for which the alarm only holds publishers back.
        if sizes.unread < all / 2 {
            return;
        }
        self.turn.begin_slice();
        for (bytes, id) in largest {
            if !self.would_set_off_alarm(sizes) {
                return;
            }
            let before = self.bytes_on_disk(sizes);
            self.evict(ledger, id);
            sizes.unread = sizes.unread.saturating_sub(bytes);
            let freed_bytes = before - self.bytes_on_disk(sizes);
            self.clients.eviction.note_evicted(now, bytes, freed_bytes);
            self.clients.eviction.examine_at = now;
            if self.turn.is_budget_spent() {
                return;
            }
        }
    }

    /// The sizes of the backlogs, and the largest unread ones in descending order.
    fn unread_sessions(&self) -> (Sizes, Vec<(u64, QueueId)>) {
        let (all, by_size) = self.stats.session_backlogs();
        let (mut examined, mut largest) = (0, Vec::new());
        for queue in by_size.take(EXAMINED_MAX).filter_map(|id| self.queues.get(id)) {
            examined += queue.session_bytes();
            if queue.is_unread(self.turn.clock.monotonic) && !self.catalog.is_dying(queue.id) {
                largest.push((queue.session_bytes(), queue.id));
            }
        }
        let found: u64 = largest.iter().map(|(bytes, _)| bytes).sum();
        let unread = (u128::from(all) * u128::from(found) / u128::from(examined.max(1))) as u64;
        (Sizes { unread, others: self.stats.backlog_bytes().saturating_sub(unread) }, largest)
    }

    /// Sessions share the bodies of a broadcast, so their sum can be far above what is stored.
    fn bytes_on_disk(&self, sizes: Sizes) -> u64 {
        let not_theirs = sizes.others + self.clients.eviction.unreclaimed.0;
        sizes.unread.min(self.turn.filled_bytes().saturating_sub(not_theirs))
    }

    fn would_set_off_alarm(&self, sizes: Sizes) -> bool {
        let unreclaimed_bytes = self.clients.eviction.unreclaimed.0;
        self.turn.is_short_of_disk_after(self.bytes_on_disk(sizes), unreclaimed_bytes)
    }

    /// Deletes a queue, and ends each session that holds it.
    #[cold]
    fn evict(&mut self, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        queue.rare_mut().is_evicted = true;
        let ((vhost, name), messages) = (queue.full_name(), queue.size().0 + queue.unacked());
        let warning =
            |client| Warning::SessionEvicted { client, queue: Arc::clone(&name), messages };
        if !self.clients.is_held(id) {
            self.stats.warn(warning(ClientName { vhost, ..ClientName::default() }));
        }
        while let Some((key, client)) = self.clients.persistent.holder_of(id) {
            let (key, user) = (key.clone(), Arc::clone(&client.user));
            self.end_evicted(ledger, &key);
            self.stats.warn(warning(ClientName { vhost: key.vhost, user, client: key.client }));
        }
        // A group's members without a persistent session are disconnected by this.
        if self.queues.contains(id) && !self.catalog.is_dying(id) {
            self.topology_editor().delete_in_steps(id);
        }
        self.clean_up_deleted_queues();
    }

    /// Ends a session. The other queues that end with it count as evicted too.
    fn end_evicted(&mut self, ledger: &Ledger, key: &ClientKey) {
        let connection = self.clients.connection_of(key);
        let held = self.clients.persistent.get(key).map(|client| client.held.clone());
        for id in held.unwrap_or_default() {
            let Some(queue) = self.queues.get_mut(id) else { continue };
            let is_own = |key| Some(self.consumers[key].session) == connection;
            if Internal::of_name(&queue.def.name) == Some(Internal::MqttSession)
                || self.clients.persistent.holder_count(id) == 1
                    && queue.consumers.iter().all(is_own)
            {
                queue.rare_mut().is_evicted = true;
            }
        }
        if let Some(connection) = connection {
            self.force_close(ledger, connection);
        }
        self.client_manager().end_client_for(key, true, DiscardReason::SessionEvicted);
    }
}
