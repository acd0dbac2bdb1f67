//! Declaring, binding, looking up and deleting.

use std::sync::Arc;

use isthmus_model::binding::MARK;
use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{
    BindingDef, Command, CommandError, Destination, ExchangeKind, Lifetime, QueueDef, QueueId,
    REPLY_QUEUE_PREFIX, Reply, SessionId, SettingKey, SettingKind, SharedOptions, Table, Token,
    TopologyChange,
};

use super::Dispatcher;
use super::attributes::after_changes;
use super::commands::{GoesOn, Request};
use super::definitions::is_of_definitions;
use super::deletions::may_be_sliced;
use super::formats::check_newest;
use super::queue::Queue;
use crate::codec::LEVELS_MAX;
use crate::dedup::{DedupOptions, DedupScope};
use crate::topology::{
    Declared, DeclaredQueue, Removed, SERVICE_QUEUE_PREFIX, TopologyError, has_filter,
    holding_queue,
};
use crate::{Fact, Ledger};

/// About how many bytes a declaration has in the log.
const DECLARATION_BYTES: u64 = 256;

/// The prefix of queues that clients declare without a name.
const GENERATED_PREFIX: &str = "amq.gen-";

/// Bindings with which a queue or an exchange is deleted at once. If it has more, others need not wait
/// for all of them: the rest is removed before, in several turns.
const BINDINGS_AT_ONCE: usize = 200;

/// Bytes of a filter that are compiled in one step, about.
const COMPILED_IN_A_STEP: usize = 64;

/// The longest mark of a binding, in bytes.
const MARK_BYTES_MAX: usize = 1024;

/// Steps that the removal of a binding counts for.
const UNBINDING_STEPS: u64 = 4;

impl Dispatcher {
    /// Declares, binds, looks up or deletes.
    pub(super) fn change_topology(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        change: TopologyChange,
    ) {
        let mark = self.proposals.mark();
        if !self.sessions.contains_key(&id) {
            return;
        }
        if self.awaits_budget(id, &change) {
            let request = Request::Command(Command::Topology { token, change });
            return self.go_on_later(id, request, GoesOn::NextTurn);
        }
        let facts = self.proposals.facts_len();
        if is_of_definitions(&change) {
            self.begin_change(id);
        }
        let result = match self.vhost_of(id) {
            Ok(vhost) => {
                if self.unbind_some(ledger, id, &vhost, &change) {
                    self.end_change(facts);
                    let rest = Request::Command(Command::Topology { token, change });
                    return self.go_on_later(id, rest, GoesOn::NextTurn);
                }
                self.try_topology(ledger, id, &vhost, change)
            }
            Err(error) => Err(error),
        };
        self.end_change(facts);
        self.follow_facts_since(mark, id);
        // What it found may not be committed yet, whoever declared it.
        self.answer_committed(ledger, id, token, result);
    }

