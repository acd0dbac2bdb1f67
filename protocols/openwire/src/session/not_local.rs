//! `noLocal` for queues. Unlike a subscription, a queue keeps such messages for other consumers.

use std::sync::Arc;

use isthmus_model::{Candidate, EncodingId, Filter, SharedFilter};

use crate::convert::stored::Head;

/// Passes over the messages that one connection has sent.
#[derive(Debug)]
pub(super) struct NotLocal {
    connection_id: Arc<str>,
    selector: Option<SharedFilter>,
}

impl NotLocal {
    pub(super) fn filter(connection_id: &Arc<str>, selector: Option<SharedFilter>) -> SharedFilter {
        SharedFilter(Arc::new(NotLocal { connection_id: Arc::clone(connection_id), selector }))
    }
}

impl Filter for NotLocal {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        let is_local = candidate.batch.encoding == EncodingId::OPENWIRE
            && Head::read(candidate.batch.head(candidate.record))
                .is_ok_and(|head| *head.id.producer.connection.decode() == *self.connection_id);
        !is_local && self.selector.as_ref().is_none_or(|selector| selector.0.wants(candidate))
    }

    fn looks(&self, candidate: &Candidate<'_>) -> u64 {
        self.selector.as_ref().map_or(1, |selector| selector.0.looks(candidate))
    }

    fn text(&self) -> Option<Arc<str>> {
        self.selector.as_ref()?.0.text()
    }

    fn selector(&self) -> Option<Arc<str>> {
        self.selector.as_ref()?.0.selector()
    }
}
