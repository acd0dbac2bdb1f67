//! Records who has created an exchange, a queue or a binding (ADR 74).
//!
//! A new object is a client's, so their declarations log nothing more.

use std::sync::Arc;

use isthmus_model::{
    Creator, Destination, QueueDef, Reply, SessionId, TopologyChange, TopologyObject,
};

use super::{Catalog, DECLARATION_BYTES, TopologyEditor};
use crate::Fact;

/// See [`ManageOp::DeclareAs`](isthmus_model::ManageOp::DeclareAs).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Declaring {
    pub(crate) creator: Creator,
    pub(crate) adopts: bool,
}

/// An object that a session is about to declare for somebody.
pub(crate) struct PendingCreator {
    declaring: Declaring,
    object: TopologyObject,
    /// `None` if it does not exist.
    before: Option<Creator>,
}

impl Catalog {
    /// `None` forgets the session.
    pub(crate) fn set_declaring(&mut self, session: SessionId, declaring: Option<Declaring>) {
        match declaring {
            Some(declaring) => self.declaring.insert(session, declaring),
            None => self.declaring.remove(&session),
        };
    }

    /// `None` unless `change` declares something, and not for a client.
    pub(crate) fn pending_creator(
        &self,
        session: SessionId,
        vhost: &str,
        change: &TopologyChange,
    ) -> Option<PendingCreator> {
        let declaring = *self.declaring.get(&session)?;
        let queue = |def: &QueueDef| TopologyObject::Queue(Arc::clone(&def.name));
        let object = match change {
            TopologyChange::DeclareExchange(def) => TopologyObject::Exchange(Arc::clone(&def.name)),
            TopologyChange::DeclareQueue(def)
            | TopologyChange::DeclareQueueWith { def, .. }
            | TopologyChange::DeclareQueueFor { def, .. } => queue(def),
            TopologyChange::Bind(def) => TopologyObject::Binding(def.clone()),
            _ => return None,
        };
        Some(PendingCreator { declaring, before: self.topology.creator(vhost, &object), object })
    }
}

impl TopologyEditor<'_> {
    /// Records the creator after a successful declaration.
    pub(crate) fn record_creator(&mut self, vhost: &Arc<str>, new: PendingCreator, reply: &Reply) {
        let PendingCreator { declaring: Declaring { creator, adopts }, object, before } = new;
        // A queue can replace one of its name that was still being deleted.
        let is_new = before.is_none() || matches!(reply, Reply::Queue { is_new: true, .. });
        if is_new || adopts && before == Some(Creator::Unknown) {
            self.set_creator(vhost, object, creator);
        }
    }

    /// The same for the exchange, streams and bindings of a new super stream.
    pub(crate) fn record_super_stream_creator(
        &mut self,
        session: SessionId,
        vhost: &Arc<str>,
        name: &Arc<str>,
    ) {
        let Some(&Declaring { creator, .. }) = self.catalog.declaring.get(&session) else { return };
        let mut objects = vec![TopologyObject::Exchange(Arc::clone(name))];
        for binding in self.catalog.topology.bindings_from(vhost, name).into_iter().flatten() {
            if let Destination::Queue(stream) = &binding.destination {
                objects.push(TopologyObject::Queue(Arc::clone(stream)));
            }
            objects.push(TopologyObject::Binding(binding.clone()));
        }
        objects.into_iter().for_each(|object| self.set_creator(vhost, object, creator));
    }

    pub(super) fn set_creator(&mut self, vhost: &Arc<str>, of: TopologyObject, creator: Creator) {
        // The ledger knows no creators until every node can read them.
        let creator = if self.turn.has_newest_format() { creator } else { Creator::Unknown };
        if self.catalog.topology.set_creator(vhost, &of, creator) {
            self.log_creator(vhost, of);
        }
    }

    /// Logs the creator of an object, if the log has that and it is not a client's.
    pub(crate) fn log_creator(&mut self, vhost: &Arc<str>, object: TopologyObject) {
        let creator = self.catalog.topology.creator(vhost, &object).unwrap_or_default();
        if creator != Creator::Client
            && self.turn.has_newest_format()
            && self.catalog.topology.is_logged(vhost, &object)
        {
            let (vhost, object) = (Arc::clone(vhost), Box::new(object));
            self.turn.proposals.add(Fact::Creator { vhost, object, creator }, DECLARATION_BYTES);
        }
    }
}