    fn try_topology(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        vhost: &Arc<str>,
        change: TopologyChange,
    ) -> Result<Reply, CommandError> {
        match change {
            TopologyChange::DeclareExchange(def) => {
                check_nesting(&def.arguments)?;
                let declared = self.topology.declare_exchange(vhost, def.clone())?;
                if declared == Declared::New {
                    self.apply_exchange_policy(vhost, &def.name);
                }
                let holding = def.delayed.then(|| holding_queue_of(&def.name, def.durable));
                if declared == Declared::New && def.durable {
                    let vhost = Arc::clone(vhost);
                    self.proposals.add(Fact::DeclareExchange { vhost, def }, DECLARATION_BYTES);
                }
                if let Some(holding) = holding {
                    self.declare_holding(vhost, holding)?;
                }
                Ok(Reply::Ok)
            }
            TopologyChange::LookUpExchange { name } => {
                self.topology.exchange(vhost, &name)?;
                Ok(Reply::Ok)
            }
            TopologyChange::DeleteExchange { name, if_unused } => {
                match self.topology.delete_exchange(vhost, &name, if_unused) {
                    Err(TopologyError::NotFound { .. }) => {}
                    removed => self.log_removed(vhost, &removed?, None),
                }
                Ok(Reply::Ok)
            }
            TopologyChange::DeclareQueue(mut def) if def.name.is_empty() => {
                self.fill_in_queue_type(ledger, vhost, &mut def);
                self.make_queue(ledger, vhost, GENERATED_PREFIX, def)
            }
            TopologyChange::DeclareQueueFor { mut def, .. } => {
                self.fill_in_queue_type(ledger, vhost, &mut def);
                let reply = self.declare_queue(ledger, vhost, def, Declarer::Client)?;
                if let Reply::Queue { name, is_new: true, .. } = &reply {
                    self.make_sticky(self.topology.queue(vhost, name)?.id);
                }
                Ok(reply)
            }
            TopologyChange::DeclareQueue(mut def) => {
                self.fill_in_queue_type(ledger, vhost, &mut def);
                self.declare_queue(ledger, vhost, def, Declarer::Client)
            }
            TopologyChange::DeclareQueueWith { mut def, attributes } => {
                Dispatcher::check_attributes(ledger, &attributes)?;
                self.fill_in_queue_type(ledger, vhost, &mut def);
                let reply = if def.name.is_empty() {
                    self.make_queue(ledger, vhost, GENERATED_PREFIX, def)?
                } else {
                    self.declare_queue(ledger, vhost, def, Declarer::Client)?
                };
                if let Reply::Queue { name, is_new: true, .. } = &reply
                    && !attributes.is_empty()
                {
                    let queue = self.topology.queue(vhost, name)?.id;
                    self.replace_attributes(queue, after_changes(Table::default(), attributes));
                }
                Ok(reply)
            }
            TopologyChange::SetQueueAttributes { name, attributes } => {
                let before = self.queue_definition(vhost, &name);
                let reply = self.change_attributes(ledger, id, &name, attributes)?;
                self.report_attributes(id, before, self.queue_definition(vhost, &name));
                Ok(reply)
            }
            TopologyChange::DescribeQueue { name } => self.describe_queue(id, &name),
            TopologyChange::DeclareOwnQueue(def) => {
                let name = Arc::clone(&def.name);
                let reply = self.declare_queue(ledger, vhost, def, Declarer::Broker)?;
                let queue = self.topology.queue(vhost, &name)?.id;
                self.hold_own(id, queue);
                Ok(reply)
            }
            TopologyChange::MakeQueue { prefix, def } => {
                self.make_queue(ledger, vhost, &prefix, def)
            }
            TopologyChange::LookUpQueue { name } => {
                // Anybody with a reply-to address may ask whether the reply is still awaited.
                if name.starts_with(REPLY_QUEUE_PREFIX) {
                    let entry = self.topology.queue(vhost, &name)?;
                    return Ok(self.queue_reply(entry.id, Arc::clone(&entry.def.name), false));
                }
                let (queue, name) = self.usable_queue(id, &name)?;
                Ok(self.queue_reply(queue, name, false))
            }
            TopologyChange::DeleteQueue { name, if_unused, if_empty } => {
                self.delete_queue(id, vhost, &name, if_unused, if_empty)
            }
            TopologyChange::HoldQueue { name } => {
                let (queue, _) = self.usable_queue(id, &name)?;
                self.hold(id, queue)?;
                Ok(Reply::Ok)
            }
            TopologyChange::ReleaseQueue { name } => {
                match self.topology.queue_for(vhost, &name, id) {
                    Err(TopologyError::NotFound { .. }) => {}
                    entry => {
                        let queue = entry?.id;
                        self.release_held(id, queue)?;
                    }
                }
                Ok(Reply::Ok)
            }
            // Permissions are checked before a command comes here.
            TopologyChange::Check(_) => Ok(Reply::Ok),
            TopologyChange::ListUses { subscription_prefixes } => {
                Ok(Reply::Uses(self.uses_of(id, subscription_prefixes)))
            }
            TopologyChange::FindQueues { .. } => unreachable!("a search is a request of its own"),
            TopologyChange::LookUpBindings(def) => {
                self.check_destination(id, &def)?;
                let found = self.topology.bindings_to(vhost, &def.destination)?;
                let found =
                    found.filter(|b| b.source == def.source && b.routing_key == def.routing_key);
                Ok(Reply::Bindings(found.map(|b| b.arguments.clone()).collect()))
            }
            TopologyChange::Bind(def) => {
                check_nesting(&def.arguments)?;
                self.check_destination(id, &def)?;
                self.check_rule(ledger, vhost, &def)?;
                let declared = self.topology.bind(vhost, &def)?;
                if declared == Declared::New && self.topology.is_durable(vhost, &def)? {
                    let vhost = Arc::clone(vhost);
                    self.proposals.add(Fact::Bind { vhost, def }, DECLARATION_BYTES);
                }
                Ok(Reply::Ok)
            }
            TopologyChange::Unbind(def) => {
                check_nesting(&def.arguments)?;
                let checked = self.check_destination(id, &def);
                let durable =
                    match checked.and_then(|()| Ok(self.topology.is_durable(vhost, &def)?)) {
                        // Its bindings went with it.
                        Err(CommandError::NotFound(_)) => return Ok(Reply::Ok),
                        durable => durable?,
                    };
                self.unbind(vhost, def, durable)?;
                Ok(Reply::Ok)
            }
        }
    }

