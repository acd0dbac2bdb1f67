//! Deleting a virtual host, which concerns every part.

use std::sync::Arc;

use isthmus_model::{
    CloseReason, CommandError, Event, QueueId, Reply, SessionId, SettingKey, SettingKind, Token,
    VHOST_PROTECTED, Value,
};

use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::dispatcher::topology::{Definition, DefinitionChange};

/// A virtual host that is being deleted.
#[derive(Debug)]
pub(crate) struct VhostDeletion {
    token: Token,
    name: Arc<str>,
    /// Queues that may be among its own, and are still to be looked at.
    queues: Vec<QueueId>,
    /// Sessions that used it, to be told at the end.
    users: Vec<SessionId>,
}

impl Dispatcher {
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
            let refusal = Err(CommandError::Precondition(why));
            return self.sessions.answer(&mut self.turn, session, token, refusal);
        }
        let (mut queues, mut users) = (Vec::new(), Vec::new());
        // One that does not exist counts as deleted.
        if self.catalog.has_vhost(&name) {
            users = self.sessions.exclude_from(&name);
            queues.extend(self.queues.ids());
        }
        let deletion = Box::new(VhostDeletion { token, name, queues, users });
        self.continue_vhost_deletion(session, deletion);
    }

    /// Deletes as many queues of a virtual host as one turn may, and at last the virtual host.
    pub(super) fn continue_vhost_deletion(
        &mut self,
        session: SessionId,
        mut deletion: Box<VhostDeletion>,
    ) {
        let all_at_once = self.sessions.get(session).is_none_or(|s| s.closing);
        while let Some(id) = deletion.queues.pop() {
            let is_own = self.queues.get(id).is_some_and(|queue| queue.vhost == deletion.name);
            if is_own && !self.catalog.is_capture(id) {
                if !all_at_once && self.topology_editor().begin_deletion(id) {
                    deletion.queues.push(id);
                } else {
                    self.topology_editor().remove_queue(id);
                }
                self.clean_up_deleted_queues();
                if self.turn.is_budget_spent() && !all_at_once {
                    self.topology_editor().log_deleting(&deletion.name, None);
                    let mut change = Box::new(DefinitionChange::new(session));
                    change.deleting = Some(Definition::Vhost(Arc::clone(&deletion.name)));
                    self.turn.report_with_next(change);
                    let rest = Request::DeleteVhost(deletion);
                    return self.sessions.suspend(session, rest, ResumeOn::NextTurn);
                }
            }
        }
        let name = &Arc::clone(&deletion.name);
        // A client may have connected and declared more since.
        deletion.users.extend(self.sessions.exclude_from(name));
        if self.remove_vhost(name) {
            let mut change = Box::new(DefinitionChange::new(session));
            change.removed.push(Definition::Vhost(Arc::clone(name)));
            self.turn.report_with_next(change);
        }
        let VhostDeletion { token, users, .. } = *deletion;
        for user in users {
            self.sessions.tell(user, Event::Closed(CloseReason::VhostDeleted));
        }
        self.sessions.answer_committed(&mut self.turn, session, token, Ok(Reply::Ok));
    }

    /// Deletes a virtual host and what is left in it; returns whether it existed.
    fn remove_vhost(&mut self, name: &Arc<str>) -> bool {
        if !self.catalog.has_vhost(name) {
            return false;
        }
        let left = self.catalog.topology().all_queues(name).unwrap_or_default();
        let mut left = Vec::from_iter(left.into_iter().map(|queue| queue.id));
        // A capture must outlast what it covers.
        left.sort_by_key(|id| self.catalog.is_capture(*id));
        for id in left {
            // An unfinished deletion must not add to the trash of this virtual host.
            let is_marked = |queue: &&mut Queue| queue.rare().is_some() && !queue.is_trash();
            if let Some(queue) = self.queues.get_mut(id).filter(is_marked) {
                queue.rare_mut().trash_record = None;
            }
            self.topology_editor().remove_queue(id);
            self.clean_up_deleted_queues();
        }
        let existed = self.topology_editor().remove_empty_vhost(name);
        if existed {
            self.clients.forget_clients_of(name);
            self.transactions.forget_vhost(name);
        }
        existed
    }

    /// Finishes the deletions that an earlier leader began.
    pub(crate) fn finish_deletions(&mut self, ledger: &Ledger) {
        for (vhost, exchange) in ledger.deleting() {
            let Some(name) = exchange else {
                self.remove_vhost(&vhost);
                continue;
            };
            // It may have gone with an earlier deletion in this loop.
            self.topology_editor().delete_exchange(&vhost, &name, false).ok();
            self.clean_up_deleted_queues();
        }
    }
}
