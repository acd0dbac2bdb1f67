//! Which [`IdSalt`] each message has.
//!
//! Nothing is stored per message. When the salt changes, each queue that holds messages records the
//! sequence at which the previous salt ends.

use isthmus_model::{IdSalt, QueueId, Sequence};

use super::{Ledger, QueueLedger};
use crate::Fact;

impl Ledger {
    /// The salt of the message `sequence` of a queue, durable or not.
    #[inline]
    pub fn salt_of(&self, queue: QueueId, sequence: Sequence) -> IdSalt {
        let earlier = self.queue(queue).and_then(|queue| queue.earlier_salt(sequence));
        earlier.map_or(self.salt, |(_, salt)| salt)
    }

    pub(super) fn change_salt(&mut self, salt: IdSalt) {
        let previous = std::mem::replace(&mut self.salt, salt);
        if previous == salt {
            return;
        }
        let queues = self.queues.select_mut(|queue| {
            queue.stream.is_some() || !queue.runs.is_empty() || !queue.earlier_salts.is_empty()
        });
        for QueueLedger { earlier_salts, runs, next, stream, .. } in queues {
            // The runs of a stream are only its tail, which differs between nodes.
            if let Some(stream) = stream {
                if earlier_salts.last().is_none_or(|(end, _)| end < next) {
                    earlier_salts.push((*next, previous));
                }
                earlier_salts.retain(|(end, _)| *end > stream.first.sequence);
                continue;
            }
            if !runs.is_empty() {
                earlier_salts.push((*next, previous));
            }
            let mut start = 0;
            earlier_salts.retain(|&(end, _)| {
                let start = std::mem::replace(&mut start, end);
                runs.first_from(start).is_some_and(|first| first < end)
            });
        }
    }
}

impl QueueLedger {
    /// For a message of an earlier term: the sequence at which its salt ends, and the salt.
    #[inline]
    pub(crate) fn earlier_salt(&self, sequence: Sequence) -> Option<(Sequence, IdSalt)> {
        let at = self.earlier_salts.partition_point(|(end, _)| *end <= sequence);
        self.earlier_salts.get(at).copied()
    }

    /// The queue's salts, for a checkpoint.
    pub(super) fn salt_facts(&self, queue: QueueId) -> impl Iterator<Item = Fact> + '_ {
        self.earlier_salts.iter().map(move |&(end, salt)| Fact::EarlierSalt { queue, end, salt })
    }
}
