//! Declaring and looking up exchanges and queues.

use std::sync::Arc;

use isthmus_model::federation::{MESH, purpose};
use isthmus_model::internal::{GENERATED_PREFIX, is_direct_reply};
use isthmus_model::jms::{DEAD_LETTER_QUEUE, TOPIC_REFUSED};
use isthmus_model::{
    CommandError, ExchangeDef, Lifetime, QueueDef, QueueDescription, QueueId, REPLY_QUEUE_PREFIX,
    Reply, SessionId, SettingKey, SettingKind, Table,
};

use super::editor::holding_queue_of;
use super::{DECLARATION_BYTES, Declarations};
use crate::dedup::DedupOptions;
use crate::dispatcher::queues::check_attributes;
use crate::dispatcher::turn::check_nesting;
use crate::policy::check_timing;
use crate::topology::{
    Declared, DeclaredQueue, QueueEntry, SERVICE_STREAM_PREFIX, check_client_queue_name,
    is_relaxed_match, is_service_queue,
};
use crate::{Fact, Ledger};

/// Who gives a queue its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Declarer {
    Client,
    Broker,
}

/// Refuses a stream that would not be permanent.
pub(super) fn check_stream(def: &QueueDef, by: Declarer) -> Result<(), CommandError> {
    let is_temporary = by == Declarer::Broker && !def.name.starts_with(SERVICE_STREAM_PREFIX);
    if is_temporary || def.lifetime != Lifetime::Durable || def.auto_delete {
        let text = "a temporary queue or a subscription cannot be a stream";
        return Err(CommandError::Precondition(text.to_owned()));
    }
    Ok(())
}

/// A mesh's proxy for replies gives way to its client, which has reconnected to this member.
fn gives_way(old: &QueueDef, new: &QueueDef, by: Declarer) -> bool {
    matches!(old.lifetime, Lifetime::Exclusive(_))
        && purpose(&old.arguments) == Some(MESH)
        && purpose(&new.arguments).is_none()
        && (by == Declarer::Broker || check_client_queue_name(&new.name).is_ok())
}

