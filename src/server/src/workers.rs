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

/// How long [`on_each`] tries to reach the last worker.
const VISIT_MAX: Duration = Duration::from_millis(5);

/// The workers, as the log's writer knows them.
static SUBMITTERS: LazyLock<Submitters> = LazyLock::new(Submitters::default);

/// Starts one worker for each processor.
pub(crate) fn start() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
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
///
/// tokio cannot give a task to a certain worker. But while more tasks are ready than a worker can
/// run, it wakes other workers, which take some. So these tasks stay ready until all have run one.
pub(crate) fn on_each(runtime: &Handle, act: fn()) {
    let (workers, end) = (runtime.metrics().num_workers(), Instant::now() + VISIT_MAX);
    let visited = Arc::new(Mutex::new(Vec::<ThreadId>::new()));
    for _ in 0..workers {
        let visited = Arc::clone(&visited);
        runtime.spawn(async move {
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
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleeping_workers_are_reached_once_each() {
        const WORKERS: usize = 12;
        static CALLS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());
        let runtime = Builder::new_multi_thread().worker_threads(WORKERS).build().expect("started");
        // On a busy machine some attempts miss a worker.
        let has_reached_all = |_| {
            on_each(runtime.handle(), || CALLS.lock().push(std::thread::current().id()));
            while runtime.metrics().num_alive_tasks() > 0 {
                std::thread::sleep(VISIT_MAX);
            }
            let calls = std::mem::take(&mut *CALLS.lock());
            assert_eq!(calls.iter().collect::<std::collections::HashSet<_>>().len(), calls.len());
            calls.len() == WORKERS
        };
        assert!((0..1_000).any(has_reached_all));
    }
}
