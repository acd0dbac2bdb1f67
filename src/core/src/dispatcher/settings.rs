//! Virtual hosts, and settings of operators.

use std::sync::Arc;

use isthmus_model::{
    CloseReason, CommandError, Event, Lifetime, QUORUM_DELIVERY_LIMIT, QueueDef, QueueId,
    QueueOptions, Reply, SessionId, SettingKey, SettingKind, Table, Token, VHOST_PROTECTED,
    VHOST_QUEUE_TYPE, Value,
};

use super::Dispatcher;
use super::commands::{GoesOn, Request};
use super::definitions::{Definition, DefinitionChange};
use super::deletions::may_be_sliced;
use super::formats::{check_kind, check_permission, check_policy};
use super::proposals::Effect;
use super::topology::check_nesting;
use crate::policy::{Policy, is_quorum};
use crate::topology::Declared;
use crate::{Fact, Ledger};

/// The argument that says which type a queue has.
const QUEUE_TYPE: &str = "x-queue-type";

/// A virtual host that is being deleted.
#[derive(Debug)]
pub(super) struct VhostDeletion {
    token: Token,
    name: Arc<str>,
    /// Queues that may be among its own, and are still to be looked at.
    queues: Vec<QueueId>,
    /// Sessions that used it, to be told at the end.
    users: Vec<SessionId>,
}

/// About how many bytes a setting has in the log.
const SETTING_BYTES: u64 = 256;

impl Dispatcher {
    /// Declares a virtual host, if it is new.
    pub fn declare_vhost(&mut self, name: &str) {
        if self.topology.declare_vhost(name) == Declared::New {
            self.proposals.add(Fact::DeclareVhost(name.into()), name.len() as u64);
            self.declare_own_exchange(name);
        }
    }

    /// Whether a virtual host exists.
    pub fn has_vhost(&self, name: &str) -> bool {
        self.topology.exchange(name, "").is_ok()
    }

    /// Deletes a virtual host with everything in it and ends the sessions that use it.
    pub(super) fn delete_vhost(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        name: Arc<str>,
    ) {
        let properties = SettingKey::of_vhost(SettingKind::VhostProperties, &name, "");
        let properties = ledger.settings().get(&properties);
        let protection = properties.and_then(|properties| properties.get(VHOST_PROTECTED));
        if protection == Some(&Value::Bool(true)) {
            let why = format!("vhost '{name}' is protected from deletion");
            return self.answer(ledger, session, token, Err(CommandError::Precondition(why)));
        }
        let (mut queues, mut users) = (Vec::new(), Vec::new());
        // One that does not exist counts as deleted.
        if self.has_vhost(&name) {
            users = self.exclude_from(&name);
            queues.extend(self.queues.keys());
        }
        let deletion = Box::new(VhostDeletion { token, name, queues, users });
        self.go_on_deleting_vhost(ledger, session, deletion);
    }

    /// Deletes as many queues of a virtual host as one turn may, and at last the virtual host.
    pub(super) fn go_on_deleting_vhost(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut deletion: Box<VhostDeletion>,
    ) {
        let all_at_once =
            !may_be_sliced(ledger) || self.sessions.get(&session).is_none_or(|s| s.closing);
        while let Some(id) = deletion.queues.pop() {
            if self.queues.get(&id).is_some_and(|queue| queue.vhost == deletion.name) {
                if !all_at_once && self.die_in_part(id) {
                    deletion.queues.push(id);
                } else {
                    self.remove_queue(id);
                }
                if self.has_gathered_enough() && !all_at_once {
                    self.log_deleting(&deletion.name, None);
                    let rest = Request::DeleteVhost(deletion);
                    return self.go_on_later(session, rest, GoesOn::NextTurn);
                }
            }
        }
        let name = &Arc::clone(&deletion.name);
        // Somebody may have connected since, and declared more.
        deletion.users.extend(self.exclude_from(name));
        if self.remove_vhost(name) {
            let mut change = Box::new(DefinitionChange::new(session));
            change.removed.push(Definition::Vhost(Arc::clone(name)));
            self.report_with_next(change);
        }
        let VhostDeletion { token, users, .. } = *deletion;
        for user in users {
            self.tell(user, Event::Closed(CloseReason::VhostDeleted));
        }
        self.answer_committed(ledger, session, token, Ok(Reply::Ok));
    }

    /// Deletes a virtual host and what is left in it; returns whether it existed.
    pub(super) fn remove_vhost(&mut self, name: &Arc<str>) -> bool {
        let left = self.topology.all_queues(name).unwrap_or_default();
        for id in left.into_iter().map(|queue| queue.id).collect::<Vec<_>>() {
            self.remove_queue(id);
        }
        if self.topology.delete_vhost(name).is_err() {
            return false;
        }
        self.proposals.add(Fact::DeleteVhost(Arc::clone(name)), name.len() as u64);
        self.windows.forget_exchanges_of(name);
        self.forget_clients_of(name);
        self.two_phase.forget_vhost(name);
        self.retained.forget_vhost(name);
        self.exchange_figures.forget_vhost(name);
        self.proposals.after_next(Effect::ForgetPolicies { vhost: Arc::clone(name) });
        true
    }

