//! Pending stream reads and their results, which share one memory budget.

use std::collections::BTreeMap;

use crate::stream::{Buffer, StreamRead};

/// Identifies a buffer, which may have been evicted.
pub(super) type Ticket = u64;

/// Pending stream reads and their buffered results.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Not handed to the reading threads yet.
    pub(crate) wanted: Vec<StreamRead>,
    /// Oldest first.
    buffers: BTreeMap<Ticket, Buffer>,
    last_ticket: Ticket,
    bytes: u64,
}

impl Reads {
    pub(super) fn add(&mut self, buffer: Buffer) -> Ticket {
        self.last_ticket += 1;
        self.bytes += buffer.bytes;
        self.buffers.insert(self.last_ticket, buffer);
        self.last_ticket
    }

    pub(super) fn get(&self, ticket: Ticket) -> Option<&Buffer> {
        self.buffers.get(&ticket)
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.bytes -= self.buffers.remove(&ticket).map_or(0, |buffer| buffer.bytes);
    }

    /// The memory of all buffers.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Evicts the oldest buffers beyond `bytes_max`; their consumers read them again. The newest
    /// stays, so that even a message above the budget is delivered.
    pub(crate) fn trim(&mut self, bytes_max: u64) {
        while self.bytes > bytes_max && self.buffers.len() > 1 {
            self.bytes -= self.buffers.pop_first().map_or(0, |(_, buffer)| buffer.bytes);
        }
    }
}
