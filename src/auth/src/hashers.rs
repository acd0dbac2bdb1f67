//! The threads on which passwords are verified.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::HashMemory;
use crate::scheduling::{self, Priority};

/// How long the memory of the last hashes is kept when there is no work. Allocating and freeing
/// megabytes for each hash would cost page faults and, for each free, TLB shootdowns on every
/// processor.
const KEEPS_MEMORY_FOR: Duration = Duration::from_secs(1);

/// After this time without a free idle thread picking up the work, the processors count as busy. An
/// idle thread normally starts within microseconds; a burst of hundreds of connections may keep all
/// processors busy for a tenth of a second.
const PICKED_UP_WITHIN: Duration = Duration::from_millis(400);

/// The processors also count as busy if a hash on an idle thread took longer than this and more
/// than `LATE_TIMES` its processor time. Sharing a processor with messaging makes it a few times as
/// long.
const LATE_AFTER: Duration = Duration::from_millis(500);
const LATE_TIMES: u32 = 8;

/// A thread that wakes up gets one time slice of some milliseconds even on a busy processor. So
/// after a pause an idle thread first spins for longer than a slice before it takes work; until
/// then the work stays in the queue, where another thread can take it.
const TRIAL: Duration = Duration::from_millis(6);
const TRIED_FOR: Duration = Duration::from_secs(1);

/// Processors can become busy after an idle thread has taken work. If it has not finished after this
/// time, a nicer thread does the same work again, and the first result counts.
const STARVED_AFTER: Duration = Duration::from_millis(1500);

/// How long the idle threads then leave all work to the nicer ones.
const BUSY_FOR: Duration = Duration::from_secs(3);

/// Threads of low priority that verify passwords. The runtime's threads for blocking work cannot be
/// used: a thread that has lowered its priority cannot raise it again.
///
/// There are two kinds, `at_once` threads of each; the caller limits how much work runs
/// concurrently. Threads of the idle class do the work as long as they get a processor. They delay
/// nobody: Linux lets any other thread that wakes up preempt them at once, while a thread that is
/// only nicer keeps the processor for the rest of its time slice, some milliseconds. But with two
/// busy threads for each processor, a hash on an idle thread would take a quarter of a minute,
/// longer than a login may. Then the nicer threads do the work with about a tenth of a processor,
/// and a login takes about a second.
pub(crate) struct Hashers {
    queue: Arc<Queue>,
}

type Work = Arc<dyn Fn(&mut HashMemory) -> Answer + Send + Sync>;

/// Sends the result to the caller. Runs after the memory was returned, because the caller may then
/// start the next verification.
type Answer = Box<dyn FnOnce()>;

#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    work: VecDeque<(Instant, Work)>,
    /// What the idle threads are doing, and since when; oldest first.
    begun: VecDeque<(Instant, Work)>,
    /// Memory of finished hashes, for reuse. It does not belong to the threads: one that gets no
    /// processor could not free it.
    memory: Vec<HashMemory>,
    /// Until then the idle threads leave the work to the nicer ones.
    busy_until: Option<Instant>,
    /// No more work will be added.
    is_closed: bool,
}

impl Hashers {
    /// Starts threads for up to `at_once` concurrent verifications. They end when this is dropped
    /// and the queue is empty.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub(crate) fn start(at_once: usize) -> io::Result<Hashers> {
        let hashers = Hashers { queue: Arc::default() };
        for priority in [Priority::Idle, Priority::Nice].repeat(at_once) {
            let queue = Arc::clone(&hashers.queue);
            let name = "passwords".to_owned();
            thread::Builder::new().name(name).spawn(move || serve(&queue, priority))?;
        }
        Ok(hashers)
    }

    /// Runs `work` on one of the threads and returns its result, `None` if it panicked. The work is
    /// done even if the future is dropped, and twice if the first thread starves.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Fn(&mut HashMemory) -> T + Send + Sync + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let answer = Mutex::new(Some(answer));
        let work: Work = Arc::new(move |memory| {
            let (done, answer) = (work(memory), answer.lock().take());
            // The caller may have gone.
            Box::new(move || drop(answer.map(|answer| answer.send(done))))
        });
        self.queue.waiting.lock().work.push_back((Instant::now(), work));
        self.queue.changed.notify_all();
        answered.await.ok()
    }
}

