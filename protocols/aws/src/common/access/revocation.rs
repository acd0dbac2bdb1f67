//! Ends long polls whose caller has lost the right to receive.

use std::pin::Pin;
use std::sync::Arc;

use isthmus_broker::{Settings, User};
use isthmus_model::Action;
use tokio::sync::watch;

use super::{Actor, Target, Who, not_public};
use crate::common::call::{Account, Call, may};
use crate::common::connection::unknown_key;
use crate::common::error::{Code, Error};
use crate::common::queue::Queue;
use crate::common::shared::Shared;

/// Changes of keys, permissions and policies. It lives as long as a connection, so a change between
/// the authentication of a request and its wait is not missed.
pub(crate) struct AccessChanges {
    settings: watch::Receiver<Settings>,
    queue_policies: watch::Receiver<()>,
    queue_tags: watch::Receiver<()>,
}

impl AccessChanges {
    pub(crate) fn new(shared: &Shared) -> AccessChanges {
        let mut settings = shared.broker.settings();
        settings.mark_unchanged();
        let queues = &shared.queues;
        AccessChanges {
            settings,
            queue_policies: queues.policy_changes.subscribe(),
            queue_tags: queues.tag_changes.subscribe(),
        }
    }

    /// Tags matter only to policies, so other polls are not woken for them.
    async fn next(&mut self, has_policies: bool) {
        tokio::select! {
            biased;
            Ok(()) = self.settings.changed() => {}
            Ok(()) = self.queue_policies.changed() => {}
            Ok(()) = self.queue_tags.changed(), if has_policies => {}
            else => std::future::pending().await,
        }
    }
}

impl Call<'_> {
    /// Waits for `receiving`, for as long as the caller may receive from `queue`.
    ///
    /// # Errors
    /// What a new request would be refused with.
    pub(crate) async fn while_authorized<T>(
        &self,
        account: &Account,
        queue: &Queue,
        mut receiving: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, Error> {
        let mut changes = self.connection.access_changes.lock().await;
        let mut has_policies = queue.policy.is_some() || !self.has_no_policies();
        loop {
            tokio::select! {
                // A change comes before the messages that were sent after it.
                biased;
                () = changes.next(has_policies) => {}
                received = &mut receiving => return Ok(received),
            }
            has_policies = Box::pin(self.reauthorize(account, &queue.name)).await?;
        }
    }

    /// The caller with the current policies and permissions, for a request that lasts.
    ///
    /// # Errors
    /// If the key, the user or the role is no longer valid.
    pub(crate) async fn current_caller(&self) -> Result<(Actor<'_>, Arc<dyn User>), Error> {
        let (caller, shared) = (self.caller, &self.connection.shared);
        let (keys, denied) = (&*shared.keys, |why| Error::new(Code::AccessDenied, why));
        let mut user = if caller.is_anonymous() {
            keys.anonymous(&caller.peer).ok_or_else(not_public)?
        } else if caller.is_of_management() {
            Arc::clone(&caller.user)
        } else {
            let (id, revision) = caller.permanent_key();
            keys.find(id).filter(|key| key.revision == revision).ok_or_else(unknown_key)?;
            keys.user(id, &caller.peer).map_err(denied)?
        };
        let mut actor = self.actor().await?;
        if let Who::Role(assumed, role) = &mut actor.who {
            *role = assumed.current(keys).ok_or_else(unknown_key)?;
            user = keys.user_named(assumed.user(role), &caller.peer).map_err(denied)?;
        }
        Ok((actor, user))
    }

    /// Returns whether any policies apply.
    async fn reauthorize(&self, account: &Account, queue: &str) -> Result<bool, Error> {
        let (shared, (actor, user)) = (&self.connection.shared, self.current_caller().await?);
        let mut access = user.enter(&account.vhost).await?;
        if !may(&mut *access, Action::Read, queue).await {
            let user = user.name();
            let why = format!("read access to queue '{queue}' refused for user '{user}'");
            return Err(Error::new(Code::AccessDenied, why));
        }
        let current = shared.queues.get(&account.client, &account.vhost, queue).await?;
        if current.policy.is_none() && self.has_no_policies() {
            return Ok(false);
        }
        actor.check("sqs", self.operation, self.region, &Target::queue(&account.id, &current))?;
        Ok(true)
    }
}