    /// Whether `change` has a filter to compile and the turn has done enough. If it has not, the
    /// compiling is counted.
    fn awaits_budget(&mut self, id: SessionId, change: &TopologyChange) -> bool {
        let TopologyChange::Bind(def) = change else { return false };
        if !has_filter(def) || self.sessions.get(&id).is_none_or(|session| session.closing) {
            return false;
        }
        if self.has_gathered_enough() {
            return true;
        }
        let texts = def.arguments.0.iter().filter_map(|(_, value)| value.as_str());
        self.budget.add_steps((texts.map(str::len).sum::<usize>() / COMPILED_IN_A_STEP) as u64);
        false
    }

    fn unbind(
        &mut self,
        vhost: &Arc<str>,
        def: BindingDef,
        durable: bool,
    ) -> Result<(), TopologyError> {
        let removed = self.topology.unbind(vhost, &def)?;
        if durable && !removed.bindings.is_empty() {
            let vhost = Arc::clone(vhost);
            self.proposals.add(Fact::Unbind { vhost, def }, DECLARATION_BYTES);
        }
        self.log_removed(vhost, &removed, None);
        Ok(())
    }

    /// Removes some of the bindings of what `change` is going to delete, if it has very many. Returns
    /// whether it is to be asked again.
    fn unbind_some(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        vhost: &Arc<str>,
        change: &TopologyChange,
    ) -> bool {
        let all_at_once = self.sessions.get(&id).is_none_or(|s| s.closing);
        let end = self.end_to_delete(id, vhost, change).filter(|_| !all_at_once);
        let Some(end) = end else { return false };
        let name = match &end {
            Destination::Queue(name) => name,
            Destination::Exchange(name) => {
                let goes_on = may_be_sliced(ledger) && self.unbind_some_of(vhost, &end);
                if goes_on {
                    self.log_deleting(vhost, Some(Arc::clone(name)));
                }
                return goes_on;
            }
        };
        let Ok(queue) = self.topology.queue(vhost, name).map(|entry| entry.id) else {
            return false;
        };
        let goes_on = self.die_in_part(queue);
        if goes_on {
            self.deleting.insert(queue);
        }
        goes_on
    }

    /// Removes some of the bindings of a queue that is going to be deleted, if it has very many. Returns
    /// whether it is to be asked again.
    pub(super) fn unbind_some_of_queue(&mut self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(&id) else { return false };
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        self.unbind_some_of(&vhost, &Destination::Queue(name))
    }

