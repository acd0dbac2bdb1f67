//! The panics of this process's tasks.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use parking_lot::Mutex;

static FAILURES: Mutex<BTreeMap<&'static str, Failures>> = Mutex::new(BTreeMap::new());

/// The panics of all tasks with one name.
#[derive(Clone, Copy, Debug)]
pub struct Failures {
    /// How many since the process started.
    pub count: u64,
    /// When the latest was.
    pub latest_at: Instant,
}

/// A panic that was contained. Only the log has its message, which may quote users' data.
#[derive(Clone, Copy, Debug)]
pub struct Panic {
    task: &'static str,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "internal error in the task '{}'; the broker's log has the details", self.task)
    }
}

/// The panics so far, by the name of their task.
pub fn failures() -> BTreeMap<&'static str, Failures> {
    FAILURES.lock().clone()
}

pub(crate) fn record(task: &'static str, payload: &(dyn Any + Send)) -> Panic {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let error = formatted.or(payload.downcast_ref::<&str>().copied()).unwrap_or("unknown");
    tracing::error!(task, error, "internal error: a task has panicked");
    let mut all = FAILURES.lock();
    let count = all.get(task).map_or(1, |earlier| earlier.count + 1);
    all.insert(task, Failures { count, latest_at: Instant::now() });
    Panic { task }
}