impl Drop for Hashers {
    fn drop(&mut self) {
        self.queue.waiting.lock().is_closed = true;
        self.queue.changed.notify_all();
    }
}

impl Waiting {
    /// The first piece of work, if a thread of this priority should do it now; otherwise the time
    /// until which the thread should wait, or `None` to wait for a change of the queue.
    fn take(&mut self, priority: Priority, now: Instant) -> Result<Work, Option<Instant>> {
        let starved_at = self.begun.front().map(|(since, _)| *since + STARVED_AFTER);
        let starved_at = starved_at.filter(|_| priority == Priority::Nice);
        if starved_at.is_some_and(|at| at <= now) {
            self.busy_until = Some(now + BUSY_FOR);
            return self.begun.pop_front().map(|(_, work)| work).ok_or(None);
        }
        let Some((since, _)) = self.work.front() else { return Err(starved_at) };
        let picked_up_until = *since + PICKED_UP_WITHIN;
        let busy_until = self.busy_until.filter(|until| now < *until);
        match (priority, busy_until) {
            (Priority::Idle, Some(until)) => return Err(Some(until)),
            (Priority::Nice, None) if now < picked_up_until => return Err(Some(picked_up_until)),
            (Priority::Nice, None) => self.busy_until = Some(now + BUSY_FOR),
            (Priority::Idle, None) | (Priority::Nice, Some(_)) => {}
        }
        let (_, work) = self.work.pop_front().ok_or(None)?;
        if priority == Priority::Idle {
            self.begun.push_back((now, Arc::clone(&work)));
        }
        Ok(work)
    }
}

impl Queue {
    /// Waits for the next piece of work and returns it with memory for it; `None` once the queue is
    /// closed. Frees unused memory after [`KEEPS_MEMORY_FOR`].
    fn next(&self, priority: Priority, tried: &mut Option<Instant>) -> Option<(Work, HashMemory)> {
        let mut waiting = self.waiting.lock();
        loop {
            let is_tried = tried.is_some_and(|at| at.elapsed() < TRIED_FOR);
            if priority == Priority::Idle && !waiting.work.is_empty() && !is_tried {
                MutexGuard::unlocked(&mut waiting, run_on_trial);
                *tried = Some(Instant::now());
            }
            match waiting.take(priority, Instant::now()) {
                Ok(work) => return Some((work, waiting.memory.pop().unwrap_or_default())),
                Err(None) if waiting.is_closed => return None,
                Err(None) if waiting.memory.is_empty() => self.changed.wait(&mut waiting),
                Err(None) => {
                    if self.changed.wait_for(&mut waiting, KEEPS_MEMORY_FOR).timed_out() {
                        let unused = mem::take(&mut waiting.memory);
                        MutexGuard::unlocked(&mut waiting, || {
                            unused.into_iter().for_each(|mut memory| memory.give_back());
                        });
                    }
                }
                Err(Some(until)) => {
                    self.changed.wait_until(&mut waiting, until);
                }
            }
        }
    }

    /// Leaves the work to the nicer threads for [`BUSY_FOR`].
    fn processors_are_busy(&self) {
        self.waiting.lock().busy_until = Some(Instant::now() + BUSY_FOR);
        self.changed.notify_all();
    }
}

fn serve(queue: &Queue, priority: Priority) {
    if let Err(error) = scheduling::lower(priority) {
        tracing::warn!(%error, "cannot lower the priority of a password thread; logins may slow down messaging");
    }
    let mut tried = None;
    while let Some((work, mut memory)) = queue.next(priority, &mut tried) {
        let (began, spent_before) = (Instant::now(), scheduling::time_spent());
        let done = catch_unwind(AssertUnwindSafe(|| work(&mut memory)));
        let mut waiting = queue.waiting.lock();
        waiting.memory.push(memory);
        waiting.begun.retain(|(_, other)| !Arc::ptr_eq(other, &work));
        drop(waiting);
        drop(work);
        match done {
            Ok(answer) => answer(),
            Err(panic) => {
                let why = panic_message(&*panic);
                tracing::error!(why, "password verification panicked");
            }
        }
        tried = Some(Instant::now());
        let spent = scheduling::time_spent().saturating_sub(spent_before);
        if priority == Priority::Idle && is_late(began.elapsed(), spent) {
            queue.processors_are_busy();
        }
    }
}

