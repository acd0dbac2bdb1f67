//! Consumers: attaching and detaching, credit, and whose turn it is.
//!
//! [`Consumers`] owns the table of consumers. [`ConsumerManager`] borrows the queues and sessions that
//! they belong to. It moves no message, and knows no topology.

mod attach;
mod consumer;
mod credit;
mod policy;
mod shared_limits;
mod sticky_groups;
mod timeouts;
mod yielding;

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use slab::Slab;

use self::shared_limits::SharedLimit;
use super::queues::Queues;
use super::sessions::Sessions;
use super::stats::Stats;
use super::streams::Reads;
use super::turn::Turn;

pub(crate) use self::consumer::{Consumer, CreditWindow, Seniority};
pub(crate) use self::sticky_groups::Owners;
pub use self::yielding::YIELDING_CONSUMER;

/// The consumers by their keys. A key is reused once its consumer is detached.
#[derive(Default)]
pub(crate) struct Consumers {
    table: Slab<Consumer>,
    /// The [`Consumer::number`] of the latest.
    last_number: u64,
    /// How many runs were delivered.
    deliveries: u64,
    reopened: VecDeque<SharedLimit>,
    /// What is read for the consumers of streams.
    pub(crate) reads: Reads,
}

/// Attaches and detaches consumers, and keeps account of their credit.
pub(crate) struct ConsumerManager<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) consumers: &'a mut Consumers,
}

impl Consumers {
    pub(crate) fn get(&self, key: usize) -> Option<&Consumer> {
        self.table.get(key)
    }

    fn get_mut(&mut self, key: usize) -> Option<&mut Consumer> {
        self.table.get_mut(key)
    }

    /// A consumer, and the buffers that its reader refers to.
    pub(crate) fn with_reads(&mut self, key: usize) -> (&mut Consumer, &mut Reads) {
        (&mut self.table[key], &mut self.reads)
    }

    /// All keys are below this.
    pub(crate) fn capacity(&self) -> usize {
        self.table.capacity()
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }
}

impl Index<usize> for Consumers {
    type Output = Consumer;

    #[inline]
    fn index(&self, key: usize) -> &Consumer {
        &self.table[key]
    }
}

impl IndexMut<usize> for Consumers {
    #[inline]
    fn index_mut(&mut self, key: usize) -> &mut Consumer {
        &mut self.table[key]
    }
}