    /// Lets the sessions of a virtual host do nothing in it any more, and returns them.
    fn exclude_from(&mut self, vhost: &str) -> Vec<SessionId> {
        let of_vhost =
            self.sessions.iter().filter(|(_, s)| &*s.vhost == vhost && !s.has_lost_vhost);
        let mut users: Vec<SessionId> = of_vhost.map(|(id, _)| *id).collect();
        users.sort_unstable();
        for user in &users {
            if let Some(session) = self.sessions.get_mut(user) {
                session.has_lost_vhost = true;
                session.client = None;
            }
        }
        users
    }

    /// Sets a setting, or removes it.
    pub(super) fn set_setting(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        key: SettingKey,
        value: Option<Arc<Table>>,
    ) {
        let result = self.check_setting(ledger, &key, value.as_deref()).map(|()| {
            let is_policy = matches!(key.kind, SettingKind::Policy | SettingKind::OperatorPolicy);
            let setting = |value| Definition::Setting { key: key.clone(), value };
            let mut change = Box::new(DefinitionChange::new(session));
            change.added.extend(value.clone().map(setting));
            change.removed.extend(ledger.settings().get(&key).cloned().map(setting));
            self.report_with_next(change);
            self.proposals.add(Fact::Setting { key: key.clone(), value }, SETTING_BYTES);
            if is_policy {
                self.proposals.after_next(Effect::ApplyPolicy { key });
            }
            Reply::Ok
        });
        self.answer_committed(ledger, session, token, result);
    }

    fn check_setting(
        &self,
        ledger: &Ledger,
        key: &SettingKey,
        value: Option<&Table>,
    ) -> Result<(), CommandError> {
        check_kind(ledger, key.kind)?;
        if key.kind.is_of_vhost() && !self.has_vhost(&key.vhost) {
            return Err(CommandError::NotFound(format!("vhost '{}' not found", key.vhost)));
        }
        let Some(value) = value else { return Ok(()) };
        check_nesting(value)?;
        match key.kind {
            SettingKind::Policy | SettingKind::OperatorPolicy => {
                let policy = Policy::parse(key.kind, value)
                    .map_err(|error| CommandError::Invalid(error.to_string()))?;
                check_policy(ledger, key.kind, &policy)
            }
            SettingKind::Permission | SettingKind::TopicPermission => {
                check_permission(ledger, key.kind, value)
            }
            SettingKind::VhostLimit => {
                let is_number = |name| value.get(name).is_none_or(|v| v.as_i64().is_some());
                match ["max-queues", "max-connections"].into_iter().find(|name| !is_number(name)) {
                    None => Ok(()),
                    Some(name) => {
                        Err(CommandError::Invalid(format!("'{name}' must be an integer")))
                    }
                }
            }
            SettingKind::VhostProperties => match value.get(VHOST_QUEUE_TYPE).map(Value::as_str) {
                None | Some(Some("classic" | "quorum")) => Ok(()),
                Some(_) => {
                    let text = format!("'{VHOST_QUEUE_TYPE}' must be classic or quorum");
                    Err(CommandError::Invalid(text))
                }
            },
            _ => Ok(()),
        }
    }

    /// Fills in the queue type that a virtual host has for queues that are declared without one, as if
    /// the application had said so. As in RabbitMQ, only where it can be: quorum queues are durable, and
    /// of no one connection.
    pub(super) fn fill_in_queue_type(&self, ledger: &Ledger, vhost: &str, def: &mut QueueDef) {
        let is_open = def.lifetime == Lifetime::Durable && !def.auto_delete;
        if !is_open || def.arguments.get(QUEUE_TYPE).is_some() {
            return;
        }
        // An application gets the queue that is there, whatever type such queues had when it came.
        let existing = self.topology.queue(vhost, &def.name).ok();
        if existing.is_some_and(|queue| !is_quorum(&queue.def)) {
            return;
        }
        let key = SettingKey::of_vhost(SettingKind::VhostProperties, vhost, "");
        let properties = ledger.settings().get(&key);
        let kind = properties.and_then(|properties| properties.get(VHOST_QUEUE_TYPE)?.as_str());
        if kind != Some("quorum") {
            return;
        }
        def.arguments.0.push((QUEUE_TYPE.to_owned(), Value::String("quorum".to_owned())));
        if def.arguments.get("x-delivery-limit").is_none() {
            let delivery_limit = Some(QUORUM_DELIVERY_LIMIT);
            def.options = QueueOptions { delivery_limit, ..(*def.options).clone() }.into();
        }
    }
}
