//! The operations of the management API on the trash, and restoring an item in one step.

use std::sync::Arc;

use isthmus_model::trash::TrashOp;
use isthmus_model::{
    CommandError, Lifetime, QueueDef, QueueId, Reply, SessionId, Table, Token, TopologyObject,
};

use super::{ALL_SEQUENCES, FACT_BYTES, TrashItem};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{QueueEffect, without_deletion};
use crate::stream::Control;
use crate::topology::HOLDING_PREFIX;
use crate::trash_record::{self, Creators, IS_CUT, VHOST};
use crate::{Fact, Ledger};

/// The arguments with which a stream would lose again what a retention has cut off.
const RETENTION: [&str; 2] = ["x-max-age", "x-max-length-bytes"];

fn refusal<T>(text: String) -> Result<T, CommandError> {
    Err(CommandError::Precondition(text))
}

impl Dispatcher {
    /// Executes [`ManageOp::Trash`](isthmus_model::ManageOp::Trash).
    pub(crate) fn manage_trash(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        op: TrashOp,
    ) {
        let result = match op {
            TrashOp::Capture { vhost, captured, record } => {
                let begun = self.topology_editor().begin_capture(&vhost, captured, record);
                begun.map(|item| Reply::Messages(item.0))
            }
            TrashOp::Close(item) => {
                self.capture_changed_limits(ledger);
                self.topology_editor().close_item(item);
                Ok(Reply::Ok)
            }
            TrashOp::Delete(item) => {
                if self.catalog.trash.contains(&item) {
                    self.topology_editor().remove_queue(item);
                }
                Ok(Reply::Ok)
            }
            TrashOp::Return(item) => self.return_item(ledger, item),
            TrashOp::Restore { item, to } => {
                let facts = self.turn.proposals.facts_len();
                self.catalog.begin_change(session);
                let result = self.restore_item(ledger, item, to);
                self.catalog.end_change(&mut self.turn, facts);
                result
            }
            TrashOp::RestoreSessions(item) => self.restorable(ledger, item).map(|item| {
                for session in trash_record::sessions(&item.record) {
                    self.client_manager().restore_client(&item.vhost, session);
                }
                Reply::Ok
            }),
        };
        self.sessions.answer_committed(&mut self.turn, session, token, result);
    }

    /// An item that is complete and unused, and whose virtual host exists.
    fn restorable(&self, ledger: &Ledger, id: QueueId) -> Result<TrashItem, CommandError> {
        let Some(item) = self.trash_item(ledger, id) else {
            return Err(CommandError::NotFound(format!("item {id} is not in the trash")));
        };
        let is_filling = self.catalog.filling.iter().any(|(new, _)| new.id == id);
        if item.idle.is_some() || item.is_read || is_filling {
            return refusal(format!("item {id} is in use; try again"));
        }
        if !self.catalog.has_vhost(&item.vhost) {
            let vhost = &item.vhost;
            return refusal(format!("vhost '{vhost}' does not exist; restore or create it first"));
        }
        Ok(item)
    }

    fn return_item(&mut self, ledger: &Ledger, id: QueueId) -> Result<Reply, CommandError> {
        let item = self.restorable(ledger, id)?;
        let mut record = (*item.record).clone();
        record.0.retain(|(name, _)| name != VHOST);
        let mut editor = self.topology_editor();
        let Some(new) = editor.move_item(&item.vhost, id, record, item.is_stream) else {
            return refusal(format!("item {id} cannot return to vhost '{}'", item.vhost));
        };
        editor.remove_queue(id);
        Ok(Reply::Messages(new.0))
    }

