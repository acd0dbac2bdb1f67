//! Background threads, real or simulated: those of the log, of pages and of checkpoints.
//!
//! The embedder chooses once how they run. [`Threads::real`] uses threads of the operating system.
//! [`Threads::simulated`] gives the same code to a [`Simulation`], which runs one thread at a time,
//! in an order that a seed determines. It switches threads whenever one waits, and before every
//! operation of a [simulated disk](crate::SimStorage). So the same seed gives the same run,
//! whatever the scheduler of the operating system does.
//!
//! The code of a thread is the same in both cases if it follows two rules:
//! - It waits only on what this module provides: a [`Signal`], a [`Receiver`], the end of a
//!   [`Thread`].
//! - It holds no lock during a disk operation if another thread may want that lock.

mod channel;
mod simulation;

use std::{
    fmt, io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::{Condvar, Mutex, MutexGuard};

pub use self::channel::{Receiver, Sender};
pub use self::simulation::{Host, Next, Simulation};

/// Starts threads, real or simulated; real by default. Clones belong to the same simulation.
#[derive(Clone, Debug, Default)]
pub struct Threads {
    simulation: Option<Simulation>,
    /// How far this machine's wall clock is ahead of the simulation's, in milliseconds.
    clock_offset_ms: Option<Arc<AtomicI64>>,
}

impl Threads {
    /// Threads of the operating system.
    #[must_use]
    pub fn real() -> Self {
        Self::default()
    }

    /// Threads that `simulation` runs one at a time.
    #[must_use]
    pub fn simulated(simulation: &Simulation) -> Self {
        Self { simulation: Some(simulation.clone()), clock_offset_ms: None }
    }

    /// The same threads on a machine whose wall clock is ahead by `offset_ms`, which may be negative
    /// and may change. Has no effect on real threads.
    #[must_use]
    pub fn with_clock_offset(self, offset_ms: Arc<AtomicI64>) -> Self {
        Self { clock_offset_ms: Some(offset_ms), ..self }
    }

    /// Whether the threads are simulated.
    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.simulation.is_some()
    }

    /// Starts a thread. It continues if the returned value is dropped.
    ///
    /// # Errors
    /// If the operating system cannot start another thread.
    pub fn spawn<T: Send + 'static>(
        &self,
        name: &str,
        body: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Thread<T>> {
        let Some(simulation) = &self.simulation else {
            let handle = thread::Builder::new().name(name.to_owned()).spawn(body)?;
            return Ok(Thread(Handle::Real(handle)));
        };
        let end = Arc::new((Mutex::new(None), self.signal()));
        let ended = Arc::clone(&end);
        let body = move || {
            let result = catch_unwind(AssertUnwindSafe(body));
            *ended.0.lock() = Some(result);
            ended.1.notify_all();
        };
        simulation.spawn(name, Box::new(body))?;
        Ok(Thread(Handle::Simulated(end)))
    }

    /// Monotonic time since an arbitrary start, on any thread. In a simulation it is virtual time.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
        self.simulation.as_ref().map_or_else(|| START.elapsed(), Simulation::now)
    }

    /// A condition variable for these threads.
    #[must_use]
    pub fn signal(&self) -> Signal {
        Signal(match &self.simulation {
            None => Wakes::Real(Condvar::new()),
            Some(simulation) => {
                Wakes::Simulated { simulation: simulation.clone(), id: simulation.new_signal() }
            }
        })
    }

    /// An unbounded channel with one receiver.
    #[must_use]
    pub fn channel<T>(&self) -> (Sender<T>, Receiver<T>) {
        channel::channel(self.signal())
    }

    /// The time of the wall clock. In a simulation it advances with virtual time.
    #[must_use]
    pub fn wall_clock(&self) -> SystemTime {
        let Some(simulation) = &self.simulation else { return SystemTime::now() };
        let ms = self.clock_offset_ms.as_ref().map_or(0, |ms| ms.load(Ordering::Relaxed));
        let (now, offset) = (simulation.wall_clock(), Duration::from_millis(ms.unsigned_abs()));
        if ms < 0 { now - offset } else { now + offset }
    }
}

/// A thread that was started.
pub struct Thread<T>(Handle<T>);

enum Handle<T> {
    Real(thread::JoinHandle<T>),
    Simulated(Arc<(Mutex<Option<thread::Result<T>>>, Signal)>),
}

impl<T> fmt::Debug for Thread<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Thread").finish_non_exhaustive()
    }
}

impl<T> Thread<T> {
    /// Waits until the thread ends.
    ///
    /// # Errors
    /// The payload of its panic.
    pub fn join(self) -> thread::Result<T> {
        match self.0 {
            Handle::Real(handle) => handle.join(),
            Handle::Simulated(end) => {
                let (result, ended) = &*end;
                let mut result = result.lock();
                loop {
                    if let Some(result) = result.take() {
                        return result;
                    }
                    ended.wait(&mut result);
                }
            }
        }
    }
}

/// A condition variable.
pub struct Signal(Wakes);

enum Wakes {
    Real(Condvar),
    Simulated { simulation: Simulation, id: u64 },
}

impl fmt::Debug for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signal").finish_non_exhaustive()
    }
}

impl Signal {
    /// Unlocks `guard`, waits until notified, and locks it again. Spurious wakeups are possible.
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        match &self.0 {
            Wakes::Real(condvar) => condvar.wait(guard),
            Wakes::Simulated { simulation, id } => {
                MutexGuard::unlocked(guard, || simulation.wait(*id, None));
            }
        }
    }

    /// As [`Signal::wait`], but for at most `time`; returns whether it timed out.
    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, time: Duration) -> bool {
        match &self.0 {
            Wakes::Real(condvar) => condvar.wait_for(guard, time).timed_out(),
            Wakes::Simulated { simulation, id } => {
                MutexGuard::unlocked(guard, || simulation.wait(*id, Some(time)))
            }
        }
    }

    /// Wakes one waiting thread.
    pub fn notify_one(&self) {
        match &self.0 {
            Wakes::Real(condvar) => {
                condvar.notify_one();
            }
            Wakes::Simulated { simulation, id } => simulation.notify(*id, 1),
        }
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        match &self.0 {
            Wakes::Real(condvar) => {
                condvar.notify_all();
            }
            Wakes::Simulated { simulation, id } => simulation.notify(*id, usize::MAX),
        }
    }
}

/// Lets other threads run first, if the current thread is a simulated one.
pub fn pause() {
    simulation::pause();
}

/// Sleeps in virtual time if the current thread is a simulated one; returns whether it is.
pub fn pause_for(time: Duration) -> bool {
    simulation::rest(time)
}

/// Measures elapsed time: virtual time on a simulated thread, real time on others.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Stopwatch {
    Real(Instant),
    Simulated(Duration),
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        simulation::now().map_or_else(|| Self::Real(Instant::now()), Self::Simulated)
    }

    pub(crate) fn elapsed(self) -> Duration {
        match self {
            Self::Real(begun) => begun.elapsed(),
            Self::Simulated(begun) => simulation::now().unwrap_or(begun).saturating_sub(begun),
        }
    }
}

/// Sleeps for `time`: virtual time on a simulated thread, real time on others.
pub(crate) fn rest(time: Duration) {
    if !simulation::rest(time) {
        thread::sleep(time);
    }
}
