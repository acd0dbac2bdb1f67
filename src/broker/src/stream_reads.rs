//! The threads that read and filter streams, so that a replay holds up no turn.

use std::sync::{Arc, Weak};

use isthmus_core::stream::StreamRead;
use isthmus_storage::threads::{Receiver, Sender, Threads};

use crate::broker::OnFailure;
use crate::driver::Driver;
use crate::engine::{Engine, Input};
use crate::pager::{Pager, read_failure};

/// Enough to keep a disk busy while one of them evaluates a slow filter.
const THREADS: usize = 3;

/// Where the engine leaves its reads.
pub(crate) struct StreamReads {
    threads: Vec<Sender<StreamRead>>,
    next: usize,
}

/// The other end: threads that are not started yet.
pub(crate) struct StreamReaders(Vec<Receiver<StreamRead>>);

pub(crate) fn channel(threads: &Threads) -> (StreamReads, StreamReaders) {
    let (threads, receivers) = (0..THREADS).map(|_| threads.channel()).unzip();
    (StreamReads { threads, next: 0 }, StreamReaders(receivers))
}

impl StreamReads {
    pub(crate) fn send(&mut self, read: StreamRead) {
        self.next = (self.next + 1) % THREADS;
        // Nobody listens any more only when the process is about to end.
        self.threads[self.next].send(read).ok();
    }
}

impl StreamReaders {
    /// Starts the threads. They end with the engine.
    pub(crate) fn start(
        self,
        threads: &Threads,
        pager: &Arc<Pager>,
        driver: &Weak<dyn Driver>,
        on_failure: &Arc<OnFailure>,
    ) -> std::io::Result<()> {
        for reads in self.0 {
            let (pager, driver) = (Arc::clone(pager), Weak::clone(driver));
            let on_failure = Arc::clone(on_failure);
            let is_real = !threads.is_simulated();
            threads.spawn("streams", move || {
                // A replay uses all the CPU that it can get, and queues should not wait for it.
                if is_real {
                    isthmus_platform::lower_thread_priority();
                }
                serve(&reads, &pager, &driver, &on_failure);
            })?;
        }
        Ok(())
    }
}

fn serve(
    reads: &Receiver<StreamRead>,
    pager: &Pager,
    driver: &Weak<dyn Driver>,
    on_failure: &Arc<OnFailure>,
) {
    while let Ok(read) = reads.recv() {
        // Its consumer would otherwise wait for ever.
        let result = crate::abort_on_panic(|| read.run(&mut |key| pager.content(key)));
        let Some(driver) = driver.upgrade() else { return };
        let on_failure = Arc::clone(on_failure);
        // A turn on a thread of low priority would hold up everybody.
        driver.submit_elsewhere(Input::Inspect(Box::new(
            move |engine: &mut Engine| match result {
                Ok(result) => engine.stream_read(result),
                // Skipping the messages would leave a gap that no consumer expects.
                Err(error) => on_failure.handle(engine, read_failure(error)),
            },
        )));
    }
}
