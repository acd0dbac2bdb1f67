//! Writes the log on its own thread, with group commit.
//!
//! Jobs that are submitted during a sync form the next group. So groups grow under load, and a
//! single entry is synced at once; `grouping` and `submitters` say when the writer waits for more.
//! Entries are encoded on this thread, directly into the log's buffer. Jobs are executed and
//! completed in the order in which they were submitted; each completes after the sync that covers it.
//!
//! The first failure ends the writer: all pending and all later jobs complete with that error.

mod grouping;
mod purger;
mod submitters;

use std::{
    collections::VecDeque,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;

use self::grouping::{Group, Grouping};
use self::purger::Purger;
pub use self::submitters::Submitters;
use crate::{
    error::{Error, Result},
    log::{EntryMeta, HardState, Log, LogId, LogReader, Spares},
    threads::{Signal, Stopwatch, Thread, Threads},
};

/// How long to wait before the next attempt to make a spare after one failed, as on a full disk.
const SPARE_RETRY: Duration = Duration::from_secs(1);

/// How often an idle log checks whether its data key was rotated.
const KEY_CHECK: Duration = Duration::from_secs(1);

/// From this many jobs on, the writer does not wait for busy submitters. If it waited for all
/// clients, the processors would have nothing to do during the sync.
const JOBS_ENOUGH: usize = 8;

/// The payload of an entry, encoded on the writer's thread.
pub trait EncodeEntry: Send + 'static {
    /// Appends the payload to `out` without changing its previous content.
    fn encode(&self, out: &mut Vec<u8>);
}

impl EncodeEntry for Vec<u8> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
}

/// How far the log is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Durable {
    /// The last index that is on stable storage.
    pub index: u64,
}

/// An event of the writer, besides the completions.
#[derive(Debug, Clone)]
pub enum WriterEvent {
    /// A group is durable. Reported before the completions of its jobs.
    Durable(Durable),
    /// The log has ended with an error. Reported once; nothing is reported durable after it.
    Failed(Error),
}

/// Called once, when a job is durable or has failed: on the writer's thread, or on the caller's if
/// the writer has ended already. It must not block, because the next sync waits for it.
pub type Completion = Box<dyn FnOnce(Result<Durable>) + Send>;

/// How the writer works.
#[derive(Debug, Clone)]
pub struct WriterOptions {
    /// A group is synced when its payloads reach this size in bytes, even if more jobs are waiting;
    /// 8 MiB by default.
    pub group_bytes_max: usize,
    /// A log without jobs for this long is sealed; 100 ms by default. Appends never wait for it.
    pub idle_before_seal: Duration,
    /// How the writer starts its threads; real ones by default.
    pub threads: Threads,
    /// The threads that submit jobs, if they tell when they are idle; none by default.
    pub submitters: Option<Submitters>,
    /// The longest wait for them after a sync; 1 ms by default.
    pub busy_wait_max: Duration,
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self {
            group_bytes_max: 8 << 20,
            idle_before_seal: Duration::from_millis(100),
            threads: Threads::real(),
            submitters: None,
            busy_wait_max: Duration::from_millis(1),
        }
    }
}

enum Work<P> {
    Append(Vec<(EntryMeta, P)>),
    Truncate(u64),
    Purge(LogId),
    SaveHardState(HardState),
}

struct Job<P> {
    work: Work<P>,
    done: Completion,
}

struct Queue<P> {
    jobs: VecDeque<Job<P>>,
    /// See [`LogWriter::note_committed`].
    committed: u64,
    stopping: bool,
    failed: Option<Error>,
    /// The error that ended the purger. It ends the writer too.
    purge_error: Option<Error>,
    /// The writer waits, and must be woken when this many jobs are queued.
    wake_at: Option<usize>,
    /// It must also be woken when a submitter is idle.
    wakes_at_idle: bool,
    /// A submitter was idle while `jobs` had one.
    was_idle: bool,
}

struct Shared<P> {
    queue: Mutex<Queue<P>>,
    wake: Signal,
    spares: SpareSignal,
}

impl<P: EncodeEntry> submitters::Writer for Shared<P> {
    fn note_idle(&self) {
        let mut queue = self.queue.lock();
        queue.was_idle = !queue.jobs.is_empty();
        if queue.was_idle && queue.wakes_at_idle && queue.wake_at.take().is_some() {
            drop(queue);
            self.wake.notify_one();
        }
    }
}

/// Wakes the thread that makes spares.
struct SpareSignal {
    state: Mutex<SpareState>,
    wake: Signal,
}

#[derive(Default)]
struct SpareState {
    asked: bool,
    stopping: bool,
}

