//! Commands that declare, bind, look up or delete: which part executes each.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::jms::TOPIC_REFUSED;
use isthmus_model::{
    Action, Command, CommandError, Destination, Lifetime, Reply, SessionId, Table, Token,
    TopologyChange, Use,
};

use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::check_attributes;
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::dispatcher::topology::{Declarer, is_of_definitions};
use crate::topology::TopologyError;

/// Whether a new queue is bound to the virtual topic in its name. A JMS consumer binds it by itself.
fn binds_by_name(change: &TopologyChange) -> bool {
    let (def, uses) = match change {
        TopologyChange::DeclareQueueFor { def, uses } => (def, &uses[..]),
        TopologyChange::DeclareQueue(def) | TopologyChange::DeclareQueueWith { def, .. } => {
            (def, &[][..])
        }
        _ => return false,
    };
    let is_read = |each: &Use| matches!(each, Use::Queue(Action::Read, name) if *name == def.name);
    def.arguments.get(TOPIC_REFUSED).is_none() && !uses.iter().any(is_read)
}

impl Dispatcher {
    /// Declares, binds, looks up or deletes.
    pub(super) fn change_topology(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        change: TopologyChange,
    ) {
        let mark = self.turn.proposals.mark();
        if !self.sessions.contains(id) {
            return;
        }
        if self.declarations().awaits_budget(id, &change) {
            let request = Request::Command(Command::Topology { token, change });
            return self.sessions.suspend(id, request, ResumeOn::NextTurn);
        }
        let facts = self.turn.proposals.facts_len();
        if is_of_definitions(&change) {
            self.catalog.begin_change(id);
        }
        let by_name = binds_by_name(&change);
        let result = match self.sessions.vhost_of(id) {
            Ok(vhost) => {
                if self.declarations().unbind_some(id, &vhost, &change) {
                    self.catalog.end_change(&mut self.turn, facts);
                    let rest = Request::Command(Command::Topology { token, change });
                    return self.sessions.suspend(id, rest, ResumeOn::NextTurn);
                }
                self.stats.events.acting = Some(id);
                let pending = self.catalog.pending_creator(id, &vhost, &change);
                let result = self
                    .subscribe_to_advisories(id, &vhost, &change)
                    .unwrap_or_else(|| self.try_topology(ledger, id, &vhost, change));
                if let (Some(pending), Ok(reply)) = (pending, &result) {
                    self.topology_editor().record_creator(&vhost, pending, reply);
                }
                result
            }
            Err(error) => Err(error),
        };
        self.stats.events.acting = None;
        if let Ok(Reply::Queue { name, is_new: true, .. }) = &result
            && let Ok((queue, _)) = self.catalog.usable_queue(&self.sessions, id, name)
        {
            self.topology_editor().bind_virtual_topic(queue, by_name);
        }
        self.catalog.note_super_stream_settings(&self.turn, ledger, facts);
        self.catalog.end_change(&mut self.turn, facts);
        // The consumers of a deleted queue hear of it first.
        self.clean_up_deleted_queues();
        self.sessions.follow_facts_since(&self.turn, mark, id);
        // What it found may not be committed yet, whoever declared it.
        self.sessions.answer_committed(&mut self.turn, id, token, result);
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
                self.declarations().ensure_event_exchange(vhost, &def.name)?;
                self.declarations().declare_exchange(vhost, def)
            }
            TopologyChange::LookUpExchange { name } => {
                self.declarations().ensure_event_exchange(vhost, &name)?;
                self.catalog.topology().exchange(vhost, &name)?;
                Ok(Reply::Ok)
            }
            TopologyChange::DeleteExchange { name, if_unused } => {
                self.topology_editor().delete_exchange(vhost, &name, if_unused)
            }
            TopologyChange::DeclareQueue(mut def) => {
                // Only here: SQS, JMS and STOMP clients expect that consuming removes a message.
                self.declarations().fill_in_stream_type(ledger, vhost, &mut def)?;
                self.declarations().declare_queue_with(ledger, vhost, def, Table::default())
            }
            TopologyChange::DeclareQueueFor { def, uses } => {
                if uses.contains(&Use::Topic(Action::Write, Arc::default(), Arc::clone(&def.name)))
                {
                    self.sessions.add_send_target(id, def.clone());
                }
                self.declarations().declare_sticky_queue(ledger, vhost, def)
            }
            TopologyChange::DeclareQueueWith { def, attributes } => {
                self.declarations().declare_queue_with(ledger, vhost, def, attributes)
            }
            TopologyChange::SetQueueAttributes { name, attributes } => {
                let before = self.catalog.queue_definition(&self.queues, vhost, &name);
                let reply = self.change_attributes(id, &name, attributes)?;
                let after = self.catalog.queue_definition(&self.queues, vhost, &name);
                self.catalog.report_attributes(&mut self.turn, id, before, after);
                Ok(reply)
            }
            TopologyChange::DescribeQueue { name } => self.declarations().describe_queue(id, &name),
            TopologyChange::DeclareOwnQueue(def) => {
                let name = Arc::clone(&def.name);
                let reply =
                    self.declarations().declare_queue(ledger, vhost, def, Declarer::Broker)?;
                let queue = self.catalog.topology().queue(vhost, &name)?.id;
                self.client_manager().hold_own(id, queue);
                Ok(reply)
            }
            TopologyChange::MakeQueue { prefix, def } => {
                self.declarations().declare_generated_queue(ledger, vhost, &prefix, def)
            }
            TopologyChange::LookUpQueue { name } => {
                self.declarations().declare_passively(id, vhost, &name)
            }
            TopologyChange::LookUpSendTarget(def) => {
                let found = self.declarations().look_up_queue(id, vhost, &def.name);
                self.sessions.add_send_target(id, def);
                found
            }
            TopologyChange::LookUpVirtualTopics { name } => {
                self.catalog.look_up_virtual_topics(vhost, &name).map(|()| Reply::Ok)
            }
            TopologyChange::LookUpConsumerPolicy { target, is_durable } => {
                Ok(Reply::ConsumerPolicy(self.catalog.consumer_policy(vhost, &target, is_durable)))
            }
            TopologyChange::ForgetSendTarget { name } => {
                self.sessions.remove_send_target(id, &name);
                Ok(Reply::Ok)
            }
            TopologyChange::DeleteQueue { name, if_unused, if_empty } => {
                self.declarations().delete_queue(id, vhost, &name, if_unused, if_empty)
            }
            TopologyChange::HoldQueue { name } => {
                let (queue, _) = self.catalog.usable_queue(&self.sessions, id, &name)?;
                self.client_manager().hold(id, queue)?;
                Ok(Reply::Ok)
            }
            TopologyChange::ReleaseQueue { name } => {
                match self.catalog.topology().queue_for(vhost, &name, id) {
                    Err(TopologyError::NotFound { .. }) => {}
                    entry => {
                        let queue = entry?.id;
                        self.client_manager().release_held(id, queue)?;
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
                self.declarations().look_up_bindings(id, vhost, &def)
            }
            TopologyChange::Bind(def) => {
                self.client_manager().check_subscription(id, vhost, &def)?;
                self.declarations().add_binding(id, vhost, def)
            }
            TopologyChange::Unbind(def) => self.declarations().remove_binding(id, vhost, def),
        }
    }

