//! Captures, which keep what a request of the management API destroys indirectly: the queues that a
//! service deletes for it, and the messages that a new limit cuts off.
//!
//! A capture is stored in the record of an item, so the next leader continues it.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::trash::Captured;
use isthmus_model::{CommandError, Destination, Lifetime, QueueId, Table, Time, Value};

use super::{ALL_SEQUENCES, NewItem, check_record};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Cut, Queue, TRASH_RECORD};
use crate::dispatcher::topology::{Catalog, TopologyEditor};
use crate::trash_record::{self, BYTES, EXPIRES, GROUP, IS_CUT, IS_LOST, ROOM, TIME, USER, VHOST};

/// What an open item captures: a list of queue IDs, `vhost` or `limits`.
const CAPTURES: &str = "captures";
/// The queue from which an open item gets what a limit cuts off.
const CUT_FROM: &str = "cut-from";
/// The first sequence of that queue that arrived after the change.
const CUT_END: &str = "cut-end";
/// Set if a service empties that queue for a deletion.
const IS_DRAIN: &str = "drain";

#[derive(Debug, PartialEq, Eq)]
enum Scope {
    Queues(BTreeSet<QueueId>),
    Vhost,
    Limits,
}

#[derive(Debug)]
pub(crate) struct Capture {
    vhost: Arc<str>,
    scope: Scope,
    /// The fields that the items which it creates begin with.
    record: Table,
    /// The bytes that copies of streams may still take.
    room: u64,
    /// When this term learned of it, in monotonic time.
    since: Time,
}

impl Capture {
    fn of(item: &Queue, now: Time) -> Option<Capture> {
        let record = item.item_record()?;
        let scope = match record.get(CAPTURES)? {
            Value::List(ids) => {
                let id = |id: &Value| Some(QueueId(id.as_i64()?.unsigned_abs()));
                Scope::Queues(ids.iter().filter_map(id).collect())
            }
            word if word.as_str() == Some("vhost") => Scope::Vhost,
            _ => Scope::Limits,
        };
        let inherited = [USER, TIME, GROUP, VHOST, IS_LOST];
        let fields = record.0.iter().filter(|(name, _)| inherited.contains(&name.as_str()));
        Some(Capture {
            vhost: item.home_vhost(),
            scope,
            record: Table(fields.cloned().collect()),
            room: trash_record::number(record, ROOM),
            since: now,
        })
    }
}

/// The record of an item that takes no more messages.
pub(super) fn closed(record: &Table) -> Table {
    let is_kept = |(name, _): &&(String, Value)| ![CAPTURES, CUT_FROM, CUT_END].contains(&&**name);
    Table(record.0.iter().filter(is_kept).cloned().collect())
}

impl Queue {
    /// The queue from which this item still gets what a limit cuts off.
    fn cut_from(&self) -> Option<QueueId> {
        Some(QueueId(self.item_record()?.get(CUT_FROM)?.as_i64()?.unsigned_abs()))
    }
}

impl Catalog {
    /// Whether an item stands for a capture.
    pub(crate) fn is_capture(&self, item: QueueId) -> bool {
        self.captures.contains_key(&item)
    }

    /// The newest capture of a virtual host that `covers` accepts.
    fn capture_in(&self, vhost: &str, covers: impl Fn(&Scope) -> bool) -> Option<QueueId> {
        let mut all = self.captures.iter().rev();
        all.find(|(_, it)| *it.vhost == *vhost && covers(&it.scope)).map(|(id, _)| *id)
    }

    /// The first fields of the item for a deleted queue that a capture covers.
    pub(super) fn captured_record(&self, queue: &Queue) -> Option<Table> {
        let item = self.capture_in(&queue.vhost, |scope| match scope {
            Scope::Queues(ids) => !queue.is_trash() && ids.contains(&queue.id),
            Scope::Vhost => !matches!(queue.def.lifetime, Lifetime::Exclusive(_)),
            Scope::Limits => false,
        })?;
        Some(self.captures.get(&item)?.record.clone())
    }
}

