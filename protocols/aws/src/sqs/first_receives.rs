//! `ApproximateFirstReceiveTimestamp`.

use std::collections::{HashMap, VecDeque};

use isthmus_model::{QueueId, Sequence};
use parking_lot::Mutex;

/// Messages whose first receive is remembered.
const REMEMBERED_MAX: usize = 200_000;

/// When messages were first received, for those clients that ask for it. It is approximate, as its
/// name in SQS says: it is kept in memory, for the latest messages.
#[derive(Debug, Default)]
pub(crate) struct FirstReceives(Mutex<Remembered>);

#[derive(Debug, Default)]
struct Remembered {
    by_message: HashMap<(QueueId, Sequence), u64>,
    order: VecDeque<(QueueId, Sequence)>,
}

impl FirstReceives {
    /// When a message that is received now was first received, in milliseconds since 1970.
    pub(crate) fn of(&self, queue: QueueId, sequence: Sequence, now_ms: u64) -> u64 {
        let mut remembered = self.0.lock();
        if let Some(first_ms) = remembered.by_message.get(&(queue, sequence)) {
            return *first_ms;
        }
        if remembered.order.len() >= REMEMBERED_MAX
            && let Some(oldest) = remembered.order.pop_front()
        {
            remembered.by_message.remove(&oldest);
        }
        remembered.order.push_back((queue, sequence));
        remembered.by_message.insert((queue, sequence), now_ms);
        now_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_receives_are_remembered_and_bounded() {
        let first = FirstReceives::default();
        assert_eq!([first.of(QueueId(1), 1, 5), first.of(QueueId(1), 1, 9)], [5, 5]);
        for sequence in 2..REMEMBERED_MAX as u64 + 2 {
            first.of(QueueId(1), sequence, 7);
        }
        assert_eq!(first.of(QueueId(1), 1, 9), 9, "forgotten");
        assert_eq!(first.0.lock().by_message.len(), REMEMBERED_MAX);
    }
}
