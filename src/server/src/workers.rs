//! The threads that serve connections.

use std::io;
use std::sync::{Arc, LazyLock};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

use isthmus_broker::storage::{Submitters, WriterOptions};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

/// Tasks polled between two checks of the sockets. One poll of a busy connection reads, decodes and
/// writes megabytes; with tokio's default of 61, a new or quiet connection beside busy ones waits
/// for tens of milliseconds each time it has something to say.
const EVENT_INTERVAL: u32 = 8;

/// How long an idle blocking thread stays; each keeps megabytes of freed memory. They take the checks
/// of the alarms in turn, so with tokio's 10 s none would ever end.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_millis(400);

/// How long [`on_each`] tries to reach the last worker.
const VISIT_MAX: Duration = Duration::from_millis(5);

/// The workers, as the log's writer knows them.
static SUBMITTERS: LazyLock<Submitters> = LazyLock::new(Submitters::default);

/// Starts one worker for each processor.
pub(crate) fn start() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .thread_name("isthmus")
        .on_thread_park(|| SUBMITTERS.note_idle())
        .build()
}

/// Options of the log of a single node. A cluster was no faster with them.
pub(crate) fn writer_options() -> WriterOptions {
    WriterOptions { submitters: Some(SUBMITTERS.clone()), ..WriterOptions::default() }
}

/// Has each worker call `act` once, also those that sleep. It may miss one that does not get a
/// processor in time.
pub(crate) fn on_each(runtime: &Handle, act: fn()) {
    on_each_until(Instant::now() + VISIT_MAX, runtime, act);
}

/// tokio cannot give a task to a certain worker. But while more tasks are ready than a worker can
/// run, it wakes other workers, which take some. So these tasks stay ready until all have run one.
fn on_each_until(end: Instant, runtime: &Handle, act: fn()) {
    let workers = runtime.metrics().num_workers();
    let visited = Arc::new(Mutex::new(Vec::<ThreadId>::new()));
    for _ in 0..workers {
        let visited = Arc::clone(&visited);
        isthmus_tasks::reported("memory", async move {
            loop {
                let id = std::thread::current().id();
                if !visited.lock().contains(&id) {
                    visited.lock().push(id);
                    act();
                }
                if visited.lock().len() == workers || Instant::now() >= end {
                    return;
                }
                tokio::task::yield_now().await;
            }
        })
        .spawn_on(runtime);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn wait_until_tasks_left(runtime: &Runtime, left: usize) {
        while runtime.metrics().num_alive_tasks() > left {
            std::thread::sleep(VISIT_MAX);
        }
    }

    #[test]
    fn sleeping_workers_are_reached_once_each() {
        const WORKERS: usize = 12;
        static CALLS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());
        let runtime = Builder::new_multi_thread().worker_threads(WORKERS).build().expect("started");
        // An odd count means that the worker is parked.
        let is_parked = |worker| runtime.metrics().worker_park_unpark_count(worker) % 2 == 1;
        while !(0..WORKERS).all(is_parked) {
            std::thread::sleep(VISIT_MAX);
        }
        // A busy machine needs longer than `VISIT_MAX` to give each worker a processor.
        let end = Instant::now() + Duration::from_secs(30);
        on_each_until(end, runtime.handle(), || CALLS.lock().push(std::thread::current().id()));
        wait_until_tasks_left(&runtime, 0);
        let calls = CALLS.lock();
        assert_eq!((calls.len(), calls.iter().collect::<HashSet<_>>().len()), (WORKERS, WORKERS));
    }

    #[test]
    fn a_blocked_worker_is_not_waited_for() {
        static CALLS: Mutex<usize> = Mutex::new(0);
        let runtime = Builder::new_multi_thread().worker_threads(2).build().expect("started");
        let (has_begun, begun) = std::sync::mpsc::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        runtime.spawn(async move {
            has_begun.send(()).expect("the test waits");
            released.recv().ok();
        });
        begun.recv().expect("the task runs");
        on_each(runtime.handle(), || *CALLS.lock() += 1);
        wait_until_tasks_left(&runtime, 1);
        assert_eq!(*CALLS.lock(), 1);
        drop(release);
    }
}
