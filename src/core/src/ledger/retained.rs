//! Retained messages in the ledger.

use std::sync::Arc;

use super::Ledger;
use super::memory::Sharing;
use crate::retained::{Retained, RetainedMessage};
use crate::{Fact, Recalled};

impl Ledger {
    /// Retained messages of stored exchanges.
    pub fn retained(&self) -> &Retained {
        &self.retained
    }

    pub(super) fn apply_retained(&mut self, fact: &Fact) {
        match fact {
            Fact::Retain { vhost, exchange, key, batch, since, annotations, publisher, .. } => {
                // The exchange may have been deleted before this was committed.
                if self.topology.exchange(vhost, exchange).is_ok() {
                    let mut message = RetainedMessage::new(batch, 0, *since, annotations.clone());
                    message.publisher.clone_from(publisher);
                    let before = self.retained.insert(vhost, exchange, key, message);
                    self.release_retained(before);
                }
            }
            Fact::RemoveRetained { vhost, exchange, key } => {
                let before = self.retained.remove(vhost, exchange, key);
                self.release_retained(before);
            }
            _ => unreachable!("not a fact of a retained message: {fact:?}"),
        }
    }

    /// Queues may still share the body of a message that is no longer retained. It counts as their
    /// memory from now on.
    fn release_retained(&mut self, message: Option<RetainedMessage>) {
        if let Some(message) = message.filter(RetainedMessage::is_shared) {
            self.unpaged.add_shared(message.batch.chunk.len() as u64);
        }
    }

    /// The message that a recall refers to. Only a damaged ledger lacks it.
    pub(super) fn find_recalled(&self, recalled: &Recalled) -> Option<&RetainedMessage> {
        let Recalled { vhost, exchange, key, since, .. } = recalled;
        self.retained.get(vhost, exchange, key).filter(|message| message.since == *since)
    }

    pub(super) fn apply_recall(&mut self, recalled: &Recalled) {
        if let Some(message) = self.find_recalled(recalled) {
            let run = message.recalled(recalled.sequence, self.time);
            self.insert_run(recalled.queue, run, Sharing::Later);
        }
    }

    /// Retained messages as facts, for a checkpoint.
    pub(super) fn retained_facts(&self) -> impl Iterator<Item = Fact> {
        self.retained.iter().map(|(vhost, exchange, key, message)| Fact::Retain {
            vhost: Arc::clone(vhost),
            exchange: Arc::clone(exchange),
            key: key.into(),
            batch: Arc::clone(&message.batch),
            record: None,
            since: message.since,
            annotations: message.annotations.clone(),
            publisher: message.publisher.clone(),
        })
    }
}
