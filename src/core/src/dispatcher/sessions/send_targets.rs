//! The queues that are recreated if a session sends to them after their deletion.
//!
//! JMS and STOMP sessions create a queue before their first send to it, and then remember that it
//! exists. They cannot create it again themselves without reordering the messages that are on their
//! way, so the dispatcher does that.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{QueueDef, SessionId};

use super::Sessions;

/// At least so many of the latest are kept. No protocol remembers more.
const KEPT: usize = 10_000;

/// The queues of one session, by name.
#[derive(Default)]
pub(super) struct SendTargets {
    recent: BTreeMap<Arc<str>, QueueDef>,
    older: BTreeMap<Arc<str>, QueueDef>,
}

impl Sessions {
    /// Notes a queue that the session sends to, and that its user may declare.
    pub(crate) fn add_send_target(&mut self, id: SessionId, def: QueueDef) {
        let targets = self.send_targets.entry(id).or_default();
        if targets.recent.len() >= KEPT {
            targets.older = std::mem::take(&mut targets.recent);
        }
        targets.recent.insert(Arc::clone(&def.name), def);
    }

    pub(crate) fn remove_send_target(&mut self, id: SessionId, name: &str) {
        if let Some(targets) = self.send_targets.get_mut(&id) {
            targets.recent.remove(name);
            targets.older.remove(name);
        }
    }

    pub(crate) fn send_target(&self, id: SessionId, name: &str) -> Option<&QueueDef> {
        let targets = self.send_targets.get(&id)?;
        targets.recent.get(name).or_else(|| targets.older.get(name))
    }

    /// The names of all of them.
    pub(crate) fn send_targets(&self, id: SessionId) -> impl Iterator<Item = &Arc<str>> {
        let targets = self.send_targets.get(&id).into_iter();
        targets.flat_map(|targets| targets.recent.keys().chain(targets.older.keys()))
    }
}