    fn unbind_some_of(&mut self, vhost: &Arc<str>, end: &Destination) -> bool {
        let mut bindings: Vec<BindingDef> = Vec::new();
        if let Ok(inbound) = self.topology.bindings_to(vhost, end) {
            bindings.extend(inbound.take(BINDINGS_AT_ONCE + 1).cloned());
        }
        if let Destination::Exchange(name) = end
            && let Ok(outbound) = self.topology.bindings_from(vhost, name)
        {
            bindings.extend(outbound.take(BINDINGS_AT_ONCE + 1).cloned());
        }
        if bindings.len() <= BINDINGS_AT_ONCE {
            return false;
        }
        for def in bindings {
            if self.has_gathered_enough() {
                break;
            }
            self.budget.add_steps(UNBINDING_STEPS);
            let durable = self.topology.is_durable(vhost, &def).unwrap_or(false);
            // It fails only if an end is gone, and with that the binding.
            self.unbind(vhost, def, durable).ok();
        }
        true
    }

    /// The queue or exchange that `change` deletes, if nothing stands against it.
    fn end_to_delete(
        &self,
        id: SessionId,
        vhost: &str,
        change: &TopologyChange,
    ) -> Option<Destination> {
        match change {
            TopologyChange::DeleteQueue { name, if_unused, if_empty } => {
                let entry = self.topology.queue_for(vhost, name, id).ok()?;
                let queue = self.queues.get(&entry.id)?;
                let is_refused = (*if_unused && !queue.consumers.is_empty())
                    || (*if_empty && !queue.ready.is_empty());
                (!is_refused || self.dying.contains(&entry.id))
                    .then(|| Destination::Queue(Arc::clone(&entry.def.name)))
            }
            // One with a reserved name is not deleted, nor one that is used if that matters.
            TopologyChange::DeleteExchange { name, if_unused: false }
                if !name.is_empty() && !name.starts_with("amq.") =>
            {
                let def = self.topology.exchange(vhost, name).ok()?;
                Some(Destination::Exchange(Arc::clone(&def.name)))
            }
            _ => None,
        }
    }

    /// Refuses a filter or a mark that is wrong, or that another leader would ignore.
    fn check_rule(
        &self,
        ledger: &Ledger,
        vhost: &str,
        def: &BindingDef,
    ) -> Result<(), CommandError> {
        let mark = def.arguments.get(MARK);
        if mark.is_none() && !has_filter(def) {
            return Ok(());
        }
        if mark.is_some_and(|mark| mark.as_str().is_none_or(|mark| mark.len() > MARK_BYTES_MAX)) {
            let text =
                format!("invalid arg '{MARK}': it must be text of up to {MARK_BYTES_MAX} bytes");
            return Err(CommandError::Precondition(text));
        }
        if self.topology.exchange(vhost, &def.source)?.kind == ExchangeKind::ConsistentHash {
            let text = "bindings of a consistent hash exchange cannot have filters";
            return Err(CommandError::Precondition(text.to_owned()));
        }
        if mark.is_some() || self.topology.is_durable(vhost, def)? {
            check_newest(ledger, "filters on bindings")?;
        }
        self.options.filters.compile(&def.arguments).map(drop).map_err(CommandError::Precondition)
    }

    fn check_destination(&self, id: SessionId, def: &BindingDef) -> Result<(), CommandError> {
        match &def.destination {
            Destination::Queue(name) => self.usable_queue(id, name).map(drop),
            Destination::Exchange(_) => Ok(()),
        }
    }

    /// A queue that the session may use.
    pub(super) fn usable_queue(
        &self,
        id: SessionId,
        name: &str,
    ) -> Result<(QueueId, Arc<str>), CommandError> {
        let vhost = self.vhost_of(id)?;
        let entry = self.topology.queue_for(&vhost, name, id)?;
        if self.dying.contains(&entry.id) {
            let text = format!("no queue '{name}' in vhost '{vhost}'");
            return Err(CommandError::NotFound(text));
        }
        Ok((entry.id, Arc::clone(&entry.def.name)))
    }

    fn queue_reply(&self, id: QueueId, name: Arc<str>, is_new: bool) -> Reply {
        let queue = self.queues.get(&id);
        Reply::Queue {
            name,
            ready: queue.map_or(0, |q| q.ready.len()),
            consumers: queue.map_or(0, |q| q.consumers.len() as u32),
            is_new,
        }
    }

