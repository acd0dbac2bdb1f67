//! Creating queues, virtual hosts and exchanges that the broker has decided on.

use std::sync::Arc;

use isthmus_model::internal::parking_queue;
use isthmus_model::{Lifetime, QueueDef, QueueId, SharedOptions, Table, TopologyObject};

use super::{DECLARATION_BYTES, TopologyEditor};
use crate::dispatcher::advisories::Change;
use crate::dispatcher::queues::Queue;
use crate::policy::{durable_queue, rabbitmq_version};
use crate::topology::{Declared, TopologyError, holding_queue};
use crate::{Fact, Ledger};

/// The holding queue of an exchange, which lasts as long as the exchange. For that of a virtual host,
/// the exchange's name is empty.
pub(super) fn holding_queue_of(exchange: &str, durable: bool) -> QueueDef {
    QueueDef {
        name: holding_queue(exchange).into(),
        lifetime: if durable { Lifetime::Durable } else { Lifetime::Volatile },
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    }
}

impl TopologyEditor<'_> {
    /// Takes over the ledger's queues and policies, at the beginning of a term.
    pub(crate) fn recover(&mut self, ledger: &Ledger) {
        self.follow_rabbitmq_version(ledger);
        for vhost in ledger.topology().stored_vhosts() {
            let entries = ledger.topology().all_queues_by_id(vhost).unwrap_or_default();
            self.queues.reserve(entries.len());
            for entry in entries {
                let (id, def) = (entry.id, Arc::clone(&entry.def));
                let queue = Queue::new(vhost, def, id, self.turn);
                self.catalog.trash.extend(queue.is_trash().then_some(id));
                if self.queues.recover(ledger, queue) {
                    self.catalog.dying.insert(id);
                }
                self.queues.mark_used(self.turn, id);
                self.catalog.serve_once_matched(self.turn, self.queues, vhost, id);
                self.stats.update_queue(self.turn, self.queues, id);
            }
        }
        for item in self.catalog.trash.clone() {
            self.continue_capture(item);
        }
        self.recover_shards(ledger);
        self.catalog.apply_all_policies(self.turn, self.queues, ledger);
        for vhost in ledger.topology().vhosts() {
            self.declare_own_exchange(vhost);
        }
    }

    /// Gives all queues the rules of the RabbitMQ version that is committed.
    pub(crate) fn follow_rabbitmq_version(&mut self, ledger: &Ledger) {
        self.turn.options.rabbitmq.follows_4_3 = rabbitmq_version::is_4_3(ledger.settings());
        for id in self.queues.ids().collect::<Vec<_>>() {
            if self.queues.get_mut(id).is_some_and(|it| it.follow_rabbitmq(self.turn, ledger)) {
                self.queues.mark_dirty(id);
            }
        }
    }

    /// Declares the broker's exchange in a virtual host.
    fn declare_own_exchange(&mut self, vhost: &str) {
        if let Some(name) = self.turn.options.own_exchange {
            // It fails only if the virtual host is gone, and then nobody needs it.
            self.catalog.topology.declare_own_exchange(vhost, name).ok();
        }
    }

    /// See [`crate::Dispatcher::declare_vhost`].
    pub(crate) fn declare_vhost(&mut self, name: &str) {
        if self.catalog.topology.declare_vhost(name) == Declared::New {
            self.turn.proposals.add(Fact::DeclareVhost(name.into()), name.len() as u64);
            self.declare_own_exchange(name);
            self.stats.losses.disown(self.turn, name);
        }
    }

    /// Adds a queue that the topology has under the next id.
    pub(super) fn add_queue(&mut self, vhost: &Arc<str>, def: Arc<QueueDef>) {
        let id = self.catalog.next_queue;
        self.catalog.next_queue = QueueId(id.0 + 1);
        self.stats.advisories.note(vhost, || Change::Queue(id));
        self.catalog.searches.queue_changed(&def);
        if def.lifetime == Lifetime::Durable {
            let (vhost, def) = (Arc::clone(vhost), Arc::clone(&def));
            self.turn.proposals.add(Fact::DeclareQueue { vhost, id, def }, DECLARATION_BYTES);
        }
        let mut queue = Queue::new(vhost, def, id, self.turn);
        self.stats.counters.queues_created += u64::from(!queue.is_trash());
        queue.set_policies(self.catalog.policies.of_queue(vhost, &queue.def));
        self.stats.note_defined(&queue);
        self.stats.events.note_new_queue(&queue);
        self.queues.insert(queue);
        self.queues.configure_deduplication(self.turn, id);
        self.queues.log_ttl(self.turn, id, None);
        self.queues.mark_used(self.turn, id);
    }

    /// Logs the declaration of a non-durable queue. The caller logs its bindings.
    pub(crate) fn store_queue(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get(id) else { return };
        let (vhost, def) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def));
        self.catalog.topology.mark_queue_stored(&vhost, &def.name);
        let object = TopologyObject::Queue(Arc::clone(&def.name));
        let fact = Fact::DeclareQueue { vhost: Arc::clone(&vhost), id, def };
        self.turn.proposals.add(fact, DECLARATION_BYTES);
        self.log_creator(&vhost, object);
        self.queues.mark_stored(self.turn, id);
    }

    /// Declares the holding queue of a virtual host if it has none. It comes with the first delayed
    /// message, in the same entry, and stays.
    pub(crate) fn declare_holding_queue_of_vhost(&mut self, vhost: &Arc<str>) {
        // It fails only if the virtual host does not exist; then routing refuses the message.
        self.declare_holding(vhost, holding_queue_of("", true)).ok();
    }

    pub(super) fn declare_holding(
        &mut self,
        vhost: &Arc<str>,
        def: QueueDef,
    ) -> Result<(), TopologyError> {
        if self.catalog.topology.queue(vhost, &def.name).is_err() {
            let def = Arc::new(def);
            self.catalog.topology.declare_system_queue(
                vhost,
                Arc::clone(&def),
                self.catalog.next_queue,
            )?;
            self.add_queue(vhost, def);
        }
        Ok(())
    }

    /// The queue of this name, which the broker creates if it is missing. The limit on queues does not
    /// apply: messages would be lost.
    pub(crate) fn ensure_durable_queue(&mut self, vhost: &Arc<str>, name: &str) -> Option<QueueId> {
        match self.catalog.topology.queue(vhost, name).map(|entry| entry.id) {
            Ok(id) if self.catalog.dying.contains(&id) => self.remove_queue(id),
            Ok(id) => return Some(id),
            Err(_) => {}
        }
        let id = self.catalog.next_queue;
        let def = Arc::new(durable_queue(name));
        self.catalog.topology.declare_queue(vhost, Arc::clone(&def), id).ok()?;
        self.add_queue(vhost, def);
        self.queues.make_sticky(self.turn, id);
        self.bind_virtual_topic(id, false);
        Some(id)
    }

    /// The queue for the parked messages of `source`, and whether it is new.
    pub(crate) fn ensure_parking_queue(
        &mut self,
        vhost: &Arc<str>,
        source: &str,
    ) -> Option<(QueueId, bool)> {
        let name = parking_queue(source);
        if let Ok(entry) = self.catalog.topology.queue(vhost, &name) {
            return Some((entry.id, false));
        }
        let (id, def) = (self.catalog.next_queue, Arc::new(durable_queue(&name)));
        self.catalog.topology.declare_system_queue(vhost, Arc::clone(&def), id).ok()?;
        self.add_queue(vhost, def);
        Some((id, true))
    }

    /// Creates a queue again that `expires-when-empty` may have deleted while a message for it was
    /// delayed.
    pub(crate) fn restore_idle_queue(&mut self, vhost: &Arc<str>, name: &str) {
        let entry = self.catalog.topology.queue(vhost, name).ok();
        if entry.is_some_and(|entry| !self.catalog.is_dying(entry.id)) {
            return;
        }
        let policies = self.catalog.policies.of_new_queue(vhost, name);
        if policies.definition().is_some_and(|policy| policy.expires_when_empty_ms.is_some()) {
            self.ensure_durable_queue(vhost, name);
        }
    }
}
