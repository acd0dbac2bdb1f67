//! Reports the definitions that sessions change, for the audit log.
//!
//! Definitions are the contents of an export: settings, and durable exchanges, queues and bindings
//! that clients declare by name. A change is offered for recording before its entry is proposed,
//! and reported once that is committed, before its author gets the response.

use std::sync::Arc;

use isthmus_model::{
    BindingDef, ExchangeDef, Lifetime, QueueDef, SessionId, SettingKey, SettingKind, Table,
    TopologyChange, TopologyObject,
};

use super::Catalog;
use crate::dispatcher::queues::{Queue, Queues};
use crate::dispatcher::turn::Turn;
use crate::topology::Removed;
use crate::{Fact, Ledger};

/// The most deleted bindings that a change keeps. A queue can have a hundred thousand.
const BINDINGS_MAX: usize = 1000;

/// The most definitions that are collected from the steps of a deletion.
const COLLECTED_MAX: usize = 10_000;

/// The prefix of names that only the broker gives.
const RESERVED_PREFIX: &str = "amq.";

/// Something that is defined.
#[derive(Clone, Debug, PartialEq)]
pub enum Definition {
    /// A virtual host.
    Vhost(Arc<str>),
    /// An exchange.
    Exchange {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The exchange.
        def: Arc<ExchangeDef>,
    },
    /// A queue.
    Queue {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The queue.
        def: Arc<QueueDef>,
        /// What is set on it.
        attributes: Option<Arc<Table>>,
    },
    /// A binding.
    Binding {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The binding.
        def: BindingDef,
    },
    /// A setting.
    Setting {
        /// Which.
        key: SettingKey,
        /// Its value.
        value: Arc<Table>,
    },
}

impl Definition {
    /// `None` unless it is an exchange, a queue or a binding.
    pub fn object(&self) -> Option<TopologyObject> {
        Some(match self {
            Definition::Exchange { def, .. } => TopologyObject::Exchange(Arc::clone(&def.name)),
            Definition::Queue { def, .. } => TopologyObject::Queue(Arc::clone(&def.name)),
            Definition::Binding { def, .. } => TopologyObject::Binding(def.clone()),
            Definition::Vhost(_) | Definition::Setting { .. } => return None,
        })
    }
}

/// What one command has changed.
#[derive(Debug)]
pub struct DefinitionChange {
    /// Whose command it was.
    pub session: SessionId,
    /// What is defined since.
    pub added: Vec<Definition>,
    /// What was defined before, in the order in which it can be defined again. A setting or queue
    /// that was changed is in both lists.
    pub removed: Vec<Definition>,
    /// Whether everything that was removed is in the list.
    pub is_complete: bool,
    /// What is partly deleted now. The last step reports all that was removed, unless the next
    /// leader takes it.
    pub deleting: Option<Definition>,
    /// The messages that were purged, or deleted with their queue.
    pub messages: Option<DeletedMessages>,
    /// The audit log entry that is committed together with the change.
    pub audit: Option<AuditStamp>,
}

/// Messages that a client has deleted all at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedMessages {
    /// The virtual host of their queue.
    pub vhost: Arc<str>,
    /// Their queue.
    pub queue: Arc<str>,
    /// How many there were.
    pub count: u64,
}

impl DeletedMessages {
    /// `None` unless the queue is a durable one that users have declared.
    fn of(queue: &Queue, count: u64) -> Option<DeletedMessages> {
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        (count > 0 && queue.is_durable() && !is_own(&queue.def)).then_some(DeletedMessages {
            vhost,
            queue: name,
            count,
        })
    }
}

/// Identifies an entry of the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditStamp {
    /// Its ID.
    pub id: u64,
    /// Its time.
    pub unix_ms: u64,
}

impl DefinitionChange {
    pub(crate) fn new(session: SessionId) -> DefinitionChange {
        DefinitionChange {
            session,
            added: Vec::new(),
            removed: Vec::new(),
            is_complete: true,
            deleting: None,
            messages: None,
            audit: None,
        }
    }