/// Runs the log on its own thread; two other threads purge it and make spare segments.
///
/// The queue is unbounded. The caller limits how many jobs are incomplete. Dropping the writer
/// shuts it down; [`LogWriter::shutdown`] also returns the result.
pub struct LogWriter<P: EncodeEntry> {
    shared: Arc<Shared<P>>,
    reader: LogReader,
    spares: Spares,
    submitters: Option<Submitters>,
    writer: Option<Thread<Result<()>>>,
    spare_maker: Option<Thread<()>>,
}

impl<P: EncodeEntry> std::fmt::Debug for LogWriter<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter").field("queued", &self.queued()).finish_non_exhaustive()
    }
}

impl<P: EncodeEntry> LogWriter<P> {
    /// Starts the threads. `on_event` is called on the writer's thread and must not block.
    ///
    /// # Errors
    /// If the operating system cannot start a thread.
    pub fn start(
        log: Log,
        options: WriterOptions,
        on_event: impl FnMut(WriterEvent) + Send + 'static,
    ) -> io::Result<Self> {
        let threads = options.threads.clone();
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue {
                jobs: VecDeque::new(),
                committed: 0,
                stopping: false,
                failed: None,
                purge_error: None,
                wake_at: None,
                wakes_at_idle: false,
                was_idle: false,
            }),
            wake: threads.signal(),
            spares: SpareSignal { state: Mutex::default(), wake: threads.signal() },
        });
        if let Some(submitters) = &options.submitters {
            submitters.set_writer(Arc::<Shared<P>>::downgrade(&shared));
        }
        let (reader, spares) = (log.reader(), log.spares());
        let mut writer = Self {
            shared: Arc::clone(&shared),
            reader,
            spares: spares.clone(),
            submitters: options.submitters.clone(),
            writer: None,
            spare_maker: None,
        };
        let failing = Arc::clone(&shared);
        let purger = Purger::start(&threads, spares.clone(), move |error| {
            let mut queue = failing.queue.lock();
            (queue.purge_error, queue.stopping) = (Some(error.clone()), true);
            drop(queue);
            failing.wake.notify_one();
        })?;
        let maker = Arc::clone(&shared);
        let make = move || maker.spares.make(&spares);
        writer.spare_maker = Some(threads.spawn("log-spares", make)?);
        let worker = Worker {
            log,
            purger,
            options,
            shared,
            pending: Vec::new(),
            group: Group::default(),
            grouping: Grouping::default(),
            on_event,
        };
        writer.writer = Some(threads.spawn("log-writer", move || worker.run())?);
        Ok(writer)
    }

    /// Appends entries; `done` is called when the last of them is durable.
    pub fn append(&self, entries: Vec<(EntryMeta, P)>, done: Completion) {
        self.submit(Work::Append(entries), done);
    }

    /// Removes the entries from `index` on; see [`Log::truncate_from`].
    pub fn truncate_from(&self, index: u64, done: Completion) {
        self.submit(Work::Truncate(index), done);
    }

    /// Removes the entries up to `id`; see [`Log::purge_to`]. If the log has that entry, `done` does
    /// not wait until the purge is durable, and a crash may bring the entries back.
    pub fn purge_to(&self, id: LogId, done: Completion) {
        self.submit(Work::Purge(id), done);
    }

    /// Saves the hard state; see [`Log::save_hard_state`].
    pub fn save_hard_state(&self, hard: HardState, done: Completion) {
        self.submit(Work::SaveHardState(hard), done);
    }

    /// See [`Log::note_committed`]. The writer is not woken for it: it takes the index along with
    /// its next jobs, or when it seals the log.
    pub fn note_committed(&self, index: u64) {
        let mut queue = self.shared.queue.lock();
        queue.committed = queue.committed.max(index);
    }

    /// A reader for any thread. Entries in the writer's queue cannot be read yet.
    #[must_use]
    pub fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// How many jobs are queued.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.shared.queue.lock().jobs.len()
    }

    /// Executes all submitted jobs, seals the log and stops.
    ///
    /// # Errors
    /// The error that ended the log, or that of the seal.
    pub fn shutdown(mut self) -> Result<()> {
        self.stop()
    }

    fn submit(&self, work: Work<P>, done: Completion) {
        let mut queue = self.shared.queue.lock();
        if let Some(error) = queue.failed.clone() {
            drop(queue);
            return done(Err(error));
        }
        queue.jobs.push_back(Job { work, done });
        let queued = queue.jobs.len();
        if let Some(submitters) = self.submitters.as_ref().filter(|_| queued == 1) {
            submitters.note_first_job();
        }
        // Only if the writer waits: otherwise it looks into the queue by itself.
        if queue.wake_at.take_if(|jobs| queued >= *jobs).is_some() {
            drop(queue);
            self.shared.wake.notify_one();
        }
    }

    fn stop(&mut self) -> Result<()> {
        self.shared.queue.lock().stopping = true;
        self.shared.wake.notify_one();
        let result = match self.writer.take() {
            Some(writer) => writer.join().unwrap_or(Err(Error::Stopped)),
            None => Ok(()),
        };
        // After the writer, which may still request spares.
        self.spares.stop();
        self.shared.spares.state.lock().stopping = true;
        self.shared.spares.wake.notify_one();
        if let Some(maker) = self.spare_maker.take()
            && maker.join().is_err()
        {
            return result.and(Err(Error::Stopped));
        }
        result
    }
}