    fn make_queue(
        &mut self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        prefix: &str,
        def: QueueDef,
    ) -> Result<Reply, CommandError> {
        let name = self.queue_names.make(prefix);
        let def = QueueDef { name, ..def };
        self.declare_queue(ledger, vhost, def, Declarer::Broker)
    }

    fn declare_queue(
        &mut self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        mut def: QueueDef,
        by: Declarer,
    ) -> Result<Reply, CommandError> {
        check_nesting(&def.arguments)?;
        let id = self.next_queue;
        let namesake = self.topology.queue(vhost, &def.name).ok().map(|entry| entry.id);
        if let Some(dying) = namesake.filter(|namesake| self.dying.contains(namesake)) {
            self.remove_queue(dying);
        }
        if self.topology.queue(vhost, &def.name).is_err() {
            self.check_queue_limit(ledger, vhost, &def.name)?;
            let is_permanent = def.lifetime == Lifetime::Durable && !def.auto_delete;
            if self.jms_dead_letters && &*def.name == DEAD_LETTER_QUEUE && !is_permanent {
                return Err(CommandError::Precondition(format!(
                    "queue '{DEAD_LETTER_QUEUE}' holds persistent dead letters: declare it as \
                     durable, and neither exclusive nor auto-delete"
                )));
            }
            DedupOptions::of(&def.arguments).map_err(CommandError::Precondition)?;
        }
        // Queues declared one after the other mostly have the same options, and share them.
        def.options.share(&self.declared_last);
        self.declared_last = def.options.clone();
        // Routing, the queue and the log share one definition.
        let def = Arc::new(def);
        let declared = match by {
            Declarer::Broker => self.topology.declare_system_queue(vhost, Arc::clone(&def), id)?,
            Declarer::Client => self.topology.declare_queue(vhost, Arc::clone(&def), id)?,
        };
        self.counters.queues_declared += 1;
        let name = Arc::clone(&def.name);
        if let DeclaredQueue::Existing(id) = declared {
            self.mark_used(id);
            return Ok(self.queue_reply(id, name, false));
        }
        self.add_queue(vhost, def);
        Ok(self.queue_reply(id, name, true))
    }

    /// Adds a queue that the topology has under the next id.
    fn add_queue(&mut self, vhost: &Arc<str>, def: Arc<QueueDef>) {
        let id = self.next_queue;
        self.next_queue = QueueId(id.0 + 1);
        self.counters.queues_created += 1;
        self.searches.queue_changed(&def);
        match def.lifetime {
            Lifetime::Durable => {
                let (vhost, def) = (Arc::clone(vhost), Arc::clone(&def));
                self.proposals.add(Fact::DeclareQueue { vhost, id, def }, DECLARATION_BYTES);
            }
            Lifetime::Volatile => {}
            Lifetime::Exclusive(owner) => {
                if let Some(session) = self.sessions.get_mut(&owner) {
                    session.exclusive_queues.insert(id, ());
                }
            }
        }
        let mut queue = Queue::new(vhost, def, id, self.options.encodings);
        queue.set_policies(self.policies.of_queue(vhost, &queue.def));
        self.queues.insert(id, Box::new(queue));
        self.mark_used(id);
    }

    /// Declares the holding queue of a virtual host if it has none. It comes with the first delayed
    /// message, in the same entry, and stays.
    pub(super) fn declare_holding_queue_of_vhost(&mut self, vhost: &Arc<str>) {
        // It fails only if the virtual host does not exist; then routing refuses the message.
        self.declare_holding(vhost, holding_queue_of("", true)).ok();
    }

    fn declare_holding(&mut self, vhost: &Arc<str>, def: QueueDef) -> Result<(), TopologyError> {
        if self.topology.queue(vhost, &def.name).is_err() {
            let def = Arc::new(def);
            self.topology.declare_system_queue(vhost, Arc::clone(&def), self.next_queue)?;
            self.add_queue(vhost, def);
        }
        Ok(())
    }