    /// Adds what was removed from `vhost`, as far as it was durable.
    fn add_removed(&mut self, vhost: &Arc<str>, removed: &Removed, attributes: Option<Arc<Table>>) {
        let exchanges = removed
            .stored_exchanges
            .iter()
            .map(|def| Definition::Exchange { vhost: Arc::clone(vhost), def: Arc::clone(def) });
        self.removed.extend(exchanges);
        if let Some(queue) = &removed.queue {
            if queue.def.lifetime != Lifetime::Durable || is_own(&queue.def) {
                return;
            }
            let def = Arc::clone(&queue.def);
            self.removed.push(Definition::Queue { vhost: Arc::clone(vhost), def, attributes });
        }
        let bindings = removed.bindings.iter().take(BINDINGS_MAX);
        self.is_complete &= removed.bindings.len() <= BINDINGS_MAX;
        self.removed.extend(
            bindings.map(|def| Definition::Binding { vhost: Arc::clone(vhost), def: def.clone() }),
        );
    }

    /// Adds what `fact` defines.
    fn add_declared(&mut self, fact: &Fact) {
        if let Fact::QueueAttributes { attributes: set, .. } = fact
            && let Some(Definition::Queue { attributes, .. }) = self.added.last_mut()
        {
            *attributes = Some(Arc::clone(set));
        }
        self.added.push(match fact {
            Fact::DeclareVhost(name) => Definition::Vhost(Arc::clone(name)),
            Fact::DeclareExchange { vhost, def } if !def.name.starts_with(RESERVED_PREFIX) => {
                Definition::Exchange { vhost: Arc::clone(vhost), def: Arc::new(def.clone()) }
            }
            Fact::DeclareQueue { vhost, def, .. } if !is_own(def) => Definition::Queue {
                vhost: Arc::clone(vhost),
                def: Arc::clone(def),
                attributes: None,
            },
            Fact::Bind { vhost, def } => {
                Definition::Binding { vhost: Arc::clone(vhost), def: def.clone() }
            }
            Fact::Setting { key, value: Some(value) } => {
                Definition::Setting { key: key.clone(), value: Arc::clone(value) }
            }
            _ => return,
        });
    }
}

/// Whether only the broker declares this queue.
pub(super) fn is_own(def: &QueueDef) -> bool {
    def.name.starts_with(RESERVED_PREFIX)
}

/// Whether a change concerns definitions. Queues that the broker names, or that belong to a session,
/// are its own affair.
pub(crate) fn is_of_definitions(change: &TopologyChange) -> bool {
    match change {
        TopologyChange::DeclareExchange(_)
        | TopologyChange::DeleteExchange { .. }
        | TopologyChange::DeclareQueueFor { .. }
        | TopologyChange::DeclareQueueWith { .. }
        | TopologyChange::DeleteQueue { .. }
        | TopologyChange::Bind(_)
        | TopologyChange::Unbind(_) => true,
        TopologyChange::DeclareQueue(def) => !def.name.is_empty(),
        TopologyChange::LookUpExchange { .. }
        | TopologyChange::DeclareOwnQueue(_)
        | TopologyChange::MakeQueue { .. }
        | TopologyChange::LookUpQueue { .. }
        | TopologyChange::LookUpSendTarget(_)
        | TopologyChange::ForgetSendTarget { .. }
        | TopologyChange::DescribeQueue { .. }
        | TopologyChange::Check(_)
        | TopologyChange::ListUses { .. }
        | TopologyChange::LookUpVirtualTopics { .. }
        | TopologyChange::LookUpConsumerPolicy { .. }
        | TopologyChange::FindQueues { .. }
        | TopologyChange::LookUpBindings(_)
        | TopologyChange::SetQueueAttributes { .. }
        | TopologyChange::HoldQueue { .. }
        | TopologyChange::ReleaseQueue { .. } => false,
    }
}

impl Catalog {
    /// Notes from now on what is removed, as the work of `session`.
    pub(crate) fn begin_change(&mut self, session: SessionId) {
        self.changing = Some(Box::new(DefinitionChange::new(session)));
    }

    /// Records what was removed, if a client's command caused it.
    pub(super) fn note_removed(
        &mut self,
        vhost: &Arc<str>,
        removed: &Removed,
        attributes: Option<Arc<Table>>,
    ) {
        if let Some(change) = &mut self.changing {
            change.add_removed(vhost, removed, attributes);
        }
    }

    /// Records the messages of a queue that a client's command deletes.
    pub(super) fn note_messages(&mut self, queue: &Queue, count: u64) {
        if let Some(change) = &mut self.changing {
            change.messages = DeletedMessages::of(queue, count);
        }
    }