/// Spins for [`TRIAL`] of processor time.
fn run_on_trial() {
    let spent_before = scheduling::time_spent();
    while cfg!(target_os = "linux") && scheduling::time_spent().saturating_sub(spent_before) < TRIAL
    {
        std::hint::spin_loop();
    }
}

/// Whether work that took `took`, and used `spent` of processor time, had to wait for a processor.
fn is_late(took: Duration, spent: Duration) -> bool {
    took > LATE_AFTER && took > spent * LATE_TIMES
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn threads_survive_a_panic() {
        let hashers = Hashers::start(1).expect("threads");
        let name = hashers.run(|_| thread::current().name().map(str::to_owned)).await;
        assert_eq!(name, Some(Some("passwords".to_owned())));
        let failed: Option<()> = hashers.run(|_| panic!("as it must")).await;
        assert_eq!(failed, None);
        assert_eq!(hashers.run(|_| 7).await, Some(7));
    }

    fn waiting(since: Instant, pieces: usize) -> Waiting {
        let work = (0..pieces)
            .map(|_| (since, Arc::new(|_: &mut HashMemory| Box::new(|| {}) as Answer) as Work));
        Waiting { work: work.collect(), ..Waiting::default() }
    }

    #[test]
    fn nicer_threads_take_over_when_idle_threads_get_no_processor() {
        let now = Instant::now();
        let mut waiting = waiting(now, 3);
        let late = now + PICKED_UP_WITHIN;
        assert_eq!(waiting.take(Priority::Nice, now).err(), Some(Some(late)));
        assert!(waiting.take(Priority::Idle, now).is_ok());
        // None of them came for the next piece.
        assert!(waiting.take(Priority::Nice, late).is_ok());
        assert_eq!(waiting.take(Priority::Idle, late).err(), Some(Some(late + BUSY_FOR)));
        assert!(waiting.take(Priority::Nice, late).is_ok());
        assert_eq!(waiting.take(Priority::Nice, late).err(), Some(Some(now + STARVED_AFTER)));
        waiting.work = self::waiting(late + BUSY_FOR, 1).work;
        assert!(waiting.take(Priority::Idle, late + BUSY_FOR).is_ok());
    }

    #[test]
    fn a_nicer_thread_repeats_work_that_starves() {
        let now = Instant::now();
        let mut waiting = waiting(now, 1);
        let begun = waiting.take(Priority::Idle, now).expect("work");
        let starved = now + STARVED_AFTER;
        assert_eq!(waiting.take(Priority::Nice, now).err(), Some(Some(starved)));
        assert_eq!(waiting.take(Priority::Idle, starved).err(), Some(None));
        assert!(Arc::ptr_eq(&waiting.take(Priority::Nice, starved).expect("work"), &begun));
        assert_eq!(waiting.take(Priority::Nice, starved).err(), Some(None), "only once");
    }

    #[test]
    fn only_waiting_for_a_processor_counts_as_late() {
        let ms = Duration::from_millis;
        assert!(is_late(ms(600), ms(22)));
        assert!(!is_late(ms(400), ms(22)));
        assert!(!is_late(ms(3000), ms(2500)));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn nicer_threads_work_while_processors_are_busy() {
        let hashers = Hashers::start(1).expect("threads");
        let priority = |_: &mut HashMemory| scheduling::priority();
        hashers.queue.processors_are_busy();
        assert_eq!(hashers.run(priority).await, Some(Some(Priority::Nice)));
    }

    #[tokio::test]
    async fn memory_is_reused_and_freed_after_a_pause() {
        let hashers = Hashers::start(1).expect("threads");
        hashers.queue.processors_are_busy();
        hashers.run(|memory| memory.blocks(8, || {}).len()).await;
        assert_eq!(hashers.run(|memory| memory.is_empty()).await, Some(false));
        tokio::time::sleep(KEEPS_MEMORY_FOR * 2).await;
        assert_eq!(hashers.run(|memory| memory.is_empty()).await, Some(true));
    }
}