impl<P: EncodeEntry> Drop for LogWriter<P> {
    fn drop(&mut self) {
        // The completions have reported any failure.
        drop(self.stop());
    }
}

impl SpareSignal {
    fn ask(&self) {
        self.state.lock().asked = true;
        self.wake.notify_one();
    }

    fn make(&self, spares: &Spares) {
        let mut made = Ok(false);
        loop {
            let again = matches!(made, Ok(true));
            let mut state = self.state.lock();
            while !again && !state.asked && !state.stopping {
                if made.is_ok() {
                    self.wake.wait(&mut state);
                } else if self.wake.wait_for(&mut state, SPARE_RETRY) {
                    break;
                }
            }
            if state.stopping {
                return;
            }
            state.asked = false;
            drop(state);
            made = spares.prepare();
        }
    }
}

/// What the writer takes from its queue.
enum Taken<P> {
    Jobs(VecDeque<Job<P>>),
    Idle,
    Stop,
}

struct Worker<P, F> {
    log: Log,
    purger: Purger,
    options: WriterOptions,
    shared: Arc<Shared<P>>,
    /// Completions of the group being written.
    pending: Vec<Completion>,
    /// That group, or the last one.
    group: Group,
    grouping: Grouping,
    on_event: F,
}

impl<P: EncodeEntry, F: FnMut(WriterEvent)> Worker<P, F> {
    fn run(mut self) -> Result<()> {
        // After a panic in an encoder or a completion the other jobs must still complete.
        let result = catch_unwind(AssertUnwindSafe(|| self.work())).unwrap_or(Err(Error::Stopped));
        let result = self.check_purger().and(result);
        let Err(error) = result else {
            let result = self.purger.finish().and_then(|()| self.log.close());
            if let Err(error) = &result {
                (self.on_event)(WriterEvent::Failed(error.clone()));
            }
            fail_queue(&self.shared, &result.as_ref().err().cloned().unwrap_or(Error::Stopped));
            return result;
        };
        (self.on_event)(WriterEvent::Failed(error.clone()));
        for done in self.pending.drain(..) {
            done(Err(error.clone()));
        }
        fail_queue(&self.shared, &error);
        // The directory stays locked until nothing changes it any more.
        drop(self.purger.finish());
        Err(error)
    }

    fn check_purger(&self) -> Result<()> {
        self.shared.queue.lock().purge_error.clone().map_or(Ok(()), Err)
    }

    fn work(&mut self) -> Result<()> {
        let mut sealed = false;
        loop {
            let idle_after = match sealed {
                false => Some(self.options.idle_before_seal),
                true => self.log.has_keyring().then_some(KEY_CHECK),
            };
            let (taken, committed) = self.take(idle_after);
            match taken {
                Taken::Jobs(jobs) => {
                    self.write(jobs)?;
                    // After the jobs: they may replace entries below this index.
                    self.log.note_committed(committed);
                    sealed = false;
                    self.wait_for_clients();
                    self.wait_for_submitters();
                }
                Taken::Idle => {
                    self.log.note_committed(committed);
                    self.log.seal()?;
                    self.log.follow_key()?;
                    sealed = true;
                }
                Taken::Stop => {
                    self.log.note_committed(committed);
                    return Ok(());
                }
            }
        }
    }

