//! The thread that does the disk work of purges, so that appends do not wait for it.

use std::{collections::VecDeque, io, sync::mpsc::RecvTimeoutError, time::Duration};

use crate::{
    error::{Error, Result},
    log::{Purge, Spares},
    threads::{Receiver, Sender, Thread, Threads},
};

pub(super) struct Purger {
    purges: Sender<Purge>,
    thread: Thread<Result<()>>,
}

impl Purger {
    /// The first error ends the thread, which passes it to `on_failure`.
    pub(super) fn start(
        threads: &Threads,
        spares: Spares,
        on_failure: impl FnOnce(&Error) + Send + 'static,
    ) -> io::Result<Self> {
        let (purges, queued) = threads.channel();
        let body = move || run(&queued, &spares).inspect_err(on_failure);
        Ok(Self { purges, thread: threads.spawn("log-purger", body)? })
    }

    pub(super) fn submit(&self, purge: Purge) -> Result<()> {
        self.purges.send(purge).map_err(|_| Error::Stopped)
    }

    /// Waits for the remaining work, which is no longer paced.
    pub(super) fn finish(self) -> Result<()> {
        drop(self.purges);
        self.thread.join().unwrap_or(Err(Error::Stopped))
    }
}

fn run(purges: &Receiver<Purge>, spares: &Spares) -> Result<()> {
    let mut surplus = VecDeque::new();
    let mut pause = Duration::ZERO;
    loop {
        // Purges go before deletions, because a vote or a new segment waits for the state file.
        let next = if surplus.is_empty() {
            purges.recv().map_err(RecvTimeoutError::from)
        } else {
            purges.recv_timeout(pause)
        };
        if let Ok(Purge { save, retired }) = next {
            save.run()?;
            surplus.extend(spares.keep(retired)?);
            // Frequent purges would otherwise restart the pause forever.
            pause = Duration::ZERO;
        } else if let Some(name) = surplus.pop_front() {
            pause = spares.delete(&name)?;
        } else {
            return Ok(());
        }
    }
}