    /// Changes the attributes of a queue.
    fn change_attributes(
        &mut self,
        session: SessionId,
        name: &str,
        changes: Table,
    ) -> Result<Reply, CommandError> {
        check_attributes(&changes)?;
        let (id, _) = self.catalog.usable_queue(&self.sessions, session, name)?;
        let queue = self.queues.get(id).filter(|_| !changes.is_empty());
        let Some(queue) = queue else { return Ok(Reply::Ok) };
        self.stats.note_defined(queue);
        let waiting = if queue.is_paused() { queue.receivers() } else { Vec::new() };
        if self.queues.change_attributes(&mut self.turn, id, changes) {
            self.consumer_manager().update_choosing(id);
        }
        self.queues.reconfigured.push(id);
        waiting.into_iter().for_each(|key| self.consumer_manager().queue_for_turn(key));
        Ok(Reply::Ok)
    }

    /// See [`TopologyChange::ListUses`](isthmus_model::TopologyChange::ListUses).
    fn uses_of(&self, id: SessionId, subscription_prefixes: &[&str]) -> Vec<Use> {
        let Some(session) = self.sessions.get(id) else { return Vec::new() };
        let consumers = session.consumers.values().filter_map(|key| self.consumers.get(*key));
        let (publishers, consumers): (Vec<_>, Vec<_>) =
            consumers.partition(|c| c.reader.is_none() && self.queues.is_stream(c.queue));
        let queues: BTreeSet<_> = consumers.iter().map(|consumer| consumer.queue).collect();
        let to_create = |name: &Arc<str>| Use::Queue(Action::Configure, Arc::clone(name));
        let mut uses: Vec<Use> = self.sessions.send_targets(id).map(to_create).collect();
        let written = publishers.iter().filter_map(|publisher| self.queues.get(publisher.queue));
        uses.extend(written.map(|stream| Use::Queue(Action::Write, Arc::clone(&stream.def.name))));
        for queue in queues.iter().filter_map(|queue| self.queues.get(*queue)) {
            let name = &queue.def.name;
            uses.push(Use::Queue(Action::Read, Arc::clone(name)));
            // The bindings of other queues are shared topology, which anybody may have created.
            if matches!(queue.def.lifetime, Lifetime::Exclusive(_))
                || subscription_prefixes.iter().any(|prefix| name.starts_with(prefix))
            {
                let destination = Destination::Queue(Arc::clone(name));
                let bindings = self.catalog.topology().bindings_to(&session.vhost, &destination);
                uses.extend(bindings.into_iter().flatten().map(|def| {
                    Use::Topic(Action::Read, Arc::clone(&def.source), Arc::clone(&def.routing_key))
                }));
            }
        }
        let client =
            session.client.as_ref().and_then(|open| self.clients.persistent().get(&open.key));
        if let Some(will) = client.and_then(|client| client.will.as_ref()) {
            uses.extend(will.batch.records.iter().map(|record| {
                let (exchange, key) = (will.batch.exchange(record), will.batch.routing_key(record));
                Use::Topic(Action::Write, exchange.into(), key.into())
            }));
        }
        uses
    }
}