impl TopologyEditor<'_> {
    /// See [`TrashOp::Capture`](isthmus_model::trash::TrashOp::Capture).
    pub(super) fn begin_capture(
        &mut self,
        vhost: &Arc<str>,
        captured: Captured,
        mut record: Table,
    ) -> Result<QueueId, CommandError> {
        check_record(&record)?;
        let missing = || CommandError::NotFound(format!("vhost '{vhost}' not found"));
        if !self.catalog.has_vhost(vhost) {
            return Err(missing());
        }
        let scope = match &captured {
            Captured::Queues { deleted, .. } => {
                Value::List(deleted.iter().map(|id| Value::Uint(id.0)).collect())
            }
            Captured::Limits => Value::String("limits".to_owned()),
            Captured::Vhost => {
                // Release 0.5 would list the virtual host of the trash.
                if !self.turn.has_newest_format() {
                    trash_record::set(&mut record, IS_LOST, Value::Bool(true));
                } else {
                    trash_record::set(&mut record, VHOST, Value::String(vhost.to_string()));
                }
                Value::String("vhost".to_owned())
            }
        };
        trash_record::set(&mut record, CAPTURES, scope);
        trash_record::set(&mut record, GROUP, Value::Uint(self.catalog.next_queue.0));
        let item = self.open_item(vhost, record, false).ok_or_else(missing)?.id;
        self.continue_capture(item);
        if let Captured::Queues { drained, .. } = captured {
            drained.into_iter().for_each(|id| self.capture_drain(item, id));
        }
        Ok(item)
    }

    fn capture_drain(&mut self, item: QueueId, id: QueueId) {
        let Some((capture, queue)) = self.catalog.captures.get(&item).zip(self.queues.get(id))
        else {
            return;
        };
        // The service records what it discards.
        if capture.record.get(IS_LOST).is_none() && queue.messages() > 0 {
            let mut record = capture.record.clone();
            trash_record::set(&mut record, IS_DRAIN, Value::Bool(true));
            trash_record::add_declaration(&mut record, &queue.def, queue.attributes());
            self.begin_cut(id, record);
        }
    }

    /// Follows what the record of an item says that it captures.
    pub(in crate::dispatcher::topology) fn continue_capture(&mut self, item: QueueId) {
        let (Some(queue), now) = (self.queues.get(item), self.turn.clock.monotonic) else { return };
        self.catalog.captures.extend(Capture::of(queue, now).map(|capture| (item, capture)));
        let end = queue.item_record().map_or(0, |record| trash_record::number(record, CUT_END));
        if let Some(source) = queue.cut_from().and_then(|id| self.queues.get_mut(id)) {
            source.rare_mut().cut = Some(Cut::new(Some(item), end, now));
        }
    }

    /// Stops what a deleted item has captured. What its cut would still have kept is a loss.
    pub(super) fn forget_capture(&mut self, item: &Queue) {
        self.catalog.captures.remove(&item.id);
        let source = item.cut_from().and_then(|id| self.queues.get_mut(id));
        if let Some(cut) = source.and_then(|source| source.rare_mut().cut.as_mut()) {
            cut.item = cut.item.filter(|id| *id != item.id);
        }
    }

    /// See [`TrashOp::Close`](isthmus_model::trash::TrashOp::Close).
    pub(super) fn close_item(&mut self, item: QueueId) {
        let Some(queue) = self.queues.get(item) else { return };
        let (source, record) = (queue.cut_from(), queue.item_record().map(|it| closed(it)));
        let was_capture = self.catalog.captures.remove(&item).is_some();
        let Some(record) = record.filter(|_| was_capture || source.is_some()) else { return };
        if was_capture {
            let is_part = |id: &QueueId| {
                let record = self.queues.get(*id).and_then(Queue::item_record);
                *id != item && record.is_some_and(|it| trash_record::number(it, GROUP) == item.0)
            };
            for part in Vec::from_iter(self.catalog.trash.range(item..).copied().filter(is_part)) {
                self.close_item(part);
            }
        }
        if let Some(source) = source.and_then(|id| self.queues.get_mut(id)) {
            source.rare_mut().cut.take_if(|cut| cut.item == Some(item));
        }
        let attributes = Table(vec![(TRASH_RECORD.to_owned(), Value::Map(record))]);
        self.queues.change_attributes(self.turn, item, attributes);
        self.finish_item(NewItem { id: item, entry: self.turn.proposals.next_number() });
    }

    /// The first fields of the item for a queue that a new expiry has deleted, if it has a cut.
    pub(super) fn record_of_expired(&self, queue: &Queue) -> Option<Table> {
        queue.rare().filter(|rare| rare.has_expired && queue.has_new_expiry())?;
        let cut = queue.cut()?.item.and_then(|item| self.queues.get(item)?.item_record());
        let user = cut.and_then(|record| record.get(USER)?.as_str()).unwrap_or_default();
        let mut record = trash_record::new(user, self.turn.unix_time().as_millis(), 0);
        trash_record::set(&mut record, EXPIRES, Value::Uint(queue.options().expires_ms?));
        if cut.is_none() {
            trash_record::set(&mut record, IS_LOST, Value::Bool(true));
        }
        Some(record)
    }

    /// Ends the cut of a queue, if it has one.
    pub(crate) fn end_cut(&mut self, id: QueueId) {
        let queue = self.queues.get_mut(id).filter(|queue| queue.cut().is_some());
        if let Some(item) = queue.and_then(|queue| queue.rare_mut().cut.take()?.item) {
            self.close_item(item);
        }
    }

    /// Keeps the messages that a queue has now if they are discarded, until none has been for a while.
    pub(crate) fn begin_cut(&mut self, id: QueueId, mut record: Table) {
        self.end_cut(id);
        let Some(queue) = self.queues.get_mut(id) else { return };
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        // Messages still arrive until the service has noticed the deletion.
        let end = if record.get(IS_DRAIN).is_some() { ALL_SEQUENCES } else { queue.next };
        queue.rare_mut().cut = Some(Cut::new(None, end, self.turn.clock.monotonic));
        if record.get(IS_LOST).is_none() {
            trash_record::set(&mut record, CUT_FROM, Value::Uint(id.0));
            trash_record::set(&mut record, CUT_END, Value::Uint(end));
            if let Some(item) = self.open_trash(&vhost, &name, record) {
                self.continue_capture(item.id);
            }
        }
    }

    /// Keeps what the limits of a queue are about to cut off, if a capture asks for that.
    fn capture_limits(&mut self, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.queues.get(id).filter(|queue| queue.is_listed()) else { return };
        let capture = self.catalog.capture_in(&queue.vhost, |scope| *scope == Scope::Limits);
        let Some(capture) = capture.and_then(|item| self.catalog.captures.get_mut(&item)) else {
            return;
        };
        if !queue.exceeds_limits(ledger, self.turn.clock.log) {
            return;
        }
        let mut record = capture.record.clone();
        record.0.retain(|(name, _)| name != GROUP);
        trash_record::set(&mut record, IS_CUT, Value::Bool(true));
        if queue.stream().is_none() {
            return self.begin_cut(id, record);
        }
        // A stream has no gaps, so the trash gets all of it. The copy shares its segments.
        let (_, bytes) = queue.size();
        if bytes > capture.room || record.get(IS_LOST).is_some() || !self.turn.has_newest_format() {
            trash_record::set(&mut record, IS_LOST, Value::Bool(true));
            return self.begin_cut(id, record);
        }
        capture.room -= bytes;
        trash_record::set(&mut record, BYTES, Value::Uint(bytes));
        trash_record::add_declaration(&mut record, &queue.def, queue.attributes());
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        self.copy_stream(&vhost, id, trash_record::named(record, &name));
    }
}