impl Declarations<'_> {
    pub(crate) fn declare_generated_queue(
        &mut self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        prefix: &str,
        def: QueueDef,
    ) -> Result<Reply, CommandError> {
        let name = self.catalog.queue_names.make(prefix);
        let def = QueueDef { name, ..def };
        self.declare_queue(ledger, vhost, def, Declarer::Broker)
    }

    pub(crate) fn declare_queue(
        &mut self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        mut def: QueueDef,
        by: Declarer,
    ) -> Result<Reply, CommandError> {
        check_nesting(&def.arguments)?;
        if def.is_stream() {
            check_stream(&def, by)?;
        }
        let namesake = self.catalog.topology.queue(vhost, &def.name).ok();
        let is_replaced = |old: &&QueueEntry| {
            self.catalog.dying.contains(&old.id) || gives_way(&old.def, &def, by)
        };
        if let Some(old) = namesake.filter(is_replaced).map(|old| old.id) {
            self.topology_editor().remove_queue(old);
        }
        if self.catalog.topology.queue(vhost, &def.name).is_err() {
            self.check_queue_limit(ledger, vhost, &def.name, 1)?;
            let is_permanent = def.lifetime == Lifetime::Durable && !def.auto_delete;
            if &*def.name == DEAD_LETTER_QUEUE && !is_permanent {
                return Err(CommandError::Precondition(format!(
                    "queue '{DEAD_LETTER_QUEUE}' holds persistent dead letters: declare it as \
                     durable, and neither exclusive nor auto-delete"
                )));
            }
            DedupOptions::of(&def.arguments).map_err(CommandError::Precondition)?;
            check_timing(&def.arguments).map_err(|error| {
                CommandError::Precondition(format!("invalid arg for queue '{}': {error}", def.name))
            })?;
        }
        // Queues declared one after the other mostly have the same options, and share them.
        def.options.share(&self.catalog.declared_last);
        self.catalog.declared_last = def.options.clone();
        // Routing, the queue and the log share one definition.
        let (id, def) = (self.catalog.next_queue, Arc::new(def));
        let declared = match by {
            Declarer::Broker => {
                self.catalog.topology.declare_system_queue(vhost, Arc::clone(&def), id)?
            }
            Declarer::Client => self.catalog.topology.declare_queue(vhost, Arc::clone(&def), id)?,
        };
        self.stats.counters.queues_declared += 1;
        let name = Arc::clone(&def.name);
        if let DeclaredQueue::Existing(id) = declared {
            self.queues.mark_used(self.turn, id);
            return Ok(self.queue_reply(id, name, false));
        }
        if let Lifetime::Exclusive(owner) = def.lifetime
            && let Some(session) = self.sessions.get_mut(owner)
        {
            session.exclusive_queues.insert(id, ());
        }
        self.topology_editor().add_queue(vhost, def);
        Ok(self.queue_reply(id, name, true))
    }

    /// Refuses `count` more queues if they would exceed the limit of the virtual host.
    pub(super) fn check_queue_limit(
        &self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        name: &str,
        count: usize,
    ) -> Result<(), CommandError> {
        let limits = SettingKey::of_vhost(SettingKind::VhostLimit, vhost, "");
        let limit = ledger.settings().get(&limits).and_then(|limits| limits.get("max-queues"));
        // A negative number stands for no limit.
        let Some(max) = limit.and_then(|max| usize::try_from(max.as_i64()?).ok()) else {
            return Ok(());
        };
        let is_exempt = is_service_queue(name) || is_direct_reply(name);
        if self.catalog.topology.limited_queue_count(vhost)? + count <= max || is_exempt {
            return Ok(());
        }
        Err(CommandError::Limit(format!(
            "cannot declare queue '{name}': queue limit in vhost '{vhost}' ({max}) is reached"
        )))
    }

    /// Declares an exchange, with a holding queue if it delays messages.
    pub(crate) fn declare_exchange(
        &mut self,
        vhost: &Arc<str>,
        def: ExchangeDef,
    ) -> Result<Reply, CommandError> {
        check_nesting(&def.arguments)?;
        let declared = self.catalog.topology.declare_exchange(vhost, def.clone())?;
        if declared == Declared::New {
            self.catalog.apply_exchange_policy(vhost, &def.name);
            // The mesh's reply routes must not outlive their leader.
            if purpose(&def.arguments) != Some(MESH) {
                self.catalog.topology.mark_stored(vhost, &def.name);
            }
        }
        let is_stored = self.catalog.topology.is_stored(vhost, &def.name);
        let holding = def.delayed.then(|| holding_queue_of(&def.name, is_stored));
        if declared == Declared::New && is_stored {
            let vhost = Arc::clone(vhost);
            self.turn.proposals.add(Fact::DeclareExchange { vhost, def }, DECLARATION_BYTES);
        }
        if let Some(holding) = holding {
            self.topology_editor().declare_holding(vhost, holding)?;
        }
        Ok(Reply::Ok)
    }

    /// Declares a queue, which has sticky groups if it is new.
    pub(crate) fn declare_sticky_queue(
        &mut self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        mut def: QueueDef,
    ) -> Result<Reply, CommandError> {
        def.arguments.0.retain(|(name, _)| name != TOPIC_REFUSED);
        self.fill_in_queue_type(ledger, vhost, &mut def);
        let reply = self.declare_queue(ledger, vhost, def, Declarer::Client)?;
        if let Reply::Queue { name, is_new: true, .. } = &reply {
            self.queues.make_sticky(self.turn, self.catalog.topology.queue(vhost, name)?.id);
        }
        Ok(reply)
    }

    /// Declares a queue for a client, under a generated name if it has none. A new one gets `attributes`.
    pub(crate) fn declare_queue_with(
        &mut self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        mut def: QueueDef,
        attributes: Table,
    ) -> Result<Reply, CommandError> {
        check_attributes(&attributes)?;
        if def.is_stream() && !attributes.is_empty() {
            let text = format!("stream '{}' cannot have the attributes of a queue", def.name);
            return Err(CommandError::Precondition(text));
        }
        def.arguments.0.retain(|(name, _)| name != TOPIC_REFUSED);
        if self.turn.options.relaxes_redeclaration
            && let Ok(existing) = self.catalog.topology.queue(vhost, &def.name)
            && !self.catalog.is_dying(existing.id)
            && is_relaxed_match(&existing.def, &def)
        {
            def = (*existing.def).clone();
        }
        self.fill_in_queue_type(ledger, vhost, &mut def);
        let reply = if def.name.is_empty() {
            self.declare_generated_queue(ledger, vhost, GENERATED_PREFIX, def)?
        } else {
            self.declare_queue(ledger, vhost, def, Declarer::Client)?
        };
        if let Reply::Queue { name, is_new: true, .. } = &reply
            && !attributes.is_empty()
        {
            let queue = self.catalog.topology.queue(vhost, name)?.id;
            self.queues.change_attributes(self.turn, queue, attributes);
        }
        Ok(reply)
    }

    /// As [`Declarations::look_up_queue`], and renews the queue's `x-expires`.
    pub(crate) fn declare_passively(
        &mut self,
        id: SessionId,
        vhost: &str,
        name: &str,
    ) -> Result<Reply, CommandError> {
        let reply = self.look_up_queue(id, vhost, name)?;
        if let Ok(queue) = self.catalog.topology.queue(vhost, name) {
            self.queues.renew_expiry(self.turn, queue.id);
        }
        Ok(reply)
    }

    /// How many messages and consumers a queue has.
    pub(crate) fn look_up_queue(
        &self,
        id: SessionId,
        vhost: &str,
        name: &str,
    ) -> Result<Reply, CommandError> {
        // Anybody with a reply-to address may ask whether the reply is still awaited.
        if name.starts_with(REPLY_QUEUE_PREFIX) {
            let entry = self.catalog.topology.queue(vhost, name)?;
            return Ok(self.queue_reply(entry.id, Arc::clone(&entry.def.name), false));
        }
        let (queue, name) = self.catalog.usable_queue(self.sessions, id, name)?;
        Ok(self.queue_reply(queue, name, false))
    }

    /// How a queue is, in full.
    pub(crate) fn describe_queue(
        &self,
        session: SessionId,
        name: &str,
    ) -> Result<Reply, CommandError> {
        let (id, name) = self.catalog.usable_queue(self.sessions, session, name)?;
        let Some(queue) = self.queues.get(id) else {
            return Err(CommandError::NotFound(format!("no queue '{name}'")));
        };
        // Amazon SQS counts these as visible.
        let timed_out = queue.leased().map_or(0, |leased| leased.hidden.timed_out());
        Ok(Reply::QueueDescription(Box::new(QueueDescription {
            id,
            ready: queue.size().0 + timed_out,
            taken: queue.unacked() - timed_out,
            delayed: queue.stats().delayed,
            attributes: queue.attributes().cloned().unwrap_or_default(),
            is_durable: queue.is_durable(),
            is_exclusive: matches!(queue.def.lifetime, Lifetime::Exclusive(_)),
            auto_delete: queue.def.auto_delete,
            consumers: queue.consumers.len() as u32,
            arguments: queue.def.arguments.clone(),
            options: Box::new(queue.options().clone()),
        })))
    }

    pub(crate) fn queue_reply(&self, id: QueueId, name: Arc<str>, is_new: bool) -> Reply {
        let queue = self.queues.get(id);
        Reply::Queue {
            name,
            ready: queue.map_or(0, |q| q.size().0),
            consumers: queue.map_or(0, |q| q.consumers.len() as u32),
            is_new,
        }
    }
}