    /// Reports a purge: with the next entry, if its last step `is_logged`.
    pub(crate) fn report_purge(
        &mut self,
        turn: &mut Turn,
        session: SessionId,
        (queue, count): (&Queue, u64),
        is_logged: bool,
    ) {
        let messages = DeletedMessages::of(queue, count);
        let change = DefinitionChange { messages, ..DefinitionChange::new(session) };
        match is_logged {
            _ if change.messages.is_none() => {}
            true => turn.report_with_next(Box::new(change)),
            false => self.changes.push(change),
        }
    }

    /// Records that a client's command has partly deleted a queue or an exchange.
    pub(super) fn note_deleting(&mut self, definition: Option<Definition>) {
        if let Some(change) = &mut self.changing {
            change.deleting = definition;
        }
    }

    /// Notes the settings of super streams that the facts from number `from` on replace or remove.
    pub(crate) fn note_super_stream_settings(&mut self, turn: &Turn, ledger: &Ledger, from: usize) {
        let Some(change) = &mut self.changing else { return };
        let keys = turn.proposals.facts_since(from).iter().flat_map(|fact| match fact {
            Fact::Setting { key, .. } => vec![key.clone()],
            Fact::DeleteExchange { vhost, name } => {
                [SettingKind::ShardMap, SettingKind::DataStream]
                    .map(|kind| SettingKey::of_vhost(kind, vhost, name))
                    .into()
            }
            _ => Vec::new(),
        });
        change.removed.extend(keys.filter_map(|key| {
            let value = Arc::clone(ledger.settings().get(&key)?);
            Some(Definition::Setting { key, value })
        }));
    }

    /// The change that has begun is over; the next entry has its facts from number `from` on. It is
    /// reported with that entry.
    pub(crate) fn end_change(&mut self, turn: &mut Turn, from: usize) {
        let Some(mut change) = self.changing.take() else { return };
        self.collect_steps(&mut change);
        let facts = turn.proposals.facts_since(from);
        // Without a fact, whatever has changed was transient.
        if !facts.is_empty() {
            facts.iter().for_each(|fact| change.add_declared(fact));
            turn.report_with_next(change);
        }
    }

    /// Moves what the steps of a deletion remove to its last step.
    fn collect_steps(&mut self, change: &mut DefinitionChange) {
        if change.deleting.is_some() {
            let collected = self.removed_in_steps.entry(change.session).or_default();
            collected.append(&mut change.removed);
            collected.truncate(COLLECTED_MAX);
        } else if let Some(collected) = self.removed_in_steps.remove(&change.session) {
            change.is_complete &= collected.len() < COLLECTED_MAX;
            change.removed.extend(collected);
            change.removed.sort_by_key(|it| matches!(it, Definition::Binding { .. }));
        }
    }

    /// A queue with its current attributes.
    pub(crate) fn queue_definition(
        &self,
        queues: &Queues,
        vhost: &Arc<str>,
        name: &str,
    ) -> Option<Definition> {
        let entry = self.topology.queue(vhost, name).ok()?;
        let attributes = queues.get(entry.id)?.attributes().cloned();
        Some(Definition::Queue {
            vhost: Arc::clone(vhost),
            def: Arc::clone(&entry.def),
            attributes,
        })
    }

    /// Reports a change of attributes. They include the access policy, so transient queues count too.
    pub(crate) fn report_attributes(
        &mut self,
        turn: &mut Turn,
        session: SessionId,
        before: Option<Definition>,
        after: Option<Definition>,
    ) {
        let is_durable = match &after {
            Some(Definition::Queue { def, .. }) if before != after => {
                def.lifetime == Lifetime::Durable
            }
            _ => return,
        };
        let (added, removed) = (Vec::from_iter(after), Vec::from_iter(before));
        let change = DefinitionChange { added, removed, ..DefinitionChange::new(session) };
        match is_durable {
            true => turn.report_with_next(Box::new(change)),
            false => self.changes.push(change),
        }
    }

    /// See [`crate::Dispatcher::take_changes`].
    pub(crate) fn take_changes(&mut self) -> Vec<DefinitionChange> {
        std::mem::take(&mut self.changes)
    }
}
