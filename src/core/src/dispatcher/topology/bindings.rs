//! Adding, looking up and removing bindings.

use std::sync::Arc;

use isthmus_model::binding::MARK;
use isthmus_model::{
    BindingDef, CommandError, Destination, ExchangeDef, ExchangeKind, Reply, SessionId, Table,
    TopologyChange, presence,
};

use super::{DECLARATION_BYTES, Declarations, TopologyEditor};
use crate::Fact;
use crate::dispatcher::advisories::Change;
use crate::dispatcher::turn::check_nesting;
use crate::topology::{Declared, TopicScope, TopologyError, has_filter};

/// Bytes of a filter that are compiled in one step, about.
const COMPILED_IN_A_STEP: usize = 64;

/// The longest mark of a binding, in bytes.
const MARK_BYTES_MAX: usize = 1024;

impl Declarations<'_> {
    /// Whether `change` has a filter to compile and the turn has done enough. If it has not, the
    /// compiling is counted.
    pub(crate) fn awaits_budget(&mut self, id: SessionId, change: &TopologyChange) -> bool {
        let TopologyChange::Bind(def) = change else { return false };
        if !has_filter(def) || self.sessions.get(id).is_none_or(|session| session.closing) {
            return false;
        }
        if self.turn.is_budget_spent() {
            return true;
        }
        let texts = def.arguments.0.iter().filter_map(|(_, value)| value.as_str());
        self.turn
            .budget
            .add_steps((texts.map(str::len).sum::<usize>() / COMPILED_IN_A_STEP) as u64);
        false
    }

    /// Refuses a filter or a mark that is wrong.
    fn check_rule(&self, vhost: &str, def: &BindingDef) -> Result<(), CommandError> {
        if let Some(scope) = TopicScope::of(def) {
            scope.check()?;
        }
        let mark = def.arguments.get(MARK);
        let kind = self.catalog.topology.exchange(vhost, &def.source)?.kind;
        if mark.is_none() && !has_filter(def) && kind != ExchangeKind::JmsTopic {
            return Ok(());
        }
        if mark.is_some_and(|mark| mark.as_str().is_none_or(|mark| mark.len() > MARK_BYTES_MAX)) {
            let text =
                format!("invalid arg '{MARK}': it must be text of up to {MARK_BYTES_MAX} bytes");
            return Err(CommandError::Precondition(text));
        }
        if kind.picks_one() {
            let text = format!("bindings of an {} exchange cannot have filters", kind.name());
            return Err(CommandError::Precondition(text));
        }
        let filter = self.turn.options.filters.compile(kind, &def.arguments);
        filter.map(drop).map_err(CommandError::Precondition)
    }

    fn check_destination(&self, id: SessionId, def: &BindingDef) -> Result<(), CommandError> {
        match &def.destination {
            Destination::Queue(name) => {
                self.catalog.usable_queue(self.sessions, id, name).map(drop)
            }
            Destination::Exchange(_) => Ok(()),
        }
    }

    /// The arguments of the bindings that have the same ends and key as `def`.
    pub(crate) fn look_up_bindings(
        &self,
        id: SessionId,
        vhost: &str,
        def: &BindingDef,
    ) -> Result<Reply, CommandError> {
        self.check_destination(id, def)?;
        let found = self.catalog.topology.bindings_to(vhost, &def.destination)?;
        let found = found.filter(|b| b.source == def.source && b.routing_key == def.routing_key);
        Ok(Reply::Bindings(found.map(|b| b.arguments.clone()).collect()))
    }

    /// Adds a binding.
    pub(crate) fn add_binding(
        &mut self,
        id: SessionId,
        vhost: &Arc<str>,
        def: BindingDef,
    ) -> Result<Reply, CommandError> {
        check_nesting(&def.arguments)?;
        self.check_destination(id, &def)?;
        if &*def.source == presence::EXCHANGE {
            self.declare_exchange_of_events(vhost, presence::EXCHANGE)?;
        }
        self.ensure_event_exchange(vhost, &def.source)?;
        self.check_rule(vhost, &def)?;
        let declared = self.catalog.topology.bind(vhost, &def)?;
        self.topology_editor().replace_binding_by_name(vhost, &def);
        self.stats.advisories.note_binding(vhost, &def, Change::Bound);
        if declared == Declared::New && self.catalog.topology.is_durable(vhost, &def)? {
            let vhost = Arc::clone(vhost);
            self.turn.proposals.add(Fact::Bind { vhost, def }, DECLARATION_BYTES);
        }
        Ok(Reply::Ok)
    }

    /// Creates `amq.rabbitmq.event` when a client first names it.
    pub(crate) fn ensure_event_exchange(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<(), CommandError> {
        if name != presence::EVENT_EXCHANGE {
            return Ok(());
        }
        if self.turn.options.event_vhost != Some(&**vhost) {
            return Err(CommandError::NotFound(format!(
                "no exchange '{name}' in vhost '{vhost}'; amqp.event_exchange_vhost enables it"
            )));
        }
        self.stats.events.is_watched = true;
        self.declare_exchange_of_events(vhost, name)
    }

    /// It is in the log, so that bindings of durable queues survive a failover.
    fn declare_exchange_of_events(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<(), CommandError> {
        let def = ExchangeDef {
            name: name.into(),
            kind: ExchangeKind::Topic,
            durable: true,
            auto_delete: false,
            internal: true,
            delayed: false,
            arguments: Table::default(),
        };
        if self.catalog.topology.declare_system_exchange(vhost, def.clone())? == Declared::New {
            let vhost = Arc::clone(vhost);
            self.turn.proposals.add(Fact::DeclareExchange { vhost, def }, DECLARATION_BYTES);
        }
        Ok(())
    }

    /// Removes a binding, if it is there.
    pub(crate) fn remove_binding(
        &mut self,
        id: SessionId,
        vhost: &Arc<str>,
        def: BindingDef,
    ) -> Result<Reply, CommandError> {
        check_nesting(&def.arguments)?;
        let checked = self.check_destination(id, &def);
        let durable =
            match checked.and_then(|()| Ok(self.catalog.topology.is_durable(vhost, &def)?)) {
                // Its bindings went with it.
                Err(CommandError::NotFound(_)) => return Ok(Reply::Ok),
                durable => durable?,
            };
        self.topology_editor().unbind(vhost, def, durable)?;
        Ok(Reply::Ok)
    }
}

impl TopologyEditor<'_> {
    pub(super) fn unbind(
        &mut self,
        vhost: &Arc<str>,
        def: BindingDef,
        durable: bool,
    ) -> Result<(), TopologyError> {
        let removed = self.catalog.topology.unbind(vhost, &def)?;
        if !removed.bindings.is_empty() {
            self.stats.advisories.note_binding(vhost, &def, Change::Unbound);
        }
        if durable && !removed.bindings.is_empty() {
            let vhost = Arc::clone(vhost);
            self.turn.proposals.add(Fact::Unbind { vhost, def }, DECLARATION_BYTES);
        }
        self.log_removed(vhost, &removed, None);
        Ok(())
    }
}
