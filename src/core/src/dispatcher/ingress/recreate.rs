//! A send to a deleted queue creates it again, as in ActiveMQ.

use std::sync::Arc;

use isthmus_model::jms::TOPIC_REFUSED;
use isthmus_model::{Batch, JMS_SUBSCRIPTION_PREFIX, Record, Reply, SessionId};

use super::Ingress;
use crate::Ledger;

impl Ingress<'_> {
    /// Creates the queue of an unroutable message again, if it is one of the session's send targets.
    /// Returns whether it did.
    #[cold]
    pub(super) fn recreate_for(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        batch: &Batch,
        record: &Record,
    ) -> bool {
        let def = self.sessions.send_target(session, batch.routing_key(record));
        let Some(def) = def.filter(|_| record.exchange.len == 0).cloned() else { return false };
        let by_name = def.arguments.get(TOPIC_REFUSED).is_none();
        let (mark, facts) = (self.turn.proposals.mark(), self.turn.proposals.facts_len());
        self.catalog.begin_change(session);
        let declared = self.declarations().declare_sticky_queue(ledger, vhost, def);
        if let Ok(Reply::Queue { name, is_new: true, .. }) = &declared
            && let Ok(queue) = self.catalog.topology().queue(vhost, name).map(|entry| entry.id)
        {
            self.topology_editor().bind_virtual_topic(queue, by_name);
        }
        self.catalog.end_change(self.turn, facts);
        self.sessions.follow_facts_since(self.turn, mark, session);
        matches!(declared, Ok(Reply::Queue { is_new: true, .. }))
    }

    /// Creates the queue of a message of a prepared transaction, whose commit must not fail.
    /// Returns whether it did.
    #[cold]
    pub(super) fn recreate_promised(
        &mut self,
        vhost: &Arc<str>,
        exchange: &str,
        name: &str,
    ) -> bool {
        let entry = self.catalog.topology().queue(vhost, name);
        let is_gone = entry.ok().is_none_or(|entry| self.catalog.is_dying(entry.id));
        is_gone
            && exchange.is_empty()
            && !["amq.", JMS_SUBSCRIPTION_PREFIX].iter().any(|own| name.starts_with(own))
            && self.topology_editor().ensure_durable_queue(vhost, name).is_some()
    }
}
