//! Starts and stops the services that run only on the leader.
//!
//! A service keeps its state in queues and settings, so that the next leader continues its work.

use std::future::{pending, poll_fn, ready};
use std::sync::Arc;
use std::task::Poll;

use atomic_waker::AtomicWaker;
use futures_util::future::BoxFuture;
use isthmus_tasks::{Backoff, contain};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::environment::Environment;

/// Background work that runs only on the leader. The runner calls one method at a time. After a
/// panic, the service steps down and begins again with backoff.
pub trait LeaderService: Send + 'static {
    /// Its name in logs, findings and metrics.
    fn name(&self) -> &'static str;

    /// Does the work of one term. The future is dropped when the term ends. If it completes
    /// earlier, the service is idle until the next term.
    fn lead<'a>(&'a mut self, env: &'a Environment) -> BoxFuture<'a, ()>;

    /// Cleans up after each term. It runs to completion, even if the next term has begun.
    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Runs between terms. The future is dropped when the next term begins.
    fn stand_by(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }
}

/// Runs each [`LeaderService`] in a task of its own. Dropping it aborts them all.
pub struct ServiceRunner {
    leads: watch::Receiver<bool>,
    env: Environment,
    wakers: Wakers,
    tasks: JoinSet<()>,
}

/// One for each service, in the order in which they were started.
type Wakers = Arc<Mutex<Vec<Arc<AtomicWaker>>>>;

impl ServiceRunner {
    /// A runner without services. `leads` is from [`Broker::leads`](crate::Broker::leads).
    pub fn new(leads: watch::Receiver<bool>, env: Environment) -> ServiceRunner {
        let (wakers, mut tasks) = (Wakers::default(), JoinSet::new());
        isthmus_tasks::critical(
            "leader-services",
            wake_in_order(leads.clone(), Arc::clone(&wakers)),
        )
        .spawn_in(&mut tasks);
        ServiceRunner { leads, env, wakers, tasks }
    }

    /// Runs `service` whenever this node leads.
    pub fn start(&mut self, service: impl LeaderService) {
        self.start_when(watch::channel(true).1, service);
    }

    /// Runs `service` whenever this node leads and `is_ready` is true.
    pub fn start_when(&mut self, is_ready: watch::Receiver<bool>, service: impl LeaderService) {
        self.spawn(is_ready, Box::new(service));
    }

    /// Not generic, so that the task is compiled once, in this crate.
    fn spawn(&mut self, is_ready: watch::Receiver<bool>, service: Box<dyn LeaderService>) {
        let waker = Arc::default();
        self.wakers.lock().push(Arc::clone(&waker));
        isthmus_tasks::critical(
            "leader-services",
            supervise(service, self.leads.clone(), waker, is_ready, self.env.clone()),
        )
        .spawn_in(&mut self.tasks);
    }

    /// Aborts all services, without [`LeaderService::step_down`], and waits until they are dropped.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

/// Wakes the services when leadership changes. A `watch` channel wakes its receivers in random
/// order, which a simulation could not replay.
async fn wake_in_order(mut leads: watch::Receiver<bool>, wakers: Wakers) {
    let mut is_open = true;
    while is_open {
        is_open = leads.changed().await.is_ok();
        wakers.lock().iter().for_each(|waker| waker.wake());
    }
}

/// Switches `service` between its roles until the broker stops.
async fn supervise(
    mut service: Box<dyn LeaderService>,
    mut leads: watch::Receiver<bool>,
    waker: Arc<AtomicWaker>,
    mut is_ready: watch::Receiver<bool>,
    env: Environment,
) {
    let (name, mut backoff, mut pause) = (service.name(), Backoff::default(), None);
    loop {
        let is_leader = *leads.borrow_and_update();
        let is_active = *is_ready.borrow_and_update() && is_leader;
        let work = async {
            if let Some(pause) = pause.take() {
                tokio::time::sleep(pause).await;
            }
            let run = async {
                if is_active { service.lead(&env) } else { service.stand_by() }.await;
                pending::<!>().await
            };
            let Err(_) = contain(name, run).await;
            pause = Some(backoff.next_pause());
        };
        // Any change ends the term, even if the node leads again: the term's sessions are closed.
        let leadership_changed = poll_fn(|cx| {
            waker.register(cx.waker());
            match leads.has_changed() {
                Ok(false) => Poll::Pending,
                changed => Poll::Ready(changed),
            }
        });
        let has_stopped = tokio::select! {
            // So that no work is done in a stale role.
            biased;
            changed = leadership_changed => changed.is_err(),
            Ok(()) = is_ready.changed() => false,
            () = work => false,
        };
        if is_active {
            contain(name, async { service.step_down().await }).await.ok();
        }
        if has_stopped {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