    fn restore_item(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        to: Option<Arc<str>>,
    ) -> Result<Reply, CommandError> {
        let item = self.restorable(ledger, id)?;
        let (Some(held), Some((def, attributes))) =
            (ledger.queue(id), trash_record::declaration(&item.record))
        else {
            return refusal(format!("item {id} has no definition; restore it to another queue"));
        };
        let (is_renamed, is_cut) = (to.is_some(), item.record.get(IS_CUT).is_some());
        let mut def = QueueDef { name: to.unwrap_or_else(|| Arc::clone(&def.name)), ..def };
        if is_cut {
            def.arguments.0.retain(|(name, _)| !RETENTION.contains(&name.as_str()));
            self.check_no_retention(&item, &def)?;
        }
        let target = self.unused_queue(&item, def, attributes, is_renamed)?;
        let Some(queue) = self.queues.get_mut(target) else { return Ok(Reply::Messages(0)) };
        let (room, name) = (queue.room(), Arc::clone(&queue.def.name));
        // The size of an item includes the heads, so it only approximates that of the bodies.
        let body_bytes = || held.runs.iter().map(crate::Part::body_bytes).sum::<u64>();
        if !item.is_stream && (item.messages > room.messages || body_bytes() > room.bytes) {
            return refusal(format!("queue '{name}' has no room for {} messages", item.messages));
        }
        queue.next = held.next;
        let waiting = if item.is_stream { 0 } else { item.messages };
        queue.pending += waiting;
        let fact = match queue.stream_mut().zip(held.stream.as_deref()) {
            Some((stream, held)) => {
                stream.take_state(held);
                Fact::CopyStream { from: id, to: target }
            }
            None => Fact::Trash { queue: id, first: 0, len: ALL_SEQUENCES, to: target },
        };
        queue.set_policies(queue.policies().clone());
        self.turn.proposals.add(fact, FACT_BYTES);
        if is_renamed {
            // It is no shard any more.
            self.queues.set_stream_control(&mut self.turn, target, Control::default());
        }
        let effect = QueueEffect::Restored { queue: target, end: held.next, messages: waiting };
        self.turn.proposals.after_next(effect);
        self.topology_editor().remove_queue(id);
        Ok(Reply::Messages(item.messages))
    }

    /// Refuses a stream from which a retention would remove the restored messages again.
    fn check_no_retention(&self, item: &TrashItem, def: &QueueDef) -> Result<(), CommandError> {
        let existing = self.catalog.topology.queue(&item.vhost, &def.name).ok();
        let def = existing.map_or(def, |entry| &*entry.def);
        let options = self.catalog.policies.of_queue(&item.vhost, def).stream_options(def, None);
        if options.age_ms_max.or(options.bytes_max).is_none() {
            return Ok(());
        }
        refusal(format!(
            "stream '{}' has a retention, which would remove the messages again; restore to a new \
             stream that no such policy matches",
            def.name
        ))
    }

    /// The queue of `def`, if it has never had a message. It is created if it is missing.
    fn unused_queue(
        &mut self,
        item: &TrashItem,
        def: QueueDef,
        attributes: Table,
        is_renamed: bool,
    ) -> Result<QueueId, CommandError> {
        let (vhost, name) = (&item.vhost, Arc::clone(&def.name));
        if let Ok(id) = self.catalog.topology.queue(vhost, &name).map(|entry| entry.id) {
            self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
            let is_unused = self.queues.get(id).is_some_and(|queue| {
                queue.next == 1 && queue.is_durable() && queue.stream().is_some() == item.is_stream
            });
            return match is_unused && !self.catalog.is_dying(id) {
                true => Ok(id),
                false => refusal(format!("there is a new queue or stream named '{name}'")),
            };
        }
        if name.strip_prefix(HOLDING_PREFIX).is_some_and(|exchange| !exchange.is_empty()) {
            return refusal("their delayed exchange does not exist".to_owned());
        }
        if def.lifetime != Lifetime::Durable {
            return refusal(format!("queue '{name}' is not durable"));
        }
        let (id, def, topology) =
            (self.catalog.next_queue, Arc::new(def), &mut self.catalog.topology);
        match is_renamed {
            true => topology.declare_queue(vhost, Arc::clone(&def), id)?,
            false => topology.declare_system_queue(vhost, Arc::clone(&def), id)?,
        };
        self.topology_editor().add_queue(vhost, def);
        let deleted = TopologyObject::Queue(Arc::clone(&item.queue));
        let creator = Creators::read(&item.record).of_object(&deleted);
        self.topology_editor().set_creator(vhost, TopologyObject::Queue(name), creator);
        let attributes = without_deletion(attributes);
        if !attributes.is_empty() {
            self.queues.change_attributes(&mut self.turn, id, attributes);
        }
        Ok(id)
    }
}
