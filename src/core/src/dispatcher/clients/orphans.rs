//! The persistent sessions and JMS subscriptions of deleted users, which must not lock their clients
//! out (ADR 68). Their messages were not meant for the client's new user, so they go to the trash.

use std::sync::Arc;

use isthmus_model::{QueueDef, SessionId, users};

use crate::clients::ClientKey;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::topology::SETTING_BYTES;
use crate::{Fact, Ledger};

/// Whether `name` has a record of its deletion, and has not been created again.
fn is_deleted(ledger: &Ledger, name: &str) -> bool {
    let settings = ledger.settings();
    settings.get(&users::deletion_key(name)).is_some() && settings.get(&users::key(name)).is_none()
}

impl Dispatcher {
    /// Whether `user` may replace something of `owner`. If it is the owner, its name is in use again.
    fn may_replace(&mut self, ledger: &Ledger, owner: &str, user: &str) -> bool {
        if ledger.settings().get(&users::key(owner)).is_some() {
            return false;
        }
        if owner == user && is_deleted(ledger, user) {
            // Another backend has admitted it.
            let forget = Fact::Setting { key: users::deletion_key(user), value: None };
            self.turn.proposals.add(forget, SETTING_BYTES);
        }
        owner != user && users::accounts(owner).any(|name| is_deleted(ledger, name))
    }

    /// Ends the session `key` if it is a deleted user's, so that `user` can begin its own.
    pub(crate) fn replace_orphaned_session(
        &mut self,
        ledger: &Ledger,
        key: &ClientKey,
        user: &str,
    ) {
        let Some(client) = self.clients.persistent.get(key).cloned() else { return };
        if self.clients.connection_of(key).is_some()
            || !self.may_replace(ledger, &client.user, user)
        {
            return;
        }
        for &id in &client.held {
            // The queue of a shared subscription stays for its other members.
            if self.clients.persistent.holder_count(id) == 1 {
                let record = self.topology_editor().own_trash_record(ledger, id).map(Arc::new);
                if let Some(queue) = self.queues.get_mut(id).filter(|it| it.consumers.is_empty()) {
                    queue.rare_mut().trash_record = record;
                }
            }
        }
        self.client_manager().end_client(key, false);
    }

    /// Deletes a deleted user's subscription if `session` declares its own under that name.
    pub(crate) fn replace_orphaned_subscription(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        wanted: &QueueDef,
    ) {
        let Some(user) = users::subscription_owner(wanted) else { return };
        let session = self.sessions.get(session).filter(|session| *session.user == *user);
        let found =
            session.and_then(|it| self.catalog.topology().queue(&it.vhost, &wanted.name).ok());
        let Some((id, def)) = found.map(|entry| (entry.id, Arc::clone(&entry.def))) else { return };
        if self.queues.get(id).is_some_and(|queue| queue.consumers.is_empty())
            && users::subscription_owner(&def).is_some_and(|it| self.may_replace(ledger, it, user))
        {
            self.delete_to_trash(ledger, id);
        }
    }
}
