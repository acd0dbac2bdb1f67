//! Chooses the thread that runs each turn of the engine.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::engine::{Engine, Input, Wakes};
use crate::pressure::Pressure;

/// Brings inputs to the engine. Never blocks for longer than a turn.
pub trait Driver: Send + Sync + 'static {
    /// Hands `input` over; inputs of one caller are taken in order.
    fn submit(&self, input: Input);

    /// As [`Driver::submit`], from a thread that has better things to do than to run a turn:
    /// those that write the log and read streams.
    fn submit_elsewhere(&self, input: Input);

    /// As [`Driver::submit`], but the tasks that are ready run first, so that their input shares the
    /// turn. For callers that have one small command each, such as HTTP requests.
    fn submit_batched(&self, input: Input) {
        self.submit(input);
    }
}

/// An inbox, and a lock around the engine: whoever submits tries the lock and, if it is free, runs
/// the turns until the inbox is empty. So under low load a message goes from its publisher to its
/// consumer's mailbox on one thread without any wake in between, and under high load one thread
/// does the work of many while the others go on reading and writing sockets.
pub struct Combining {
    inbox: Mutex<Inbox>,
    engine: Mutex<Work>,
    pressure: Arc<Pressure>,
    /// Wakes the task that runs the turns which submitters leave undone.
    helper: Arc<Notify>,
    /// Wakes the task that runs a turn for batched input.
    batcher: Arc<Notify>,
}

#[derive(Default)]
struct Inbox {
    inputs: Vec<Input>,
    /// Bytes of the messages among them.
    bytes: usize,
    /// Whether a turn is about to take the inputs, without waiting for a batch.
    is_due: bool,
}

struct Work {
    engine: Engine,
    inputs: Vec<Input>,
}

/// Turns that one submitter runs for others before it leaves the rest to the helper, so that no
/// connection's task is kept from its own socket.
const TURNS_MAX: usize = 16;

/// The same in time. Meanwhile the thread looks at no socket, and the last task that a turn has woken
/// waits for it: tokio lets no other thread take that one.
const BUSY_MAX: Duration = Duration::from_micros(500);

/// Bytes of messages in the inbox from which a publisher's thread waits for the turn that is running.
/// Mostly the system has preempted that turn's thread. The others would use their time slices to read
/// megabytes, which take fresh pages and have left the caches when they are delivered.
const INBOX_BYTES_MAX: usize = 512 << 10;

/// How long it waits at the most. Its other connections wait with it.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// Larger batches would gain nothing, because their messages take longer than the turn.
const BATCH_BYTES_MAX: usize = 128 << 10;

impl Combining {
    /// Drives `engine`; its tasks run on the current tokio runtime until the driver is dropped.
    pub fn start(engine: Engine) -> Arc<Combining> {
        let (helper, batcher) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let driver = Arc::new(Combining {
            inbox: Mutex::default(),
            pressure: Arc::clone(&engine.pressure),
            engine: Mutex::new(Work { engine, inputs: Vec::new() }),
            helper: Arc::clone(&helper),
            batcher: Arc::clone(&batcher),
        });
        isthmus_tasks::critical("engine", help(Arc::downgrade(&driver), helper)).spawn();
        isthmus_tasks::critical("engine-batches", batch(Arc::downgrade(&driver), batcher)).spawn();
        driver
    }

    /// Runs turns until the inbox is empty, another thread has the lock, or the limit is reached.
    ///
    /// Nothing is left behind: an input is in the inbox before its submitter tries the lock. If
    /// the lock is taken, its holder looks into the inbox again *after* it has given the lock
    /// back, and so sees the input.
    ///
    /// Returns whether it was enough: other tasks of this thread are to run first.
    fn drain(&self) -> bool {
        let (mut wakes, mut busy) = (Wakes::default(), Duration::ZERO);
        for _ in 0..TURNS_MAX {
            {
                let Some(mut work) = self.engine.try_lock() else { return false };
                let Work { engine, inputs } = &mut *work;
                self.inbox.lock().take(inputs);
                busy += abort_on_panic(|| engine.turn(inputs, &mut wakes));
            }
            wakes.wake();
            if self.end_turn() {
                return busy >= BUSY_MAX;
            }
            if busy >= BUSY_MAX {
                break;
            }
        }
        self.helper.notify_one();
        true
    }

