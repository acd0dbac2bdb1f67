//! How the threads that submit jobs tell the writer that they have run out of work.
//!
//! A sync costs processor time: on a fast disk as much as several small requests. While the
//! submitters are busy, that time is taken from them, and they would handle its completions only
//! later. So the writer lets a few more jobs come first. Once a submitter has nothing to do, a
//! sync takes nothing from anybody, and the writer begins it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The threads that submit jobs to a [`LogWriter`](super::LogWriter). Clones share the writer: the
/// last one that was started with them.
#[derive(Clone, Default)]
pub struct Submitters(Arc<State>);

#[derive(Default)]
struct State {
    /// Whether jobs may be queued about which the writer has not been told. It keeps threads that
    /// go idle all the time from taking the locks.
    has_jobs: AtomicBool,
    writer: Mutex<Option<Weak<dyn Writer>>>,
}

/// A writer, whatever its entries are.
pub(super) trait Writer: Send + Sync {
    fn note_idle(&self);
}

impl Submitters {
    /// Tells the writer that the calling thread is about to sleep. Without this call the writer
    /// goes on after [`busy_wait_max`](super::WriterOptions::busy_wait_max).
    pub fn note_idle(&self) {
        // Relaxed is enough: a thread sees its own jobs, and the queue has a lock.
        let has_jobs = &self.0.has_jobs;
        if has_jobs.load(Ordering::Relaxed) && has_jobs.swap(false, Ordering::Relaxed) {
            let writer = self.0.writer.lock().as_ref().and_then(Weak::upgrade);
            if let Some(writer) = writer {
                writer.note_idle();
            }
        }
    }

    pub(super) fn set_writer(&self, writer: Weak<dyn Writer>) {
        *self.0.writer.lock() = Some(writer);
    }

    /// Call it after a job was put into the empty queue.
    pub(super) fn note_first_job(&self) {
        self.0.has_jobs.store(true, Ordering::Relaxed);
    }
}

impl fmt::Debug for Submitters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Submitters").finish_non_exhaustive()
    }
}