    /// Takes all queued jobs; waits if there are none. It returns when none came for
    /// `idle_after`. Also returns the committed index that was noted by then.
    fn take(&self, idle_after: Option<Duration>) -> (Taken<P>, u64) {
        let mut queue = self.shared.queue.lock();
        loop {
            if !queue.jobs.is_empty() {
                queue.was_idle = false;
                return (Taken::Jobs(std::mem::take(&mut queue.jobs)), queue.committed);
            }
            if queue.stopping {
                return (Taken::Stop, queue.committed);
            }
            queue.wake_at = Some(1);
            let Some(idle_after) = idle_after else {
                self.shared.wake.wait(&mut queue);
                queue.wake_at = None;
                continue;
            };
            if self.shared.wake.wait_for(&mut queue, idle_after)
                && queue.jobs.is_empty()
                && !queue.stopping
            {
                queue.wake_at = None;
                return (Taken::Idle, queue.committed);
            }
            queue.wake_at = None;
        }
    }

    /// Waits a moment for the next jobs of those whom the last group has served, if that may pay.
    fn wait_for_clients(&mut self) {
        let Some(wait) = self.grouping.wait_after(&self.group) else { return };
        let mut queue = self.shared.queue.lock();
        if queue.jobs.len() < self.group.expected() && !queue.stopping {
            queue.wake_at = Some(self.group.expected());
            self.shared.wake.wait_for(&mut queue, wait);
            queue.wake_at = None;
        }
        self.grouping.waited(&self.group, queue.jobs.len());
    }

    /// Waits for more jobs while no submitter is idle, if that may pay.
    fn wait_for_submitters(&self) {
        if self.options.submitters.is_none() || !self.group.is_small_and_shared() {
            return;
        }
        let mut queue = self.shared.queue.lock();
        if queue.jobs.len() < JOBS_ENOUGH && !queue.was_idle && !queue.stopping {
            (queue.wake_at, queue.wakes_at_idle) = (Some(JOBS_ENOUGH), true);
            self.shared.wake.wait_for(&mut queue, self.options.busy_wait_max);
            (queue.wake_at, queue.wakes_at_idle) = (None, false);
        }
    }

    fn write(&mut self, jobs: VecDeque<Job<P>>) -> Result<()> {
        let begun = Stopwatch::start();
        self.group = Group { jobs: jobs.len(), ..Group::default() };
        let mut synced_bytes = 0;
        let mut jobs = jobs.into_iter();
        let mut result = Ok(());
        for Job { work, done } in jobs.by_ref() {
            // A truncation begins a new group. Otherwise entries that it removes from their own
            // group would complete with an index before them.
            if matches!(work, Work::Truncate(_)) && !self.pending.is_empty() {
                result = self.commit();
            }
            self.pending.push(done);
            result = result.and_then(|()| {
                self.execute(work)?;
                if self.group.bytes - synced_bytes < self.options.group_bytes_max {
                    return Ok(());
                }
                synced_bytes = self.group.bytes;
                self.commit()
            });
            if result.is_err() {
                break;
            }
        }
        // Jobs after a failure are not executed, but must complete.
        self.pending.extend(jobs.map(|job| job.done));
        result?;
        if !self.pending.is_empty() {
            self.commit()?;
        }
        self.group.took = begun.elapsed();
        Ok(())
    }

    /// Executes one job without syncing.
    fn execute(&mut self, work: Work<P>) -> Result<()> {
        match work {
            Work::Append(entries) => entries.iter().try_for_each(|(meta, payload)| {
                let buffer = self.log.begin();
                let before = buffer.len();
                payload.encode(buffer);
                self.group.bytes += buffer.len().saturating_sub(before);
                self.log.finish(*meta)
            }),
            Work::Truncate(index) => self.log.truncate_from(index),
            Work::Purge(id) => {
                let purge = self.log.begin_purge(id, &self.options.threads)?;
                purge.map_or(Ok(()), |purge| self.purger.submit(purge))
            }
            Work::SaveHardState(hard) => self.log.save_hard_state(hard),
        }
    }

    /// Syncs the group and reports it.
    fn commit(&mut self) -> Result<()> {
        let durable = Durable { index: self.log.sync()? };
        self.check_purger()?;
        // Before anybody is told, and can come back.
        self.group.queued = self.shared.queue.lock().jobs.len();
        (self.on_event)(WriterEvent::Durable(durable));
        for done in self.pending.drain(..) {
            done(Ok(durable));
        }
        self.log.follow_key()?;
        self.log.leave_growing_segment()?;
        self.log.extend_growing_segment()?;
        if self.log.spares_wanted() {
            self.shared.spares.ask();
        }
        Ok(())
    }
}

/// Refuses later jobs and completes the queued ones with an error.
fn fail_queue<P>(shared: &Shared<P>, error: &Error) {
    let jobs = {
        let mut queue = shared.queue.lock();
        queue.failed = Some(error.clone());
        std::mem::take(&mut queue.jobs)
    };
    for job in jobs {
        (job.done)(Err(error.clone()));
    }
}