    /// Returns whether the inbox is empty.
    fn end_turn(&self) -> bool {
        let inbox = self.inbox.lock();
        let is_empty = inbox.inputs.is_empty();
        let has_changed = self.pressure.set_inbox_bytes(inbox.bytes);
        drop(inbox);
        if has_changed {
            self.pressure.wake();
        }
        is_empty
    }
}

impl Inbox {
    /// Moves everything into `inputs`, which is empty.
    fn take(&mut self, inputs: &mut Vec<Input>) {
        std::mem::swap(&mut self.inputs, inputs);
        self.bytes = 0;
        self.is_due = false;
    }
}

impl Driver for Combining {
    fn submit(&self, input: Input) {
        let bytes = input.published_bytes();
        let mut inbox = self.inbox.lock();
        inbox.inputs.push(input);
        inbox.bytes += bytes;
        inbox.is_due = true;
        let has_changed = self.pressure.set_inbox_bytes(inbox.bytes);
        let waits = bytes > 0 && inbox.bytes >= INBOX_BYTES_MAX;
        drop(inbox);
        if has_changed {
            self.pressure.wake();
        }
        if waits {
            drop(self.engine.try_lock_for(WAIT_MAX));
        }
        self.drain();
    }

    fn submit_elsewhere(&self, input: Input) {
        let mut inbox = self.inbox.lock();
        inbox.inputs.push(input);
        let was_due = std::mem::replace(&mut inbox.is_due, true);
        drop(inbox);
        if !was_due {
            self.helper.notify_one();
        }
    }

    fn submit_batched(&self, input: Input) {
        let bytes = input.published_bytes();
        let mut inbox = self.inbox.lock();
        if inbox.bytes + bytes > BATCH_BYTES_MAX {
            drop(inbox);
            return self.submit(input);
        }
        inbox.inputs.push(input);
        inbox.bytes += bytes;
        let has_changed = self.pressure.set_inbox_bytes(inbox.bytes);
        let is_first = inbox.inputs.len() == 1;
        drop(inbox);
        if has_changed {
            self.pressure.wake();
        }
        if is_first {
            self.batcher.notify_one();
        }
    }
}

async fn help(driver: Weak<Combining>, helper: Arc<Notify>) {
    loop {
        helper.notified().await;
        let Some(was_enough) = driver.upgrade().map(|driver| driver.drain()) else { return };
        if was_enough {
            tokio::task::yield_now().await;
        }
    }
}

async fn batch(driver: Weak<Combining>, batcher: Arc<Notify>) {
    loop {
        batcher.notified().await;
        tokio::task::yield_now().await;
        let Some(driver) = driver.upgrade() else { return };
        if !driver.inbox.lock().inputs.is_empty() {
            driver.drain();
        }
    }
}

impl Drop for Combining {
    fn drop(&mut self) {
        self.helper.notify_one();
        self.batcher.notify_one();
    }
}

/// Runs a turn. A turn that panics has broken an invariant of ledger or dispatcher half-way:
/// nothing may be confirmed or delivered from such a state, so the process ends.
pub fn abort_on_panic<T>(turn: impl FnOnce() -> T) -> T {
    struct Guard;
    impl Drop for Guard {
        fn drop(&mut self) {
            tracing::error!(
                "internal error: exiting, so that no incorrect data is confirmed or delivered"
            );
            std::process::abort();
        }
    }
    let guard = Guard;
    let result = turn();
    std::mem::forget(guard);
    result
}
