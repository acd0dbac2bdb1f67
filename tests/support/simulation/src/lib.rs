//! Runs async tests in virtual time, together with simulated threads. A seed determines the order
//! of everything, so every run can be replayed.
//!
//! The test runs on a tokio runtime with one thread and a paused clock. Brokers that get their
//! threads from [`threads`] run them on the same clock, one at a time.

use std::cell::RefCell;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use isthmus_storage::threads::{Host, Next, Simulation, Threads};
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The runtime, as simulated threads see it.
struct Runtime {
    handle: Handle,
    start: Instant,
    wake: Arc<Notify>,
}

impl Host for Runtime {
    fn now(&self) -> Duration {
        // The caller may be a thread that has not entered the runtime yet.
        let _entered = self.handle.enter();
        self.start.elapsed()
    }

    fn wake(&self) {
        self.wake.notify_one();
    }

    fn run(&self, body: Box<dyn FnOnce() + Send>) {
        let _entered = self.handle.enter();
        body();
    }
}

thread_local! {
    static SIMULATION: RefCell<Option<Simulation>> = const { RefCell::new(None) };
}

/// Threads for the code under test: simulated within [`simulated`], real otherwise.
#[must_use]
pub fn threads() -> Threads {
    SIMULATION.with_borrow(|simulation| {
        simulation.as_ref().map_or_else(Threads::real, Threads::simulated)
    })
}

/// Virtual time since the simulation of this thread began; zero outside of one.
#[must_use]
pub fn virtual_time() -> Duration {
    SIMULATION.with_borrow(|simulation| simulation.as_ref().map_or(Duration::ZERO, Simulation::now))
}

/// Runs `test` in virtual time with simulated threads, whose order `seed` determines. Returns its
/// result and a hash of the schedule.
///
/// # Errors
/// The names of threads that are stuck at the end, or why there is no runtime.
pub fn simulated<T, F: Future<Output = T>>(
    seed: u64,
    test: impl FnOnce(Simulation) -> F,
) -> Result<(T, u64), String> {
    // tokio wakes the receivers of a `watch` in a random order. At its default intervals, even one
    // that does nothing would shift the point at which other work gets a turn.
    let mut builder = Builder::new_current_thread();
    simulated_on(builder.event_interval(u32::MAX).global_queue_interval(u32::MAX), seed, test)
}

/// As [`simulated`], with the scheduler options of `builder`. A seed may then not replay exactly.
///
/// # Errors
/// Those of [`simulated`].
pub fn simulated_on<T, F: Future<Output = T>>(
    builder: &mut Builder,
    seed: u64,
    test: impl FnOnce(Simulation) -> F,
) -> Result<(T, u64), String> {
    let runtime = builder.enable_time().start_paused(true).build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    let wake = Arc::new(Notify::new());
    let handle = runtime.handle().clone();
    let start = {
        let _entered = handle.enter();
        Instant::now()
    };
    let host = Runtime { handle, start, wake: Arc::clone(&wake) };
    let simulation = Simulation::new(seed, host);
    SIMULATION.set(Some(simulation.clone()));
    let result = runtime.block_on(async {
        tokio::spawn(drive(simulation.clone(), start, wake));
        let result = test(simulation.clone()).await;
        (result, simulation.digest())
    });
    drop(runtime);
    SIMULATION.set(None);
    simulation.finish().map_err(|names| format!("these threads are stuck: {names:?}"))?;
    Ok(result)
}

/// Runs simulated threads whenever one is due, in turns with the tasks of the runtime.
async fn drive(simulation: Simulation, start: Instant, wake: Arc<Notify>) {
    loop {
        match simulation.step() {
            Next::Step => tokio::task::yield_now().await,
            Next::StepAt(at) => tokio::select! {
                biased;
                () = wake.notified() => {}
                () = tokio::time::sleep_until(start + at) => {}
            },
            Next::Nothing => wake.notified().await,
        }
    }
}
