//! The FIFO queue in which busy connections wait for their next read.
//!
//! tokio runs its tasks round robin. If 500 publishers always have more to read, every other task
//! gets one turn for 500 of theirs. Consumers then fall behind although their clients keep up, and
//! each step of a login takes a whole round. So only a few busy connections are runnable at a time.
//! The others wait here, first come first served, and TCP holds their clients back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// For each such time between a call and its connection's turn, each thread gets one more call. So
/// however many other tasks are runnable, each thread makes 50 reads a second for the line. The time
/// must be far longer than a turn, or the calls would cause ever more calls: 2 ms was too short.
const CALL_EVERY: Duration = Duration::from_millis(20);

/// Stands for a ticket's number while nobody waits.
const NOBODY: u64 = u64::MAX;

/// Limits how many busy connections are runnable at a time.
pub(crate) struct ReadLine {
    tickets: Mutex<Tickets>,
    /// The number of the first ticket that waits. All lower ones were called.
    first_waiting: AtomicU64,
    /// Threads that run connections.
    threads: usize,
}

/// By their numbers.
#[derive(Default)]
struct Tickets {
    waiting: BTreeMap<u64, Waker>,
    /// Woken at that time, and not run yet.
    called: BTreeMap<u64, Instant>,
    next_number: u64,
}

/// A place in the line. Its owner drops it as soon as it is called, which calls the next.
pub(crate) struct Ticket {
    line: Arc<ReadLine>,
    number: u64,
}

impl ReadLine {
    pub(crate) fn new(threads: usize) -> ReadLine {
        ReadLine { tickets: Mutex::default(), first_waiting: AtomicU64::new(NOBODY), threads }
    }

    /// Whether nobody waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.first_waiting.load(Ordering::Acquire) == NOBODY
    }

    /// Takes the last place. `waker` is woken when the ticket is called, which may be at once.
    pub(crate) fn join(self: &Arc<ReadLine>, waker: &Waker) -> Ticket {
        let mut tickets = self.tickets.lock();
        let number = tickets.next_number;
        tickets.next_number += 1;
        tickets.waiting.insert(number, waker.clone());
        let called = self.call(&mut tickets, 1);
        drop(tickets);
        called.into_iter().for_each(Waker::wake);
        Ticket { line: Arc::clone(self), number }
    }

    /// Calls tickets until `per_thread` are called for each thread. Returns whom to wake.
    fn call(&self, tickets: &mut Tickets, per_thread: usize) -> Vec<Waker> {
        let mut wakers = Vec::new();
        while tickets.called.len() < self.threads.saturating_mul(per_thread)
            && let Some((number, waker)) = tickets.waiting.pop_first()
        {
            tickets.called.insert(number, Instant::now());
            wakers.push(waker);
        }
        let first = tickets.waiting.first_key_value().map_or(NOBODY, |(number, _)| *number);
        self.first_waiting.store(first, Ordering::Release);
        wakers
    }
}

impl Ticket {
    pub(crate) fn is_called(&self) -> bool {
        self.number < self.line.first_waiting.load(Ordering::Acquire)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut tickets = self.line.tickets.lock();
        let waker = tickets.waiting.remove(&self.number);
        let delay = tickets.called.remove(&self.number).map_or(Duration::ZERO, |at| at.elapsed());
        let more = (delay.as_micros() / CALL_EVERY.as_micros()) as usize;
        let called = self.line.call(&mut tickets, 1 + more);
        drop((tickets, waker));
        called.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(line: &Arc<ReadLine>, count: usize) -> Vec<Ticket> {
        (0..count).map(|_| line.join(Waker::noop())).collect()
    }

    fn called(tickets: &[Ticket]) -> Vec<u64> {
        tickets.iter().filter(|ticket| ticket.is_called()).map(|ticket| ticket.number).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn one_ticket_for_each_thread_is_called_in_order() {
        let line = Arc::new(ReadLine::new(2));
        let mut tickets = join(&line, 2);
        assert_eq!((called(&tickets), line.is_empty()), (vec![0, 1], true));
        tickets.extend(join(&line, 3));
        assert_eq!((called(&tickets), line.is_empty()), (vec![0, 1], false));
        tickets.remove(2);
        assert_eq!(called(&tickets), [0, 1], "one that had not been called has left");
        tickets.remove(1);
        assert_eq!(called(&tickets), [0, 3]);
        tickets.remove(0);
        assert_eq!((called(&tickets), line.is_empty()), (vec![3, 4], true));
    }

    #[tokio::test(start_paused = true)]
    async fn more_are_called_while_other_tasks_take_long() {
        let line = Arc::new(ReadLine::new(2));
        let mut tickets = join(&line, 100);
        tokio::time::advance(10 * CALL_EVERY).await;
        tickets.drain(..2);
        assert_eq!(called(&tickets).len(), 22);
        tickets.drain(..22);
        assert_eq!(called(&tickets), [24, 25], "those had their turns at once");
    }
}