impl Dispatcher {
    /// Looks at the queues whose limits may have changed, before any of them is served.
    #[inline]
    pub(crate) fn capture_changed_limits(&mut self, ledger: &Ledger) {
        while let Some(id) = self.queues.reconfigured.pop() {
            if !self.catalog.captures.is_empty() {
                self.topology_editor().capture_limits(ledger, id);
            }
        }
    }

    /// For how long an open item has had nothing to wait for, as far as this term knows; `None` if it
    /// is closed.
    pub(super) fn idle_time_of(&self, item: &Queue) -> Option<std::time::Duration> {
        let now = self.turn.clock.monotonic;
        let since = match self.catalog.captures.get(&item.id) {
            Some(Capture { scope: Scope::Queues(ids), .. })
                if ids.iter().any(|id| self.is_being_drained(*id)) =>
            {
                now
            }
            Some(capture) => capture.since,
            None => match self.queues.get(item.cut_from()?) {
                Some(source) if source.cut().is_some_and(|cut| cut.item == Some(item.id)) => {
                    let active_at = source.cut().filter(|_| !source.has_new_expiry());
                    active_at.map_or(now, |cut| cut.active_at)
                }
                _ => Time(0),
            },
        };
        Some(now.since(since))
    }

    /// Whether the trash keeps what a service [discards](isthmus_model::LeaseEnd::Discard) from a queue.
    pub fn keeps_discards_of(&self, vhost: &str, name: &str) -> bool {
        let queue = self.catalog.topology.queue(vhost, name).ok();
        let cut = queue.and_then(|entry| self.queues.get(entry.id)?.cut());
        cut.is_some_and(|cut| cut.item.is_some() && cut.end == ALL_SEQUENCES)
    }

    /// Whether a service has unbound a queue for a deletion, and still retries some of its messages.
    fn is_being_drained(&self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        let end = Destination::Queue(Arc::clone(&queue.def.name));
        let bindings = self.catalog.topology.bindings_to(&queue.vhost, &end);
        queue.cut().is_some_and(|cut| cut.end == ALL_SEQUENCES)
            && queue.messages() > 0
            && bindings.is_ok_and(|mut all| all.next().is_none())
    }

    /// Whether some queues still have the policies from before the latest change.
    pub fn is_applying_policies(&self) -> bool {
        self.catalog.policy_round.is_under_way()
    }
}