    /// The queue of this name, which the broker creates if it is missing. The limit on queues does not
    /// apply: messages would be lost.
    pub(super) fn ensure_durable_queue(&mut self, vhost: &Arc<str>, name: &str) -> Option<QueueId> {
        match self.topology.queue(vhost, name).map(|entry| entry.id) {
            Ok(id) if self.dying.contains(&id) => self.remove_queue(id),
            Ok(id) => return Some(id),
            Err(_) => {}
        }
        let id = self.next_queue;
        let def = Arc::new(QueueDef {
            name: name.into(),
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: SharedOptions::default(),
            arguments: Table::default(),
        });
        self.topology.declare_queue(vhost, Arc::clone(&def), id).ok()?;
        self.add_queue(vhost, def);
        self.make_sticky(id);
        Some(id)
    }

    /// Refuses another queue if the virtual host has reached its limit.
    fn check_queue_limit(
        &self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<(), CommandError> {
        let limits = SettingKey::of_vhost(SettingKind::VhostLimit, vhost, "");
        let limit = ledger.settings().get(&limits).and_then(|limits| limits.get("max-queues"));
        // A negative number stands for no limit.
        let Some(max) = limit.and_then(|max| usize::try_from(max.as_i64()?).ok()) else {
            return Ok(());
        };
        if self.topology.queue_count(vhost)? < max || name.starts_with(SERVICE_QUEUE_PREFIX) {
            return Ok(());
        }
        Err(CommandError::Limit(format!(
            "cannot declare queue '{name}': queue limit in vhost '{vhost}' ({max}) is reached"
        )))
    }

    fn delete_queue(
        &mut self,
        session: SessionId,
        vhost: &Arc<str>,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<Reply, CommandError> {
        let id = match self.topology.queue_for(vhost, name, session) {
            Err(TopologyError::NotFound { .. }) => return Ok(Reply::Messages(0)),
            entry => entry?.id,
        };
        let Some(queue) = self.queues.get(&id) else { return Ok(Reply::Messages(0)) };
        let refused = |why| {
            Err(CommandError::Precondition(format!("queue '{name}' in vhost '{vhost}' {why}")))
        };
        // The conditions held when its deletion began.
        let is_alive = !self.dying.contains(&id);
        if is_alive && if_unused && !queue.consumers.is_empty() {
            return refused("in use");
        }
        if is_alive && if_empty && !queue.ready.is_empty() {
            return refused("is not empty");
        }
        let messages = queue.ready.len();
        self.remove_queue(id);
        Ok(Reply::Messages(messages))
    }

    /// Deletes a queue with what is in it and ends its consumers.
    pub(super) fn remove_queue(&mut self, id: QueueId) {
        let Some(mut queue) = self.queues.remove(&id) else { return };
        self.counters.queues_deleted += 1;
        self.searches.queue_changed(&queue.def);
        self.deleting.remove(&id);
        self.dying.remove(&id);
        self.figures.forget(&mut queue, self.queues.len());
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        self.windows.forget(&DedupScope::Queue(id));
        self.clients.lasting.forget_queue(id);
        if let Lifetime::Exclusive(owner) = queue.def.lifetime
            && let Some(session) = self.sessions.get_mut(&owner)
        {
            session.exclusive_queues.remove(id);
        }
        let attributes = queue.attributes().cloned();
        self.clear_away(queue);
        if let Ok(removed) = self.topology.delete_queue(&vhost, &name) {
            self.log_removed(&vhost, &removed, attributes);
        }
    }

    /// Adds the facts of a removal, as far as it was durable. Holding queues go with their exchanges.
    pub(super) fn log_removed(
        &mut self,
        vhost: &Arc<str>,
        removed: &Removed,
        attributes: Option<Arc<Table>>,
    ) {
        self.note_removed(vhost, removed, attributes);
        if let Some(queue) = &removed.queue
            && queue.def.lifetime == Lifetime::Durable
        {
            self.proposals.add(Fact::DeleteQueue { id: queue.id }, DECLARATION_BYTES);
        }
        for exchange in &removed.exchanges {
            let (vhost, name) = (Arc::clone(vhost), Arc::clone(&exchange.name));
            self.retained.forget_exchange(&vhost, &name);
            self.exchange_figures.forget(&vhost, &name);
            self.windows.forget(&DedupScope::Exchange { vhost, name });
        }
        for exchange in removed.exchanges.iter().filter(|e| e.durable) {
            let (vhost, name) = (Arc::clone(vhost), Arc::clone(&exchange.name));
            self.proposals.add(Fact::DeleteExchange { vhost, name }, DECLARATION_BYTES);
        }
        for exchange in removed.exchanges.iter().filter(|e| e.delayed) {
            if let Ok(entry) = self.topology.queue(vhost, &holding_queue(&exchange.name)) {
                self.remove_queue(entry.id);
            }
        }
    }

    /// Deletes a queue that existed for its consumers or for lasting sessions, and has neither any more.
    pub(super) fn delete_if_abandoned(&mut self, id: QueueId) {
        let abandoned = self.queues.get(&id).is_some_and(|q| {
            let was_used = q.def.auto_delete && q.had_consumer;
            (was_used || q.was_released) && q.consumers.is_empty()
        });
        if abandoned && !self.clients.lasting.is_held(id) {
            self.let_die(id);
        }
    }

    /// Deletes a queue that nobody needs any more. If it has very many bindings, others need not wait for
    /// all of them: it is gone for everybody, and they are removed in several turns.
    pub(super) fn let_die(&mut self, id: QueueId) {
        if !self.die_in_part(id) {
            self.remove_queue(id);
        }
    }

    /// If a queue has very many bindings, removes some and marks it as dying. Returns false if it is to
    /// be deleted at once instead.
    pub(super) fn die_in_part(&mut self, id: QueueId) -> bool {
        // If the leader fails meanwhile, the next one must finish the deletion, or the queue would stay
        // with some bindings missing. Where the log cannot say so yet, all goes in one entry.
        let is_durable = self.queues.get(&id).is_some_and(|queue| queue.is_durable());
        let goes_on = (!is_durable || self.logs_attributes) && self.unbind_some_of_queue(id);
        if goes_on && self.dying.insert(id) {
            self.log_dying(id);
        }
        goes_on
    }

    /// Removes as many bindings of dying queues as one turn may.
    pub(super) fn go_on_dying(&mut self) {
        while !self.has_gathered_enough()
            && let Some(id) = self.dying.difference(&self.deleting).next().copied()
        {
            if !self.unbind_some_of_queue(id) {
                self.remove_queue(id);
                self.dying.remove(&id);
            }
        }
    }
}

/// The holding queue of an exchange, which lasts as long as the exchange. For that of a virtual host,
/// the exchange's name is empty.
fn holding_queue_of(exchange: &str, durable: bool) -> QueueDef {
    QueueDef {
        name: holding_queue(exchange).into(),
        lifetime: if durable { Lifetime::Durable } else { Lifetime::Volatile },
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    }
}

/// Refuses values that are nested too deeply to be read back from the log.
pub(super) fn check_nesting(arguments: &Table) -> Result<(), CommandError> {
    if arguments.nests_deeper_than(LEVELS_MAX) {
        return Err(CommandError::Invalid(format!(
            "values are nested more than {LEVELS_MAX} levels deep"
        )));
    }
    Ok(())
}

/// Who gives a queue its name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Declarer {
    Client,
    Broker,
}

impl From<TopologyError> for CommandError {
    fn from(error: TopologyError) -> CommandError {
        let text = error.to_string();
        match error {
            TopologyError::NotFound { .. } => CommandError::NotFound(text),
            TopologyError::Inequivalent { .. } | TopologyError::InUse { .. } => {
                CommandError::Precondition(text)
            }
            TopologyError::Reserved { .. } | TopologyError::DefaultExchange => {
                CommandError::Refused(text)
            }
            TopologyError::Locked { .. } => CommandError::Locked(text),
            TopologyError::InvalidMatch { .. } | TopologyError::InvalidArgument { .. } => {
                CommandError::Precondition(text)
            }
            TopologyError::TooManyWords { .. } => CommandError::Limit(text),
        }
    }
}
