//! The ids of the messages that a mesh link has stored last. After a lost acknowledgement the other
//! member delivers them again, and the link drops them.

use std::collections::{BTreeMap, VecDeque};

use isthmus_amqp091::codec::envelope::MessageId;

/// Runs of consecutive ids that are remembered. An older duplicate is stored, and marked.
const RUNS_MAX: usize = 4_096;

/// Recently stored message IDs, for deduplication.
#[derive(Default)]
pub(super) struct Recent {
    /// The first id of each run, and the run's last sequence.
    runs: BTreeMap<MessageId, u64>,
    /// The runs, oldest first.
    order: VecDeque<MessageId>,
}

fn is_same_queue(one: &MessageId, other: &MessageId) -> bool {
    (one.salt, one.queue) == (other.salt, other.queue)
}

impl Recent {
    pub(super) fn contains(&self, id: &MessageId) -> bool {
        let run = self.runs.range(..=id).next_back();
        run.is_some_and(|(first, last)| is_same_queue(first, id) && id.sequence <= *last)
    }

    pub(super) fn insert(&mut self, id: MessageId) {
        // Without a salt, ids repeat.
        if id.salt == 0 {
            return;
        }
        let newest = self.order.back().filter(|first| is_same_queue(first, &id));
        if let Some(last) = newest.and_then(|first| self.runs.get_mut(first))
            && last.checked_add(1) == Some(id.sequence)
        {
            *last = id.sequence;
            return;
        }
        self.runs.insert(id, id.sequence);
        self.order.push_back(id);
        if self.order.len() > RUNS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.runs.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stored_ids_are_known_and_the_oldest_are_forgotten() {
        let id = |salt, sequence| MessageId { salt, queue: 1, sequence };
        let mut recent = Recent::default();
        [id(7, 1), id(7, 2), id(7, 4), id(0, 9)].into_iter().for_each(|id| recent.insert(id));
        let known =
            [id(7, 2), id(7, 3), id(7, 4), id(8, 2), id(0, 9)].map(|id| recent.contains(&id));
        assert_eq!(known, [true, false, true, false, false]);
        (0..RUNS_MAX as u64).for_each(|n| recent.insert(id(9, 2 * n)));
        assert!(!recent.contains(&id(7, 4)) && recent.contains(&id(9, 0)));
    }
}
