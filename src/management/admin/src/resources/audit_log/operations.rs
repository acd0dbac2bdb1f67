//! Audits operations that change no definition, such as a key rotation.
//!
//! They cannot be committed together with their entry. So a `requested` entry is stored first, and
//! is replaced when the outcome is known.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::http::StatusCode;
use isthmus_broker::Author;
use isthmus_model::CommandError;

use super::Action;
use super::change::{Changed, MESSAGES};
use super::recorder::new_entry;
use super::store::FLUSH_TIMEOUT;
use crate::api::{Api, ApiError, request};
use crate::traffic::HTTP;

/// How long an operation waits for its `requested` entry to be stored.
const INTENT_TIMEOUT: Duration = Duration::from_secs(10);

impl Api {
    /// Stores that the current request is about to run an operation.
    pub(crate) async fn audit_intent(
        &self,
        kind: &'static str,
        vhost: &str,
        name: &str,
    ) -> Result<(), ApiError> {
        let Some((_, id)) = self.add_intent(kind, vhost, name) else { return Ok(()) };
        request::set_audit_intent(id);
        let is_stored = self.audit_log.wait_stored(id, INTENT_TIMEOUT).await;
        is_stored.then_some(()).ok_or(ApiError::Unavailable)
    }

    fn add_intent(&self, kind: &'static str, vhost: &str, name: &str) -> Option<(Author, u64)> {
        let author = request::author().filter(|_| self.stores_audit_log())?;
        let mut last = self.audit_log.last.lock();
        let stamp = last.recorder.stamp(SystemTime::now());
        let mut entry = new_entry(stamp, &author);
        entry.changes.push(Changed::new(Action::Requested, kind, vhost, name).show());
        entry.changes_count = 1;
        last.history.add(entry, false);
        Some((author, stamp.id))
    }

    /// Runs an `operation` on a queue's messages, which may outlast the current request. It returns
    /// its changes beside its result.
    pub(crate) fn audit_messages<T, F: Future<Output = (T, Vec<Changed>)>>(
        self: &Arc<Self>,
        (vhost, queue): (&str, &str),
        operation: F,
    ) -> impl Future<Output = Result<T, CommandError>> + use<T, F> {
        let (api, intent) = (Arc::clone(self), self.add_intent(MESSAGES, vhost, queue));
        async move {
            let Some((author, id)) = intent else { return Ok(operation.await.0) };
            if !api.audit_log.wait_stored(id, INTENT_TIMEOUT).await {
                return Err(CommandError::NotLeader);
            }
            let (result, changes) = operation.await;
            for mut change in changes {
                match api.stores_audit_log() {
                    true => drop(api.audit_as(author.clone(), change)),
                    false => change.log(&author),
                }
            }
            api.audit_log.last.lock().history.remove(id);
            api.audit_log.changed.notify_one();
            api.audit_log.flush(FLUSH_TIMEOUT).await;
            Ok(result)
        }
    }

    /// Records the outcome of an operation. [`Api::audit_intent`] must precede the operation.
    pub(crate) fn audit(&self, action: Action, kind: &'static str, vhost: &str, name: &str) {
        self.audit_change(Changed::new(action, kind, vhost, name));
    }

    /// As [`Api::audit`], with details.
    pub(crate) fn audit_change(&self, mut change: Changed) {
        let Some(author) = request::author() else { return };
        if self.stores_audit_log() {
            self.audit_as(author, change);
        } else {
            change.log(&author);
            self.audit_log.last.lock().history.dropped += 1;
        }
    }

    /// Completes the entries of the current request, before it is answered with `status`.
    pub(crate) async fn finish_audit(&self, status: StatusCode) {
        if let Ok(broker) = self.broker() {
            self.audit_log.catch_up(broker.changes());
        }
        let Some(intent) = request::audit_intent() else { return };
        // After a server error, the operation may have taken effect.
        if !status.is_server_error() {
            self.audit_log.last.lock().history.remove(intent);
            self.audit_log.changed.notify_one();
        }
        self.audit_log.flush(FLUSH_TIMEOUT).await;
    }

    /// Records a cluster operation. It is authorised by the cluster's token, so it has no user.
    /// The future waits for this node to lead, and returns whether it has stored the entry.
    pub fn audit_cluster(
        &self,
        address: SocketAddr,
        action: Action,
        kind: &'static str,
        node: u16,
    ) -> impl Future<Output = bool> + use<> {
        let author =
            Author { user: "(cluster operator)".into(), address, protocol: HTTP, request: 0 };
        let id = self.audit_as(author, Changed::new(action, kind, "", &format!("node {node}")));
        let log = Arc::clone(&self.audit_log);
        async move { log.wait_stored(id, Duration::MAX).await }
    }

    /// Records something that the broker has done by itself.
    pub(crate) fn audit_own(&self, change: Changed) {
        let address = ([127, 0, 0, 1], 0).into();
        self.audit_as(
            Author { user: "(broker)".into(), address, protocol: "internal", request: 0 },
            change,
        );
    }

    fn stores_audit_log(&self) -> bool {
        self.broker().is_ok_and(|broker| *broker.leads().borrow())
    }

    /// Returns the entry's ID.
    fn audit_as(&self, author: Author, change: Changed) -> u64 {
        let mut last = self.audit_log.last.lock();
        let at = last.activity_of(author, None, SystemTime::now());
        let entry = &mut last.entries[at];
        entry.final_because = Some("only definitions can be restored");
        let (id, added) = (entry.stamp.id, entry.add(vec![change], Vec::new(), true));
        last.history.add(added, false);
        self.audit_log.changed.notify_one();
        id
    }
}
