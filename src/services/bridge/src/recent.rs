//! Recognises redeliveries that the server does not flag. After a crash, ActiveMQ delivers unsettled
//! messages again with a delivery count of 0, and Mosquitto returns to the state that it saved last.

use std::collections::{HashSet, VecDeque};

use crate::message::{Id, Message};

/// Deliveries that are remembered beyond the prefetch count, for settlements that the server lost.
const SETTLED_MAX: usize = 4_000;

/// Fingerprints of the latest deliveries.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    latest: VecDeque<Id>,
    /// Those of earlier connections.
    earlier: HashSet<Id>,
}

impl Recent {
    /// A new connection begins.
    pub(crate) fn reconnect(&mut self) {
        self.earlier = self.latest.iter().copied().collect();
    }

    /// Remembers `message`, and returns whether an earlier connection may have delivered it.
    pub(crate) fn add(&mut self, message: &Message, prefetch: u16) -> bool {
        let print = message.receipt.id.unwrap_or_else(|| crc32c::crc32c(&message.body).into());
        self.latest.push_back(print);
        if self.latest.len() > usize::from(prefetch) + SETTLED_MAX
            && let Some(oldest) = self.latest.pop_front()
        {
            self.earlier.remove(&oldest);
        }
        self.earlier.contains(&print)
    }
}
